/** A fence that raises the isolation level refuses a lock, which its snapshot would not follow. */
import pg from 'pg';
import postgres from 'postgres';
import postgres3 from 'postgres-3';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';

import { runFenced } from '../../src/client/fence/fenced-transaction.ts';
import { FENCE_SQL } from '../../src/client/index.ts';
import { needs } from '../support/needs.ts';
import { PostgresServer } from '../support/processes/postgres.ts';

const LOCKING = [
  'select from courses for update',
  'SELECT FROM courses FOR\n NO KEY /* why */ UPDATE OF courses',
  'select from (select from courses for share) as locked',
  'select from courses for key share skip locked',
  'select 1; lock table courses',
  'lock "courses" in share mode',
  'select pg_advisory_xact_lock(1)',
  'select pg_catalog.pg_try_advisory_xact_lock_shared (1, 2)',
  'select pg_advisory_lock(1)',
];
const HARMLESS = [
  "select 'for update', $$lock table courses$$, E'\\' for share'",
  'select 1 as "for update" -- for update',
  '/* select pg_advisory_xact_lock(1) */ select 1 as lock',
  "select substring('abc' from 1 for 2)",
  'update courses set seats = 3',
  'select pg_advisory_unlock_all()',
];

interface Driver {
  open(url: string, level: string): { end(): Promise<void> };
  send(handle: never, text: string): PromiseLike<unknown>;
}

const ofPostgres = (driver: typeof postgres): Driver => ({
  open: (url, level) => driver(url, { max: 1, connection: { default_transaction_isolation: level as never } }),
  send: (sql: postgres.Sql, text) => sql.unsafe(text),
});
const DRIVERS: Readonly<Record<string, Driver>> = {
  pg: {
    open: (url, level) =>
      new pg.Pool({ connectionString: url, options: `-c default_transaction_isolation=${level.replace(' ', '\\ ')}` }),
    send: (db: pg.Client, text) => db.query(text),
  },
  'postgres 3': ofPostgres(postgres3 as unknown as typeof postgres),
  'postgres 4': ofPostgres(postgres),
};

describe('PostgreSQL', needs('postgres'), () => {
  let server: PostgresServer;
  beforeAll(async () => {
    server = await PostgresServer.start();
    const admin = new pg.Pool({ connectionString: server.url });
    await admin.query(`${FENCE_SQL.table}; create table courses (seats int)`);
    await admin.end();
  });
  afterAll(() => server.stop());

  describe.for(Object.entries(DRIVERS))('%s', ([name, driver]) => {
    /** Runs `work` twice on a new pool. Resolves with the errors. */
    async function errorsOf(work: (handle: never) => unknown, level = 'read committed', detectsWriters = true) {
      const db = driver.open(server.url, level);
      const errors: string[] = [];
      for (let round = 0; round < 2; round++) {
        const running = Promise.try(() => runFenced(db, { name, token: 1 }, work, { detectsWriters }));
        await running.catch((error: unknown) => errors.push(String(error)));
      }
      await db.end();
      return errors;
    }
    const REFUSALS = [1, 2].map((): unknown => expect.stringContaining('`soleWriter: true`'));

    test('a refusal that the function catches still fails the transaction', async () => {
      const work = (db: never): unknown => Promise.try(() => driver.send(db, LOCKING[0]!)).catch(String);
      expect(await errorsOf(work)).toEqual(REFUSALS);
    });

    test('each kind of lock is refused', async () => {
      for (const text of LOCKING) expect(await errorsOf((db) => driver.send(db, text)), text).toEqual(REFUSALS);
    });

    test('strings, comments and the check of the fence pass', async () => {
      const work = async (db: never): Promise<void> => {
        for (const text of HARMLESS) await driver.send(db, text);
      };
      expect(await errorsOf(work)).toEqual([]);
    });

    test('a lock passes at the level that the program has chosen', async () => {
      const work = (db: never): unknown => driver.send(db, LOCKING[0]!);
      for (const level of ['repeatable read', 'serializable']) expect(await errorsOf(work, level)).toEqual([]);
      expect(await errorsOf(work, 'read committed', false)).toEqual([]);
    });

    if (name === 'pg') return;
    test('a lock in a fragment or savepoint is refused', async () => {
      const work = (sql: postgres.TransactionSql): unknown =>
        sql.savepoint((inner) => inner`select from courses where seats = ${3} ${inner`for update`}`);
      expect(await errorsOf(work)).toEqual(REFUSALS);
    });
  });
});
