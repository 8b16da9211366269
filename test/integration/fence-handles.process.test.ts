/** The function of `withFence` cannot tell its handle from the connection. ORMs: suites/orm. */
import { AsyncResource } from 'node:async_hooks';
import { DatabaseSync } from 'node:sqlite';
import pg from 'pg';
import Cursor from 'pg-cursor';
import postgres from 'postgres';
import postgres3 from 'postgres-3';
import { afterAll, beforeAll, describe, expect, onTestFinished, test, vi } from 'vitest';

import { checkFence, claimFence, FENCE_SQL, withFence } from '../../src/client/index.ts';
import { needs } from '../support/needs.ts';
import { BOOK, compareSides, objectActs, OWN_ERROR, sqliteSide, type Side } from './handle-programs.ts';
import { PostgresServer } from '../support/processes/postgres.ts';

const HOLDER = { name: 'book', token: 1 };
const INSERT = 'insert into book values ($1) returning n';
const ROWS = 'select n from book order by n';
const DRIVERS = [
  ['3', postgres3 as unknown as typeof postgres],
  ['4', postgres],
] as const;

test('node:sqlite', () =>
  compareSides((isFenced) => {
    const db = new DatabaseSync(':memory:');
    onTestFinished(() => db.close());
    db.exec(FENCE_SQL.table);
    return sqliteSide(db, isFenced ? (work) => withFence(db, HOLDER, work) : null, () => db.isTransaction);
  }));

