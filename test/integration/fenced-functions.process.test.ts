/** A statement of `withFence` runs inside the fenced transaction or not at all, on each driver. */
import { AsyncLocalStorage } from 'node:async_hooks';
import { execFileSync } from 'node:child_process';
import { once } from 'node:events';
import { connect, createServer, type AddressInfo } from 'node:net';
import { DatabaseSync } from 'node:sqlite';
import { setTimeout as sleep } from 'node:timers/promises';
import pg from 'pg';
import postgres from 'postgres';
import postgres3 from 'postgres-3';
import { afterAll, beforeAll, describe, expect, onTestFinished, test, vi } from 'vitest';

import { checkFence, claimFence, FENCE_SQL, withFence } from '../../src/client/index.ts';
import { needs } from '../support/needs.ts';
import { TEST_SEED } from '../support/seed.ts';
import { playFunction, type FencedDriver, type Prepare } from './fenced-functions.ts';
import { PostgresServer } from '../support/processes/postgres.ts';

const TABLES = `drop table if exists kvorum_fence; drop table if exists book; ${FENCE_SQL.table};
  create table book (seed bigint not null, n int)`;
const CASES = 120;
const MISUSE = { code: 'ERR_INVALID_ARGUMENT' };
const WRITE = 'insert into book values (0, 0)';
/** SQLSTATEs with which these tests make the server end a session. */
const SESSION_ENDS = new Set(['57P01', '25P03']);
const IDLE = "select from pg_stat_activity where state like 'idle in transaction%'";
/** Program that ends when no transaction is idle. */
const WAIT = `const sql = (await import('postgres')).default(process.argv[1]);
  while ((await sql.unsafe("${IDLE}")).length > 0);
  await sql.end();`;
const holder = (): { name: string; token: number } => ({ name: 'a', token: 1 });
const shard = () => ({ ...holder(), space: 's', number: 3, release: vi.fn<() => void>() });

function testDriver(open: () => Promise<FencedDriver>): void {
  test('a generated function writes all or nothing, and nothing after the next claim', async () => {
    const driver = await open();
    let commits = 0;
    for (let seed = TEST_SEED * CASES; seed < (TEST_SEED + 1) * CASES; seed++) {
      const { faults, isCommitted } = await playFunction(driver, seed);
      expect(faults, `seed ${seed}`).toEqual([]);
      commits += Number(isCommitted);
    }
    expect(Math.min(commits, CASES - commits)).toBeGreaterThan(CASES / 10);
  });

  test.for([
    { texts: [WRITE, 'commit'], isRefused: false, rows: 1 },
    { texts: [WRITE, 'rollback'], isRefused: false, rows: 0 },
    { texts: [WRITE, "select '; commit', case when true then 1 end"], isRefused: false, rows: 1 },
    { texts: [WRITE, 'rollback', WRITE], isRefused: true, rows: 0 },
    { texts: ['begin', WRITE], isRefused: true, rows: 0 },
    { texts: ['begin', 'begin', WRITE, 'rollback', 'commit'], isRefused: true, rows: 0 },
    { texts: [WRITE, 'begin', 'commit', 'rollback'], isRefused: true, rows: 0 },
  ])('$texts: refused $isRefused, even if the function catches errors', async ({ texts, isRefused, rows }) => {
    const { fenced, prepare } = await open();
    const call = fenced(holder(), async (inside) => {
      for (const text of texts) await (async () => inside(text)())().catch(() => null);
    });
    expect(await call.catch((error: { code: string }) => error.code)).toBe(isRefused ? MISUSE.code : undefined);
    expect(await prepare('select * from book')()).toHaveLength(rows);
  });

  test('a commit that has returned stands, whatever follows, and a lost holder is refused it', async () => {
    const { fenced, prepare } = await open();
    const failure = new Error('wrong PIN');
    const guard = vi.fn<() => void>();
    const lose = (): unknown => guard.mockImplementation(() => expect.unreachable('lost'));
    const commitAnd = (next: (inside: Prepare) => unknown, before: () => unknown = String): Promise<unknown> => {
      guard.mockReset();
      return fenced(Object.assign(holder(), { guard }), async (inside) => {
        await inside(WRITE)().then(before);
        await inside('commit')();
        await next(inside);
      });
    };
    await expect(commitAnd(() => Promise.reject(failure))).rejects.toBe(failure);
    await expect(commitAnd((inside) => inside(WRITE)())).rejects.toMatchObject(MISUSE);
    await commitAnd((inside) => inside('rollback')().catch(String));
    await commitAnd(lose);
    await expect(commitAnd(String, lose)).rejects.toThrow('lost');
    expect(await prepare('select * from book')()).toHaveLength(4);
  });

  test('a shard is released if the database has lost its claim, but not after an error or a newer claim', async () => {
    const { fenced, prepare } = await open();
    const owned = shard();
    await expect(fenced(owned, (inside) => inside('select * from missing')())).rejects.toThrow('missing');
    await prepare('update kvorum_fence set token = 2')();
    await expect(fenced(owned, async () => null)).rejects.toThrow('another cluster: empty its table kvorum_fence');
    expect(owned.release).not.toHaveBeenCalled();
    await prepare('delete from kvorum_fence')();
    await expect(fenced(owned, async () => null)).rejects.toMatchObject({ code: 'ERR_SHARD_LOST' });
    expect(owned.release).toHaveBeenCalled();
  });
}

