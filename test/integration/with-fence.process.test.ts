/** `withFence` on real databases: it refuses an earlier holder, and keeps no connection. */
import path from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { setImmediate as nextTurn } from 'node:timers/promises';
import pg from 'pg';
import { afterAll, beforeAll, describe, expect, onTestFinished, test, vi } from 'vitest';

import { claimFence, FENCE_SQL, KvorumError, withFence, type FenceHolder } from '../../src/client/index.ts';
import { startNode, type EmbeddedNode } from '../../src/index.ts';
import { needs } from '../support/needs.ts';
import { suiteDirectory } from '../support/temporary-directory.ts';
import { PostgresServer } from '../support/processes/postgres.ts';

const TABLES = `drop table if exists kvorum_fence; drop table if exists log; ${FENCE_SQL.table}; create table log (n int)`;
const LOST = { code: 'ERR_LOCK_LOST' };
const MISUSE = { code: 'ERR_INVALID_ARGUMENT' };

type Run = (text: string) => Promise<readonly unknown[]>;

interface Driver {
  readonly run: Run;
  readonly fenced: <T>(holder: FenceHolder, work: (run: Run) => Promise<T>) => Promise<T>;
}

const insert = (n: number) => (run: Run) => run(`insert into log values (${n})`);
const logOf = async (run: Run): Promise<number[]> =>
  (await run('select n from log order by n')).map((row) => (row as { n: number }).n);

const directory = suiteDirectory();
let node: EmbeddedNode;
beforeAll(async () => {
  node = await startNode({ dataDir: path.join(directory, 'n1') });
});
afterAll(() => node.close());

function testDriver(open: () => Promise<Driver>): void {
  test('a paused holder of a lock, a set or a term is refused after the first read of the next holder', async () => {
    const { fenced, run } = await open();
    await using client = node.client();
    // No renewal tells a holder of its loss.
    const ttl = '1h';
    const acquisitions = [
      () => client.lock('b', { ttl }),
      () => client.lock(['a', 'b'], { ttl }),
      () => client.election('b').campaign({ ttl }),
    ];
    for (const [at, acquire] of acquisitions.entries()) {
      await using paused = await acquire();
      await fenced(paused, insert(at));
      await client.locks.break('b');
      await using next = await client.lock('b');
      await fenced(next, logOf);
      await expect(fenced(paused, insert(9))).rejects.toMatchObject({ ...LOST, details: { claimed: next.token } });
    }
    expect(await logOf(run)).toEqual([0, 1, 2]);
  });

  test('an owner of a shard that was paused before its first call is refused', async () => {
    const { fenced, run } = await open();
    await fenced({ space: 's', number: 3, token: 34 }, insert(34));
    const late = fenced({ space: 's', number: 3, token: 33 }, insert(33));
    await expect(late).rejects.toMatchObject({ code: 'ERR_SHARD_LOST' });
    expect(await logOf(run)).toEqual([34]);
  });

  test('concurrent calls commit or roll back, each for itself', async () => {
    const { fenced, run } = await open();
    const holder = { name: 'a', token: 1 };
    const calls = Array.from({ length: 12 }, (_, n) =>
      fenced(holder, async (inside) => {
        await insert(n)(inside);
        await nextTurn();
        if (n % 3 === 1) throw new Error('mine');
        if (n % 3 === 2) await inside('select * from missing');
        return n;
      }),
    );
    const results = (await Promise.allSettled(calls)).flatMap((each) => ('value' in each ? [each.value] : []));
    expect(results).toEqual([0, 3, 6, 9]);
    expect(await logOf(run)).toEqual(results);
  });

  test('a failed claim is repeated, and a claim that the database has lost is not', async () => {
    const { fenced, run } = await open();
    const holder = { name: 'a', token: 1 };
    await run('drop table kvorum_fence');
    await expect(fenced(holder, insert(1))).rejects.toThrow('kvorum_fence');
    await run(FENCE_SQL.table);
    await fenced(holder, insert(2));
    await run('delete from kvorum_fence');
    await expect(fenced(holder, insert(3))).rejects.toMatchObject({ ...LOST, details: { claimed: null } });
    expect(await logOf(run)).toEqual([2]);
  });

  test('a lock that ends during the transaction rolls it back', async () => {
    const { fenced, run } = await open();
    await using client = node.client();
    const lock = await client.lock('a');
    await expect(fenced(lock, (inside) => insert(1)(inside).then(() => lock.release()))).rejects.toMatchObject(LOST);
    expect(await logOf(run)).toEqual([]);
  });
}

