/** Chooses the driver for a call of `withFence`, and gives it a connection of its own. */
import { checkFunction, invalidOption, KvorumError } from '../../errors.ts';
import type { Work } from './connection-handle.ts';
import { hasMethod, isSqlite } from './sql-drivers.ts';
import { FencedWork, type FenceSettings } from './fenced-work.ts';
import { inPg, type PgConnection } from './pg-transaction.ts';
import { inPostgresJs, type Sql } from './postgres-js-transaction.ts';
import { inSqlite, type Sqlite } from './sqlite-transaction.ts';

/** Longest wait for a single connection. A nested call would wait for its caller for ever. */
const TURN_TIMEOUT_MS = 30_000;

interface Pool {
  connect(): PromiseLike<PgConnection & { release(destroy?: boolean): void }>;
}

/** End of the last task that has asked for its turn, by connection. */
const lastTurns = new WeakMap<object, Promise<unknown>>();

export async function runFenced(db: object, holder: unknown, work: Work, settings?: FenceSettings): Promise<unknown> {
  const fenced = new FencedWork(db, holder, settings);
  checkFunction('work', work);
  fenced.guard();
  const has = (method: string): boolean => hasMethod(db, method);
  if (has('exec') && isSqlite(db)) return await inTurn(db, () => inSqlite(db as Sqlite, fenced, work));
  if (has('unsafe') && has('begin')) return await inPostgresJs(db as Sql, fenced, work);
  // A client of `pg` has a `connect` too.
  if (has('escapeLiteral')) return await inTurn(db, () => inPg(db as PgConnection, fenced, work));
  // An object with only `query` may be a pool, which would spread the statements over connections.
  if (!has('connect') || has('createQueryRunner')) {
    throw invalidOption(
      'db',
      'must be a pool of pg or postgres, or a connection of pg or SQLite. With an ORM, use claimFence() and checkFence()',
    );
  }
  const connection = await (db as Pool).connect();
  return await inPg(connection, fenced, work, (isBroken) => connection.release(isBroken));
}

/** Runs `task` when all earlier tasks of the connection have ended. */
function inTurn(connection: object, task: () => Promise<unknown>): Promise<unknown> {
  const before = lastTurns.get(connection) ?? Promise.resolve();
  const result = new Promise((resolve, reject) => {
    const message = `withFence() has waited ${TURN_TIMEOUT_MS / 1000} s for its connection: do not nest its calls`;
    const timer = setTimeout(
      () => reject(new KvorumError('ERR_TIMEOUT', message, { outcome: 'none' })),
      TURN_TIMEOUT_MS,
    );
    void before.then(() => resolve(clearTimeout(timer)));
  }).then(task);
  const ended = Promise.allSettled([before, result]).then(() => undefined);
  lastTurns.set(connection, ended);
  return result;
}
