/**
 * Runs the transaction of `withFence` on each driver.
 *
 * A holder claims once in each database. If a failover of the database loses the claim, an earlier
 * holder may write again. A second claim would hide that, so the check fails instead.
 */
import { invalidOption, KvorumError } from '../../errors.ts';
import { checkFence, claimFence, CLAIMS, isInTransaction, isSqlite } from './fence.ts';
import type { PostgresDatabase, SqliteDatabase, TokenHolder } from './fence.ts';
import { awaitAll, inTransaction, type Sql } from './postgres-js-transaction.ts';

/** Longest wait for a single connection. A nested call would wait for its caller for ever. */
const TURN_TIMEOUT_MS = 30_000;

type Work = (connection: never) => unknown;

/** A client of `pg`. */
interface Connection {
  query(
    text: string,
    values?: unknown[],
  ): PromiseLike<{ readonly rows: readonly unknown[]; readonly command?: string }>;
  on?(event: 'error', listener: () => void): unknown;
  off?(event: 'error', listener: () => void): unknown;
}

interface Pool {
  connect(): PromiseLike<Connection & { release(destroy?: boolean): void }>;
}

type Sqlite = SqliteDatabase & { exec(text: string): unknown };

/** End of the last task that has asked for its turn, by connection or holder. */
const lastTurns = new WeakMap<object, Promise<unknown>>();

export async function runFenced(
  db: object,
  holder: TokenHolder | { readonly locks: readonly TokenHolder[] },
  work: Work,
): Promise<unknown> {
  const holders = holdersOf(holder);
  if (typeof work !== 'function') throw invalidOption('work', 'must be a function');
  guard(holders);
  const has = (method: string): boolean => typeof (db as Record<string, unknown> | null)?.[method] === 'function';
  if (has('exec') && isSqlite(db as Sqlite)) return await inTurn(db, () => inSqlite(db as Sqlite, holders, work));
  if (has('unsafe') && has('begin')) return await inPostgresJs(db as Sql, holders, work);
  // A client of `pg` has a `connect` too.
  if (has('escapeLiteral')) return await inTurn(db, () => inPg(db, db as Connection, holders, work));
  // An object with only `query` may be a pool, which would spread the statements over connections.
  if (!has('connect')) throw invalidOption('db', 'must be a pool of pg or postgres, or a connection of pg or SQLite');
  const connection = await (db as Pool).connect();
  return await inPg(db, connection, holders, work, (isBroken) => connection.release(isBroken));
}

function holdersOf(holder: unknown): readonly TokenHolder[] {
  const holders = (holder as { readonly locks?: unknown } | null)?.locks ?? [holder];
  const isHolder = (each: { readonly name?: unknown; readonly space?: unknown } | null): boolean =>
    typeof (each?.space ?? each?.name) === 'string';
  if (Array.isArray(holders) && holders.length > 0 && holders.every(isHolder)) return holders as TokenHolder[];
  throw invalidOption('holder', 'must be a lock, a set of locks, a term or a shard, not only its token');
}

/** `release` is called once, whatever fails. */
async function inPg(
  db: object,
  connection: Connection,
  holders: readonly TokenHolder[],
  work: Work,
  release?: (isBroken: boolean) => void,
): Promise<unknown> {
  let isBroken = false;
  const noteBreak = (): void => void (isBroken = true);
  // Without a listener, `pg` ends the process when the server closes the connection.
  connection.on?.('error', noteBreak);
  try {
    refuseOpenTransaction(connection);
    let isCommitSent = false;
    try {
      await claimOnce(db, connection, holders);
      await connection.query('begin');
      const result = await checkAndWork(connection, holders, work);
      isCommitSent = true;
      if ((await connection.query('commit')).command === 'ROLLBACK') throw rolledBack();
      return result;
    } catch (error) {
      // After a failed claim, the statement only shows whether the connection still works.
      await connection.query('rollback').then(undefined, noteBreak);
      // The server closes the connection of a paused holder. The lost lock is the cause then.
      if (isBroken && !isCommitSent) guard(holders);
      throw error;
    }
  } finally {
    // A broken connection may report its end a second time.
    if (!isBroken) connection.off?.('error', noteBreak);
    release?.(isBroken || isInTransaction(connection) === true);
  }
}

async function inPostgresJs(sql: Sql, holders: readonly TokenHolder[], work: Work): Promise<unknown> {
  refuseOpenTransaction(sql);
  await claimOnce(sql, sql, holders);
  const whole: Work = (transaction) => awaitAll(work(transaction));
  return await inTransaction(
    sql,
    (transaction) => checkAndWork(transaction, holders, whole),
    () => guard(holders),
  );
}

async function checkAndWork(
  connection: PostgresDatabase,
  holders: readonly TokenHolder[],
  work: Work,
): Promise<unknown> {
  for (const holder of holders) await checkFence(connection, holder);
  const result = await work(connection as never);
  guard(holders);
  return result;
}

/** Concurrent calls take turns: a second claim would wait for the transaction of the first call. */
async function claimOnce(db: object, connection: PostgresDatabase, holders: readonly TokenHolder[]): Promise<void> {
  for (const holder of holders) {
    if (hasClaimed(db, holder)) continue;
    const claim = async (): Promise<void> => {
      if (hasClaimed(db, holder)) return;
      await claimFence(connection, holder);
      CLAIMS.get(holder)!.set(db, holder.token);
    };
    const claimed = Promise.allSettled([lastTurns.get(holder)]).then(claim);
    lastTurns.set(holder, claimed);
    await claimed;
  }
}

async function inSqlite(db: Sqlite, holders: readonly TokenHolder[], work: Work): Promise<unknown> {
  refuseOpenTransaction(db);
  for (const holder of holders) if (!hasClaimed(db, holder)) claimFence(db, holder);
  db.exec('begin immediate');
  try {
    for (const holder of holders) checkFence(db, holder);
    const returned = work(db as never);
    // Without an `await`, no other code can use the connection before the commit.
    const result = typeof (returned as PromiseLike<unknown> | null)?.then === 'function' ? await returned : returned;
    guard(holders);
    db.exec('commit');
    return result;
  } catch (error) {
    // After some errors, SQLite has rolled back by itself.
    if (isInTransaction(db) !== false) db.exec('rollback');
    throw error;
  }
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

function hasClaimed(db: object, holder: TokenHolder): boolean {
  const token = CLAIMS.get(holder)?.get(db);
  return token !== undefined && token === holder.token;
}

function guard(holders: readonly TokenHolder[]): void {
  for (const holder of holders) holder.guard?.();
}

function refuseOpenTransaction(db: object): void {
  if (isInTransaction(db) === true)
    throw invalidOption('db', 'has an open transaction: call checkFence() in it instead');
}

function rolledBack(): KvorumError {
  const message =
    'PostgreSQL has rolled the transaction back: the function of withFence() has caught the error of a statement';
  return new KvorumError('ERR_INVALID_ARGUMENT', `${message}. Throw it, or use a savepoint`);
}