describe('PostgreSQL', needs('postgres'), () => {
  let server: PostgresServer;
  beforeAll(async () => {
    server = await PostgresServer.start();
  });
  afterAll(() => server.stop());

  const runOf =
    (db: pg.Pool | pg.ClientBase): Run =>
    async (text) =>
      (await db.query(text)).rows;

  /** At the end of the test, each connection must be back, without a transaction or a listener. */
  async function openPool(max: number): Promise<pg.Pool> {
    const pool = new pg.Pool({ connectionString: server.url, max });
    onTestFinished(async () => {
      expect(pool.idleCount).toBe(pool.totalCount);
      const connection = await pool.connect();
      const open = await connection.query("select from pg_stat_activity where state like 'idle in transaction%'");
      expect([open.rowCount, connection.listenerCount('error')]).toEqual([0, 0]);
      connection.release();
      await pool.end();
    });
    await pool.query(TABLES);
    return pool;
  }

  describe.for([1, 4])('a pool of %i', (max) => {
    testDriver(async () => {
      const pool = await openPool(max);
      return { run: runOf(pool), fenced: (holder, work) => withFence(pool, holder, (db) => work(runOf(db))) };
    });
  });

  describe('a client', () => {
    testDriver(async () => {
      const client = new pg.Client(server.url);
      await client.connect();
      onTestFinished(() => client.end());
      await client.query(TABLES);
      return { run: runOf(client), fenced: (holder, work) => withFence(client, holder, (db) => work(runOf(db))) };
    });
  });

  test('a holder that is paused inside its transaction loses it to the next holder', async () => {
    const pool = await openPool(2);
    const guard = vi.fn<() => void>();
    const paused = withFence(pool, { name: 'a', token: 33, guard }, async (db) => {
      // In place of the 5 s of the check.
      await db.query('insert into log values (33); set local idle_in_transaction_session_timeout = 50');
      await withFence(pool, { name: 'a', token: 34 }, (next) => next.query('insert into log values (34)'));
      guard.mockImplementation(() => {
        throw new KvorumError('ERR_LOCK_LOST', 'the lease has ended');
      });
      await db.query('insert into log values (33)');
    });
    await expect(paused).rejects.toMatchObject(LOST);
    expect(await logOf(runOf(pool))).toEqual([34]);
  });

  test.for([0, 1, 2, 3, 4])('a connection that breaks before statement %i leaves the pool', async (breakAt) => {
    const pool = await openPool(1);
    let count = 0;
    pool.once('acquire', (connection: pg.PoolClient) => {
      const query = connection.query.bind(connection);
      const breaking = (text: string, values?: unknown[]): Promise<unknown> =>
        count++ === breakAt ? query('select pg_terminate_backend(pg_backend_pid())') : query(text, values);
      Object.assign(connection, { query: breaking });
    });
    const holder = { name: 'a', token: 1 };
    await expect(withFence(pool, holder, (db) => insert(1)(runOf(db)))).rejects.toMatchObject({ code: '57P01' });
    await withFence(pool, holder, (db) => insert(2)(runOf(db)));
    expect(await logOf(runOf(pool))).toEqual([2]);
  });

  test('a caught error of a statement does not pass for a commit', async () => {
    const pool = await openPool(1);
    const caught = withFence(pool, { name: 'a', token: 1 }, (db) => db.query('select 1 / 0').catch(() => null));
    await expect(caught).rejects.toThrow('has rolled the transaction back');
  });
});

describe('SQLite', () => {
  function open(): DatabaseSync {
    const db = new DatabaseSync(':memory:');
    onTestFinished(() => {
      expect(db.isTransaction).toBe(false);
      db.close();
    });
    db.exec(TABLES);
    return db;
  }
  const holder = { name: 'a', token: 1 };
  const nothing = (): string => 'done';

  testDriver(async () => {
    const db = open();
    const run: Run = async (text) => db.prepare(text).all();
    return { run, fenced: (each, work) => withFence(db, each, () => work(run)) };
  });

  test('a claim of claimFence counts, but only in its database', async () => {
    const db = open();
    claimFence(db, holder);
    db.exec('delete from kvorum_fence');
    await expect(withFence(db, holder, nothing)).rejects.toMatchObject(LOST);
    expect(await withFence(open(), holder, nothing)).toBe('done');
  });

  test('a nested call times out, and frees the connection', async () => {
    const db = open();
    await withFence(db, holder, nothing);
    vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout'] });
    onTestFinished(() => void vi.useRealTimers());
    const nested = withFence(db, holder, () => withFence(db, holder, nothing)).catch((error: unknown) => error);
    await vi.advanceTimersByTimeAsync(30_000);
    expect(await nested).toMatchObject({ code: 'ERR_TIMEOUT' });
    expect(await withFence(db, holder, nothing)).toBe('done');
  });

  test('a bare token, an unknown driver and an open transaction are refused', async () => {
    const db = open();
    for (const wrong of [7, null, { locks: [] }, { name: 'a' }]) {
      await expect(withFence(db, wrong as never, nothing)).rejects.toMatchObject(MISUSE);
    }
    await expect(withFence({ query: async () => [] }, holder, nothing)).rejects.toMatchObject(MISUSE);
    db.exec('begin');
    await expect(withFence(db, holder, nothing)).rejects.toMatchObject(MISUSE);
    db.exec('commit');
  });
});