describe('PostgreSQL', needs('postgres'), () => {
  let server: PostgresServer;
  beforeAll(async () => {
    server = await PostgresServer.start();
    const sql = postgres(server.url);
    await sql.unsafe(FENCE_SQL.table);
    await sql.end();
  });
  afterAll(() => server.stop());

  async function openPg(isPool: boolean): Promise<pg.Pool | pg.Client> {
    const db = isPool ? new pg.Pool({ connectionString: server.url, max: 1 }) : new pg.Client(server.url);
    if (db instanceof pg.Client) await db.connect();
    onTestFinished(() => db.end());
    await db.query(BOOK);
    return db;
  }

  async function openPostgres(driver: typeof postgres): Promise<postgres.Sql> {
    const sql = driver(server.url, { max: 1, onnotice: () => undefined });
    onTestFinished(() => sql.end({ timeout: 0 }));
    await sql.unsafe(BOOK);
    return sql;
  }

  test.for(['pool', 'client'])('a %s of pg', (kind) =>
    compareSides(async (isFenced): Promise<Side<pg.ClientBase>> => {
      const db = await openPg(isFenced && kind === 'pool');
      const send = (own: pg.ClientBase, text: string): Promise<unknown> => own.query(text);
      const bare: Side<pg.ClientBase>['transaction'] = async (work) => {
        await db.query('begin');
        return await work(db as pg.Client).then(
          (result) => db.query('commit').then(() => result),
          (error: Error) => db.query('rollback').then(() => Promise.reject(error)),
        );
      };
      return {
        transaction: isFenced ? (work) => withFence(db as pg.Client, HOLDER, work) : bare,
        send,
        acts: {
          ...objectActs('query', send),
          writes: async (own, n) => (await own.query(INSERT, [n])).rows,
          prepares: async (own, n) => (await own.query({ name: 'a', text: INSERT, rowMode: 'array' }, [n])).rows,
          'calls back': (own, n) => new Promise((resolve) => own.query(INSERT, [n], (_, { rows }) => resolve(rows))),
          'reads a cursor': (own, n) =>
            new Promise((resolve) => {
              const cursor = own.query(new Cursor(ROWS));
              // These callbacks have the async context of the socket.
              cursor.read(2, (_, rows) => cursor.close(() => resolve(own.query(INSERT, [n]).then(() => rows))));
            }),
          'has its class': (own) => [own instanceof pg.Client, own.constructor.name, own.escapeLiteral("it's")],
          'returns to a savepoint': (own) =>
            own.query('savepoint a; select 1 / 0').catch(() => own.query('rollback to a').then(() => null)),
          fails: (own) => own.query('select * from missing'),
        },
        after: async () => (await db.query(ROWS)).rows,
      };
    }),
  );

  test.for(DRIVERS)('postgres %s', ([, driver]) =>
    compareSides(async (isFenced): Promise<Side<postgres.TransactionSql>> => {
      const sql = await openPostgres(driver);
      const send = (own: postgres.TransactionSql, text: string): Promise<unknown> => own.unsafe(text);
      return {
        transaction: (work) => (isFenced ? withFence(sql, HOLDER, work) : sql.begin(work)),
        // Version 3 loses a bare connection whose transaction has ended before its own commit.
        send: (own, text) => send(own, isFenced ? text : `${text} and chain`),
        acts: {
          ...objectActs('unsafe', send),
          writes: (own, n) => own`insert into book ${own({ n })} returning ${own('n')}`.values(),
          'has fragments': (own, n) => own`select n from book ${own`where n < ${n}`} order by n`,
          async 'reads a cursor'(own, n) {
            const seen = [];
            for await (const rows of own.unsafe(ROWS).cursor(8)) if (seen.push(rows) === n % 3) break;
            return seen;
          },
          'calls back': (own, n) => own`select ${n}::int`.cursor(() => undefined).then(() => null),
          copies: async (own) => (await (await own`copy book to stdout`.readable()).toArray()).join(''),
          // Version 3 sends this on another connection.
          ...(driver === postgres && { notifies: (own) => own.notify('book', 'changed') }),
          'has a savepoint': (own, n) => own.savepoint((inner) => inner.unsafe(INSERT, [n])),
          'returns to a savepoint': (own, n) =>
            own.savepoint((inner) => inner.unsafe(INSERT, [n]).then(() => Promise.reject(OWN_ERROR))).catch(String),
          fails: (own) => own`select * from missing`,
        },
        after: () => sql.unsafe(ROWS),
      };
    }),
  );

  test.for(DRIVERS)('the handle of postgres %s has the options and the begin of its pool', async ([, driver]) => {
    const sql = await openPostgres(driver);
    await withFence(sql, HOLDER, async (handle) => {
      const own = handle as unknown as postgres.Sql;
      expect(own.options).toBe(sql.options);
      await own.begin((inner) => inner.unsafe(INSERT, [1]));
      await expect(own.begin((inner) => [inner.unsafe(INSERT, [2]), inner.unsafe(INSERT, [2])])).rejects.toThrow('key');
      await expect(own.begin('isolation level serializable', () => null)).rejects.toThrow(/isolation|mode/iu);
    });
    expect([...(await sql.unsafe(ROWS))]).toEqual([{ n: 1 }]);
  });

  test.for(DRIVERS)(
    'checkFence refuses a transaction of postgres only in version 3 (%s)',
    async ([version, driver]) => {
      const sql = await openPostgres(driver);
      await claimFence(sql, HOLDER);
      const outcomes = [await sql.begin((tx) => checkFence(tx, HOLDER)).catch(String)];
      const reserved = await sql.reserve();
      await reserved.unsafe('begin');
      outcomes.push(await checkFence(reserved, HOLDER).catch(String));
      await reserved.unsafe('rollback');
      reserved.release();
      const expected: unknown = version === '3' ? expect.stringContaining('use withFence()') : undefined;
      expect(outcomes).toEqual([expected, expected]);
      await withFence(sql, HOLDER, (own) => checkFence(own, HOLDER));
    },
  );

  test('a batch of postgres cannot leave the fence', async () => {
    const sql = await openPostgres(postgres);
    const batch = (texts: readonly string[]): Promise<unknown> =>
      withFence(sql, HOLDER, (own) => own.batch(texts.map((text) => own.unsafe(text))));
    await expect(batch(['commit', 'insert into book values (1)'])).rejects.toThrow('cannot begin or end');
    await batch(['insert into book values (2)', ROWS]);
    expect([...(await sql.unsafe(ROWS))]).toEqual([{ n: 2 }]);
  });

  test('a prepared statement of pg without its text is refused after a commit', async () => {
    const pool = (await openPg(true)) as pg.Pool;
    const call = withFence(pool, HOLDER, async (own) => {
      await own.query({ name: 'a', text: INSERT }, [1]);
      await own.query('commit');
      await own.query({ name: 'a' } as pg.QueryConfig, [2]);
    });
    await expect(call).rejects.toThrow('follows a commit');
    expect((await pool.query(ROWS)).rows).toEqual([{ n: 1 }]);
  });

  /** The first function returns or throws. The second has the same holder, or another. */
  const SUCCESSIONS = [
    { end: 'returns', next: HOLDER },
    { end: 'throws', next: HOLDER },
    { end: 'returns', next: { name: 'other', token: 1 } },
  ];

  test.for(SUCCESSIONS)(
    'a late branch of a function that $end is refused during the next function ($next.name)',
    async ({ end, next }) => {
      const pool = (await openPg(true)) as pg.Pool;
      const begun = Promise.withResolvers<void>();
      let late: Promise<unknown>;
      await withFence(pool, HOLDER, (own) => {
        late = begun.promise.then(() => own.query(INSERT, [1]));
        if (end === 'throws') throw OWN_ERROR;
      }).catch(String);
      await withFence(pool, next, async () => {
        begun.resolve();
        await expect(late).rejects.toMatchObject({ code: 'ERR_CLOSED' });
      });
      expect((await pool.query(ROWS)).rows).toEqual([]);
    },
  );

  test.for(SUCCESSIONS)(
    'a queue that began in a function that $end runs the bound jobs of the next function ($next.name)',
    async ({ end, next }) => {
      const pool = (await openPg(true)) as pg.Pool;
      const job = Promise.withResolvers<() => unknown>();
      let done: Promise<unknown>;
      await withFence(pool, HOLDER, () => {
        done = job.promise.then((run) => run());
        if (end === 'throws') throw OWN_ERROR;
      }).catch(String);
      await withFence(pool, next, (own) => (job.resolve(AsyncResource.bind(() => own.query(INSERT, [1]))), done));
      expect((await pool.query(ROWS)).rows).toEqual([{ n: 1 }]);
    },
  );

  test('a failed call writes into no later transaction, even from outside of its async context', async () => {
    const pool = (await openPg(true)) as pg.Pool;
    let failed!: pg.ClientBase;
    await withFence(pool, HOLDER, (own) => ((failed = own), Promise.reject(OWN_ERROR))).catch(String);
    // Like the callback of a socket.
    const lateWrite = AsyncResource.bind(() => failed.query(INSERT, [1]));
    await withFence(pool, HOLDER, () => expect(lateWrite()).rejects.toMatchObject({ code: 'ERR_CLOSED' }));
    expect((await pool.query(ROWS)).rows).toEqual([]);
  });

  test('after a throw, the callback of a cursor cannot write on a single client', async () => {
    const client = (await openPg(false)) as pg.Client;
    const late = Promise.withResolvers<unknown>();
    await withFence(client, HOLDER, (own) => {
      own.query(new Cursor(ROWS)).read(1, () => late.resolve(own.query(INSERT, [1]).catch((error: unknown) => error)));
      throw OWN_ERROR;
    }).catch(String);
    expect(await late.promise).toMatchObject({ code: 'ERR_CLOSED' });
    expect((await client.query(ROWS)).rows).toEqual([]);
  });

  test('a return beside an open cursor fails after 30 s, and writes nothing', async () => {
    const sql = await openPostgres(postgres);
    vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout'] });
    onTestFinished(() => void vi.useRealTimers());
    const opened = Promise.withResolvers<void>();
    const call = withFence(sql, HOLDER, async (own) => {
      await own.unsafe(INSERT, [1]);
      await own`select generate_series(1, 3)`.cursor(1)[Symbol.asyncIterator]().next();
      setImmediate(opened.resolve);
    }).catch((error: unknown) => error);
    await opened.promise;
    vi.advanceTimersByTime(30_000);
    vi.useRealTimers();
    expect(await call).toMatchObject({ code: 'ERR_TIMEOUT', outcome: 'none' });
    expect(await sql.unsafe(ROWS)).toHaveLength(0);
  });
});
