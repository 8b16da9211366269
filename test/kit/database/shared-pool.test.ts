/** Statements that reach a pool of `pg`. test/suites/orm has the real ORMs on a real server. */
import { DatabaseSync } from 'node:sqlite';
import { expect, onTestFinished, test } from 'vitest';

import { postgres, service, sharedPool, sqlite } from '../../../src/kit/index.ts';
import type { PostgresConnection, PostgresPool } from '../../../src/kit/index.ts';
import { simCluster } from '../../../src/testing/index.ts';
import { kitEnvironment, simService } from '../sim.ts';

const INVALID = { code: 'ERR_INVALID_ARGUMENT' };

/** Returns a pool that has no tables, and the statements that it has got. */
function recordingPool(): readonly [PostgresPool, unknown[]] {
  const sent: unknown[] = [];
  const query = (text: unknown): ReturnType<PostgresPool['query']> => {
    sent.push(typeof text === 'string' ? text.replace(/; set local .*/u, '') : text);
    if (text === 'deadlock') return Promise.reject(Object.assign(new Error('deadlock'), { code: '40P01' }));
    const rows = String(text).includes('current_schema()') ? [{ role: 'none', first: 'public' }] : [];
    return Promise.resolve({ rows, rowCount: 0, command: 'COMMIT' });
  };
  const emitter = { on: () => undefined, off: () => undefined, listenerCount: () => 1 };
  const connection = { ...emitter, query, release: () => undefined };
  return [{ ...emitter, query, connect: (callback) => callback(undefined, connection) }, sent];
}

/** The least that an ORM does. */
function ormOn(pool: PostgresPool): {
  transaction(work: (db: PostgresConnection) => Promise<unknown>): Promise<unknown>;
} {
  return {
    async transaction(work) {
      const connection = await new Promise<PostgresConnection>((resolve) => pool.connect((_, got) => resolve(got!)));
      await connection.query('BEGIN');
      await work(connection);
      return await connection.query('COMMIT');
    },
  };
}

test('the statements of an ORM join the transaction, without its begin and commit', async () => {
  const [plain, sent] = recordingPool();
  const pool = sharedPool(plain);
  const database = postgres(pool, { orm: ormOn(pool) });
  await database.transaction(
    (sql) =>
      database.withOrm!(sql, async (db) => {
        await db.query({ text: 'select 1', rowMode: 'array' } as never);
        await expect(pool.query('select 2')).rejects.toMatchObject(INVALID);
      }),
    { isolation: 'serializable' },
  );
  await pool.query('select 3');
  expect(sent).toEqual([
    'begin isolation level serializable',
    { text: 'select 1', rowMode: 'array' },
    'commit',
    'select 3',
  ]);
});

test('the loader of a cache may use the pool while a transaction waits for it', async () => {
  const pool = sharedPool(recordingPool()[0]);
  const database = postgres(pool, { orm: ormOn(pool) });
  const prices = service('shop').cache('prices', () => pool.query('select 1'));
  const loaded = database.transaction((sql) => database.withOrm!(sql, () => prices.get('cup')));
  expect(await loaded).toMatchObject({ rows: [] });
});

test.each([
  ['at once is repeated', [], 2],
  ['after further work keeps its error', ['select 1'], 1],
])('a function that returns to a savepoint after a deadlock and throws %s', async (_, further, expected) => {
  const database = postgres(recordingPool()[0]);
  const own = new Error('out of stock');
  let attempts = 0;
  const failed = database.transaction(async (sql) => {
    if (++attempts === 1) await sql.query('deadlock').catch(() => sql.query('rollback to a'));
    for (const text of further) await sql.query(text);
    throw own;
  });
  await expect(failed).rejects.toBe(own);
  expect(attempts).toBe(expected);
});

test('an ORM needs a shared pool, and the same one as postgres', async () => {
  const [plain] = recordingPool();
  expect(() => postgres(plain, { orm: ormOn(plain) })).toThrow('orm needs a shared pool');
  expect(() => postgres(sharedPool(plain), { orm: {} as never })).toThrow('orm must be a client of');
  expect(() => sharedPool('postgres://' as never)).toThrow('sharedPool needs a pool');
  await expect(postgres(sharedPool(plain), { orm: ormOn(plain) }).createTables()).rejects.toMatchObject({
    ...INVALID,
    details: { option: 'orm' },
  });
});

test.each([
  { text: 'commit' },
  'select 1; commit',
  "select ';'; /* ; */ END",
  'select 1;\n-- done\nrollback; begin',
  String.raw`select 'a\'; commit`,
  String.raw`select date'a\'; commit; select ''`,
  'select a$b$; commit; select a$b$',
  'create function f() returns int begin atomic select 1; end; commit',
])('a transaction refuses a text that would end it: %j', async (text) => {
  const [pool, sent] = recordingPool();
  await expect(postgres(pool).transaction((sql) => sql.query(text as string))).rejects.toMatchObject(INVALID);
  expect(sent).toEqual(['begin', 'rollback']);
});

test.each([
  "select 'a; commit'",
  "select 'it''s; commit'",
  String.raw`select E'a\'; commit'`,
  'select 1 as "a; commit"',
  'select 1 -- ; commit',
  'select 1 /* ; commit */',
  'do $$ begin perform 1; end $$',
  'do $body$ begin perform $$;$$; end $body$',
  'create function f() returns int begin atomic select 1; end',
  'savepoint a; rollback to a',
])('a transaction runs a text that only seems to end it: %j', async (text) => {
  const [pool, sent] = recordingPool();
  await postgres(pool).transaction((sql) => sql.query(text));
  expect(sent).toEqual(['begin', text, 'commit']);
});

test('on SQLite, tx takes an isolation level, and refuses query objects and tx.db', async () => {
  const cluster = await simCluster({ nodes: 1 });
  const db = sqlite(new DatabaseSync(':memory:'), { environment: kitEnvironment(cluster) });
  const shop = simService(cluster, 'shop', { db });
  onTestFinished(() => cluster.run(shop.close()).finally(() => cluster.close()));
  await cluster.run(shop.start());
  expect(await cluster.run(shop.tx(() => 1, { isolation: 'serializable' }))).toBe(1);
  await expect(cluster.run(shop.tx(() => 1, { isolation: 'snapshot' as never }))).rejects.toThrow('must be one of');
  await expect(cluster.run(shop.tx((tx) => tx.db))).rejects.toThrow('tx.db needs an ORM');
  await expect(cluster.run(shop.tx((tx) => tx.query({ text: 'select 1' } as never)))).rejects.toThrow('needs the text');
  await expect(db.query({ text: 'select 1' } as never)).rejects.toThrow('needs the text');
});