describe('PostgreSQL', needs('postgres'), () => {
  const fatal = 'do $$ begin perform pg_terminate_backend(pg_backend_pid()), pg_sleep(1); end $$';
  let server: PostgresServer;
  beforeAll(async () => {
    server = await PostgresServer.start();
  });
  afterAll(() => server.stop());

  async function openPool(): Promise<pg.Pool> {
    const pool = new pg.Pool({ connectionString: server.url, max: 2 }).on('error', () => undefined);
    onTestFinished(async () => {
      expect(pool.idleCount).toBe(pool.totalCount);
      await pool.end();
    });
    await pool.query(TABLES);
    return pool;
  }

  async function openPg(): Promise<FencedDriver> {
    const pool = await openPool();
    const prepareOf =
      (db: pg.Pool | pg.ClientBase): Prepare =>
      (text) =>
      async () =>
        (await db.query({ text })).rows;
    return {
      fatal,
      prepare: prepareOf(pool),
      fenced: (each, work) => withFence(pool, each, (db) => work(prepareOf(db))),
    };
  }

  async function openPostgres(driver: unknown): Promise<FencedDriver> {
    const sql = (driver as typeof postgres)(server.url, { max: 2, onnotice: () => undefined, backoff: () => 0 });
    /** Version 3 gives the error that closed a connection to the first query of the next one. */
    const anew = <T>(call: () => PromiseLike<T>, hasBegun = () => false): Promise<T> =>
      Promise.resolve(call()).catch((error: Error & { code: string }) =>
        driver === postgres3 && SESSION_ENDS.has(error.code) && !hasBegun()
          ? anew(call, hasBegun)
          : Promise.reject(error),
      );
    onTestFinished(async () => {
      expect(await anew(() => sql.unsafe(IDLE))).toHaveLength(0);
      // Hangs if a connection has not returned to the pool.
      await anew(() => sql.begin(() => sql.begin(() => null)));
      await sql.end({ timeout: 0 });
    });
    await sql.unsafe(TABLES);
    const prepareOf =
      (db: Pick<typeof sql, 'unsafe'>): Prepare =>
      (text) => {
        const query = db.unsafe(text);
        return async () => await query;
      };
    return {
      fatal,
      prepare: (text) => () => anew(() => sql.unsafe(text)),
      fenced(each, work) {
        let hasBegun = false;
        return anew(
          () => withFence(sql, each, (db) => ((hasBegun = true), work(prepareOf(db)))),
          () => hasBegun,
        );
      },
    };
  }

  describe.for([
    ['pg', openPg],
    ['postgres 3', () => openPostgres(postgres3)],
    ['postgres 4', () => openPostgres(postgres)],
  ] as const)('%s', ([, open]) => {
    testDriver(open);

    test.for(['waits', 'is paused'])(
      'the error of an idle transaction names the limit, if its holder %s',
      async (how) => {
        const { fenced, prepare } = await open();
        const call = fenced(holder(), async (inside) => {
          await inside('set local idle_in_transaction_session_timeout = 20')();
          // A paused holder sends its write before it has read the end of its session.
          if (how === 'is paused') execFileSync(process.execPath, ['-e', WAIT, server.url]);
          else await expect.poll(() => prepare(IDLE)()).toHaveLength(0);
          await inside(WRITE)();
        });
        await expect(call).rejects.toThrow('set local idle_in_transaction_session_timeout');
      },
    );

    test.for([
      { action: 'perform pg_terminate_backend(pg_backend_pid()), pg_sleep(1)', releases: 1 },
      { action: "raise 'refused'", releases: 0 },
    ])('a commit that meets "$action" releases its shard $releases times', async ({ action, releases }) => {
      const { fenced, prepare } = await open();
      await prepare(`create or replace function act() returns trigger language plpgsql as $$ begin ${action}; end $$;
        create constraint trigger act after insert on book initially deferred for each row execute function act()`)();
      const owned = shard();
      await expect(fenced(owned, (inside) => inside(WRITE)())).rejects.toBeInstanceOf(Error);
      expect(owned.release).toHaveBeenCalledTimes(releases);
      const other = { ...shard(), token: 2 };
      const caught = fenced(other, (inside) => inside(WRITE)().then(inside('commit')).catch(String));
      await expect(caught).rejects.toBeInstanceOf(Error);
      expect(other.release).toHaveBeenCalledTimes(releases);
    });

    test('a commit after a failed statement does not pass for a commit', async () => {
      const { fenced } = await open();
      const call = fenced(holder(), (inside) => inside('select 1 / 0')().catch(inside('commit')));
      await expect(call).rejects.toThrow('has rolled the transaction back');
    });
  });

  test.for([postgres3 as unknown as typeof postgres, postgres])(
    'fragments, cursors and savepoints of postgres work',
    async (driver) => {
      const pool = await openPool();
      const sql = driver(server.url);
      onTestFinished(() => sql.end());
      const late = await withFence(sql, holder(), async (db) => {
        await db`insert into book values (0, case when true then ${1}::int ${db`end`})`;
        await db.savepoint((inner) => inner`insert into book values (null, 2)`).catch(() => null);
        for await (const rows of db`select n from book`.cursor()) expect([...rows]).toEqual([{ n: 1 }]);
        return { query: db.unsafe(WRITE), db };
      });
      expect(() => void late.query.execute()).toThrow('has ended');
      await expect(late.db.savepoint(() => null)).rejects.toThrow('has ended');
      expect((await pool.query('select n from book')).rows).toEqual([{ n: 1 }]);
    },
  );

  test.for([postgres3 as unknown as typeof postgres, postgres])(
    'a connection of postgres that is reset returns to the pool',
    async (driver) => {
      await openPool();
      const url = new URL(server.url);
      const target = Number(url.port);
      let cutAt = 'cut here';
      const proxy = createServer((near) => {
        const far = connect(target, url.hostname).on('error', () => near.destroy());
        near.on('data', (data) => (data.includes(cutAt) ? near.resetAndDestroy() : far.write(data)));
        far.pipe(near.on('error', () => far.destroy()).on('close', () => far.destroy()));
      });
      await once(proxy.listen(0, url.hostname), 'listening');
      url.port = String((proxy.address() as AddressInfo).port);
      const sql = driver(url.href, { max: 1, backoff: () => 0 });
      onTestFinished(() => sql.end({ timeout: 0 }).then(() => void proxy.close()));
      for (const reaction of ['throws', 'writes', 'returns']) {
        const call = withFence(sql, holder(), async (db) => {
          await db.unsafe(WRITE);
          const cut = db`select 'cut here'`;
          await (reaction === 'throws'
            ? cut
            : cut.catch(async () => reaction === 'writes' && (await db.unsafe(WRITE))));
        });
        await expect(call).rejects.toMatchObject({ code: 'CONNECTION_CLOSED' });
        expect(await withFence(sql, holder(), (db) => db`select from book`)).toHaveLength(0);
      }
      // The error of another socket says nothing about this connection.
      const foreign = Object.assign(new Error('read ECONNRESET'), { syscall: 'read' });
      const undo = () => withFence(sql, holder(), (db) => db.savepoint(() => Promise.reject(foreign)));
      for (cutAt of ['savepoint', 'rollback to']) {
        await expect(undo()).rejects.toBeInstanceOf(Error);
        expect(await withFence(sql, holder(), (db) => db`select from book`)).toHaveLength(0);
      }
      cutAt = 'cut here';
      await expect(undo()).rejects.toBe(foreign);
    },
  );

  test('a query of pg with a callback is answered, and later refused', async () => {
    const errorOf = (db: pg.ClientBase): Promise<unknown> => new Promise((resolve) => db.query(WRITE, resolve));
    const { db, error } = await withFence(await openPool(), holder(), async (own) => ({
      db: own,
      error: await errorOf(own),
    }));
    expect([error, await errorOf(db)]).toMatchObject([null, { code: 'ERR_CLOSED' }]);
  });

  test('an open transaction is refused, even if pg does not tell of it', async () => {
    const connection = await (await openPool()).connect();
    const older = { query: (text: string, values: unknown[]) => connection.query(text, values), escapeLiteral: String };
    await connection.query('begin');
    await expect(withFence(older, holder(), () => 'done')).rejects.toMatchObject(MISUSE);
    await connection.query('rollback');
    expect(await withFence(older, holder(), () => 'done')).toBe('done');
    connection.release();
  });
});

describe('SQLite', () => {
  function open(): DatabaseSync {
    const db = new DatabaseSync(':memory:');
    onTestFinished(() => db.close());
    db.exec(TABLES);
    return db;
  }

  /** `late` calls a function as a branch of `make` would, after the transaction. */
  const kept = <T>(db: DatabaseSync, make: (own: DatabaseSync) => T) =>
    withFence(db, holder(), (own) => ({ value: make(own), late: AsyncLocalStorage.snapshot() }));

  testDriver(async () => {
    const db = open();
    const prepareOf =
      (own: DatabaseSync): Prepare =>
      (text) => {
        const statement = own.prepare(text);
        return async () => statement.all();
      };
    const fatal = 'insert or rollback into book values (null, 0)';
    return {
      fatal,
      prepare: prepareOf(db),
      fenced: (each, work) => withFence(db, each, (own) => work(prepareOf(own))),
    };
  });

  test('a kept statement works in the next function, but not in a late branch of its own', async () => {
    const db = open();
    const begun = Promise.withResolvers<void>();
    const { statement, late } = await withFence(db, holder(), (own) => {
      const kept = own.prepare(WRITE);
      return { statement: kept, late: begun.promise.then(() => kept.run()) };
    });
    await withFence(db, holder(), async () => {
      begun.resolve();
      await expect(late).rejects.toMatchObject({ code: 'ERR_CLOSED' });
      statement.run();
    });
    expect(db.prepare('select * from book').all()).toHaveLength(1);
  });

  test.for(['', '-- select\n', "/* update */ WITH a AS (select replace('delete', 'd', '')) "])(
    'a kept statement that begins with %j may only read in a late branch, and writes elsewhere',
    async (start) => {
      const db = open();
      const keep = (text: string) => kept(db, (own) => own.prepare(start + text));
      const query = await keep('select * from book');
      expect(query.late(() => query.value.all())).toEqual([]);
      for (const text of [WRITE, 'replace\ninto book select 0, 0', 'update book set n = 1', 'delete from book']) {
        const { value: statement, late } = await keep(text);
        expect(() => late(() => statement.run())).toThrow('has ended');
        expect(statement.run().changes).toBeGreaterThan(0);
      }
    },
  );

  test('a statement leads back to the handle, not to the connection', async () => {
    const db = open();
    const prepare = db.prepare.bind(db);
    // As in `better-sqlite3`.
    db.prepare = (text) => Object.defineProperty(prepare(text), 'database', { value: db });
    const { value: handles, late } = await kept(db, (own) => [
      own.createTagStore().db,
      Reflect.get(own.prepare(WRITE), 'database') as DatabaseSync,
    ]);
    expect(handles[0] === handles[1]).toBe(true);
    expect(() => late(() => handles[0]!.exec(WRITE))).toThrow('has ended');
  });

  test('in a late branch, an iterator and its helpers may only read', async () => {
    const db = open();
    type Rows = Iterable<unknown> & { toArray(): unknown[]; take(count: number): Iterator<unknown> };
    const keep = (text: string) => kept(db, (own) => own.prepare(text).iterate() as unknown as Rows);
    const { value: rows, late } = await keep(`${WRITE} returning n`);
    for (const read of [() => [...rows], () => rows.toArray(), () => rows.take(1).next()]) {
      expect(() => late<unknown, []>(read)).toThrow('has ended');
    }
    const count = await keep('select count(*) as n from book');
    expect(count.late(() => count.value.toArray())).toEqual([{ n: 0 }]);
  });

  test('an error beside an open iterator rolls back', async () => {
    const db = open();
    const prepare = db.prepare.bind(db);
    // As in `better-sqlite3`.
    function* iterate(): Generator<number> {
      db.exec = () => expect.unreachable('the connection is busy');
      try {
        yield 1;
      } finally {
        Reflect.deleteProperty(db, 'exec');
      }
    }
    db.prepare = (text) => Object.assign(prepare(text), { iterate });
    const failed = withFence(db, holder(), (own) => {
      own.exec(WRITE);
      own.prepare('select 1').iterate().next();
      throw new Error('declined');
    });
    await expect(failed).rejects.toThrow('declined');
    expect(db.prepare('select * from book').all()).toEqual([]);
  });

  test('a driver with promises or callbacks is refused', async () => {
    for (const prepare of [() => sleep(0), () => ({ all: () => sleep(0) }), () => ({ all: () => ({}) })]) {
      await expect(withFence({ exec: String, prepare } as never, holder(), () => null)).rejects.toMatchObject(MISUSE);
    }
  });
});

test.for([claimFence, checkFence])('only exactly one row passes', async (call) => {
  const codeFor = (db: unknown): Promise<unknown> =>
    call(db as pg.Pool, holder()).catch((error: { code: string }) => error.code);
  const answered = (result: unknown): Promise<unknown> => codeFor({ query: async () => result });
  const row = { token: '1' };
  for (const one of [[row], { rows: [row] }, [[row], {}]]) expect(await answered(one)).toBeUndefined();
  for (const none of [[], { rows: [] }, [[], {}]]) expect(await answered(none)).toBe('ERR_LOCK_LOST');
  for (const other of [undefined, 0, 'x', {}, [[]], [0], [row, row], [{ rows: [] }]])
    expect(await answered(other)).toBe(MISUSE.code);
  for (const db of [null, 'postgres://', {}, { query: {} }]) expect(await codeFor(db)).toBe(MISUSE.code);
});
