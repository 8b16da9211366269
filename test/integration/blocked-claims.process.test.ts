/**
 * A successor begins under ordinary settings of PostgreSQL and its drivers, and a failed call
 * leaves the program its connection. All cases run at the same time, because each takes many
 * seconds.
 */
import { once } from 'node:events';
import { connect, createServer, type AddressInfo } from 'node:net';
import { setTimeout as sleep } from 'node:timers/promises';
import pg from 'pg';
import Cursor from 'pg-cursor';
import postgres from 'postgres';
import postgres3 from 'postgres-3';
import { afterAll, beforeAll, describe, expect, test, type TestContext } from 'vitest';

import { CHECKS } from '../../src/client/fence/fence.ts';
import { checkFence, claimFence, FENCE_SQL, withFence, type TokenHolder } from '../../src/client/index.ts';
import { needs } from '../support/needs.ts';
import { PostgresServer } from '../support/processes/postgres.ts';

/** The limit of docs/reference/sql-fences.md, and time for a busy machine. */
const LIMIT_MS = 10_000;
const SLACK_MS = 8000;
const OWN_ERROR = new Error('the rates are missing');
const DRIVERS = { 'postgres 3': postgres3 as unknown as typeof postgres, 'postgres 4': postgres };

const BEGINS: readonly ((db: never, holder: TokenHolder, work: () => unknown) => unknown)[] = [claimFence, withFence];

describe('PostgreSQL', needs('postgres'), () => {
  let server: PostgresServer;
  let admin: pg.Pool;
  beforeAll(async () => {
    server = await PostgresServer.start();
    admin = new pg.Pool({ connectionString: server.url, max: 30 }).on('error', () => undefined);
    await admin.query(`${FENCE_SQL.table}; create table book (name text);
      create role shop; grant all on kvorum_fence, book to shop;
      create role blue login noinherit in role shop; alter role blue set role shop;
      create role green login in role shop; alter role green set role shop`);
  });
  afterAll(async () => {
    await admin.end();
    await server.stop();
  });

  const settingsOf = (settings: pg.PoolConfig): pg.PoolConfig => {
    const { hostname: host, port } = new URL(server.url);
    return { host, port: Number(port), user: 'postgres', database: 'postgres', ...settings };
  };

  async function client({ onTestFinished }: TestContext, settings: pg.ClientConfig = {}): Promise<pg.Client> {
    const db = new pg.Client(settingsOf(settings));
    onTestFinished(() => db.end());
    await db.on('error', () => undefined).connect();
    return db;
  }

  function pool({ onTestFinished }: TestContext, settings: pg.PoolConfig): pg.Pool {
    const db = new pg.Pool(settingsOf({ max: 1, ...settings })).on('error', () => undefined);
    onTestFinished(() => db.end());
    return db;
  }

  const countOf = async (name: string): Promise<number> =>
    (await admin.query('select from book where name = $1', [name])).rows.length;

  /** Begins a write of token 33 that takes `seconds`. `isCommitted` settles at its end. */
  async function hold(db: pg.Client, name: string, seconds: number, isMarked = true) {
    await db.query(FENCE_SQL.postgres.claim, [name, -1, 33]);
    await db.query('begin');
    await (isMarked ? checkFence(db, { name, token: 33 }) : db.query(FENCE_SQL.postgres.check, [name, -1, 33]));
    await db.query('insert into book values ($1)', [name]);
    return { isCommitted: db.query(`select pg_sleep(${seconds}); commit`).then(Boolean, () => false) };
  }

  /** Expects that `begin` ends a holder that hangs, at the limit. */
  async function expectTakeover(earlier: pg.Client, name: string, begin: (holder: TokenHolder) => unknown) {
    const { isCommitted } = await hold(earlier, name, 100);
    const began = performance.now();
    await begin({ name, token: 34 });
    expect(performance.now() - began, name).toBeGreaterThanOrEqual(LIMIT_MS);
    expect(performance.now() - began, name).toBeLessThan(LIMIT_MS + SLACK_MS);
    expect([await isCommitted, await countOf(name)], name).toEqual([false, 0]);
  }

  test('a process that has never claimed marks its checks, if its role may', async (context) => {
    CHECKS.last = FENCE_SQL.postgres.check;
    await admin.query('create database strict');
    await (
      await client(context, { database: 'strict' })
    ).query(`${FENCE_SQL.table}; grant all on kvorum_fence to shop;
      revoke execute on function pg_try_advisory_xact_lock_shared(bigint) from public`);
    const marksOf = async (db: pg.Client): Promise<number> => {
      await db.query(FENCE_SQL.postgres.claim, ['checked', -1, 1]);
      await db.query('begin');
      await checkFence(db, { name: 'checked', token: 1 });
      const { rows } = await db.query("select from pg_locks where locktype = 'advisory' and pid = pg_backend_pid()");
      expect((await db.query('commit')).command).toBe('COMMIT');
      return rows.length;
    };
    const [usual, strict] = [await client(context), await client(context, { user: 'blue', database: 'strict' })];
    const texts: string[] = [];
    const mock = { query: async (text: string) => (texts.push(text), { rows: [{ token: 1 }] }) };
    await checkFence(mock, { name: 'checked', token: 1 });
    expect(texts).toEqual([FENCE_SQL.postgres.check]);
    for (let round = 0; round < 2; round++) expect([await marksOf(usual), await marksOf(strict)]).toEqual([3, 0]);
  });

  test('an imitation of PostgreSQL that lacks the functions of the marks can claim and check', async () => {
    CHECKS.last = FENCE_SQL.postgres.check;
    const plain: readonly string[] = Object.values(FENCE_SQL.postgres);
    const query = async (text: string): Promise<{ rows: object[] }> => {
      if (!plain.includes(text)) throw new Error('function hashtextextended(text,integer) does not exist');
      return { rows: [{ set_config: '5000' }] };
    };
    await expect(
      checkFence(Object.create({ query }) as { query: typeof query }, { name: 'imitated', token: 1 }),
    ).resolves.toBeUndefined();
    await expect(claimFence({ query }, { name: 'imitated', token: 1 })).resolves.toBeUndefined();
  });

  describe.concurrent('a claim', () => {
    test('ends an earlier holder of its login, which has a default role, and keeps that role', async (context) => {
      const db = await client(context, { user: 'blue' });
      const takeovers = Object.entries(DRIVERS).map(async ([name, driver]) => {
        const sql = driver(server.url.replace('postgres@', 'blue@'), { max: 1 });
        context.onTestFinished(() => sql.end({ timeout: 0 }));
        await expectTakeover(await client(context, { user: 'blue' }), name, (next) => withFence(sql, next, () => 0));
      });
      const earlier = await client(context, { user: 'blue' });
      await Promise.all([...takeovers, expectTakeover(earlier, 'default role', (next) => claimFence(db, next))]);
      expect((await db.query('select current_user')).rows).toEqual([{ current_user: 'shop' }]);
    });

    test('with a default role and a statement_timeout spares a young transaction', async (context) => {
      const { isCommitted } = await hold(await client(context, { user: 'blue' }), 'young', 6);
      const hasty = await client(context, { user: 'blue', statement_timeout: 1000 });
      await expect(claimFence(hasty, { name: 'young', token: 34 })).rejects.toMatchObject({ code: '57014' });
      expect(await isCommitted).toBe(true);
    });

    test('ends an earlier holder under a shorter query_timeout or lock_timeout', async (context) => {
      const cases = [{ query_timeout: 900 }, { query_timeout: 8000 }, { lock_timeout: 500 }].flatMap((settings) =>
        [client, pool].flatMap((open) =>
          BEGINS.map(async (begin) => {
            const name = `${begin.name} on a ${open.name} with ${JSON.stringify(settings)}`;
            const db = await open(context, settings);
            await expectTakeover(await client(context), name, (next) => begin(db as never, next, () => 0));
          }),
        ),
      );
      await Promise.all(cases);
    });

    test('that survives its query_timeout succeeds when the earlier holder commits', async (context) => {
      const db = pool(context, { query_timeout: 900 });
      const { isCommitted } = await hold(await client(context), 'slow', 3);
      const began = performance.now();
      await claimFence(db, { name: 'slow', token: 34 });
      expect(performance.now() - began).toBeLessThan(LIMIT_MS);
      expect([await countOf('slow'), await isCommitted]).toEqual([1, true]);
    });

    test('fails with the query_timeout if the server is silent', async (context) => {
      const { hostname, port } = new URL(server.url);
      const silence = Promise.withResolvers<void>();
      const proxy = createServer((near) => {
        const far = connect(Number(port), hostname).on('error', () => undefined);
        near.on('error', () => undefined).on('close', () => far.destroy());
        near.pipe(far).pipe(near);
        void silence.promise.then(() => near.unpipe(far).resume());
      });
      await once(proxy.listen(0, hostname), 'listening');
      context.onTestFinished(() => void proxy.close());
      const db = await client(context, { port: (proxy.address() as AddressInfo).port, query_timeout: 900 });
      silence.resolve();
      await silence.promise;
      const began = performance.now();
      await expect(claimFence(db, { name: 'silent', token: 34 })).rejects.toThrow('Query read timeout');
      expect(performance.now() - began).toBeLessThan(LIMIT_MS + SLACK_MS);
    });

    test('waits for a holder of another login, which it may not end', async (context) => {
      const { isCommitted } = await hold(await client(context, { user: 'blue' }), 'rotated', 13);
      await claimFence(pool(context, { user: 'green' }), { name: 'rotated', token: 34 });
      expect([await countOf('rotated'), await isCommitted]).toEqual([1, true]);
    });

    test('waits for a holder without marks while it works', async (context) => {
      const { isCommitted } = await hold(await client(context, { user: 'blue' }), 'unmarked', 33, false);
      await claimFence(pool(context, { user: 'blue' }), { name: 'unmarked', token: 34 });
      expect([await countOf('unmarked'), await isCommitted]).toEqual([1, true]);
    });

    test('names a forgotten session, even if a holder waits behind it and another fence is busy', async (context) => {
      await admin.query('create database forgotten');
      const open = (): Promise<pg.Client> => client(context, { database: 'forgotten' });
      const [forgotten, earlier, next] = [await open(), await open(), await open()];
      await forgotten.query(FENCE_SQL.table);
      await forgotten.query(FENCE_SQL.postgres.claim, ['forgotten', -1, 33]);
      const busy = await open();
      await busy.query('create table book (name text)');
      await hold(busy, 'busy', 100);
      await forgotten.query("begin; select from kvorum_fence where space = 'forgotten' for update");
      const check = earlier.query(FENCE_SQL.postgres.check, ['forgotten', -1, 33]);
      await expect(claimFence(next, { name: 'forgotten', token: 34 })).rejects.toMatchObject({ code: 'ERR_TIMEOUT' });
      await forgotten.query('rollback');
      await check;
    });

    describe.concurrent('after a failed call on a single client', () => {
      /** Writes, starts `beside`, and throws. */
      async function fail(db: pg.Client, name: string, beside: (handle: pg.Client) => Promise<unknown>) {
        const failing = withFence(db, { name, token: 33 }, async (handle) => {
          await handle.query('insert into book values ($1)', [name]);
          const started = Promise.withResolvers<void>();
          void beside(handle).then(() => started.resolve(), started.reject);
          await started.promise;
          throw OWN_ERROR;
        });
        await expect(failing).rejects.toBe(OWN_ERROR);
      }
      const startSleep = async (handle: pg.Client): Promise<void> =>
        void handle.query('select pg_sleep(7)').catch(() => undefined);

      test.for(BEGINS)('waits for the rollback behind a slow statement: %#', async (next, context) => {
        const [db, name] = [await client(context), `statement, ${next.name}`];
        await fail(db, name, async (handle) => {
          // A cursor that has ended is no reason to close the connection.
          const cursor = handle.query(new Cursor('select generate_series(1, 2)'));
          await cursor.read(1);
          await cursor.close();
          await startSleep(handle);
        });
        await next(db as never, { name, token: 34 }, () => 0);
        expect([db.getTransactionStatus(), await countOf(name)]).toEqual(['I', 0]);
      });

      test.for([900, 6000])('finds the transaction rolled back under a query_timeout of %i', async (ms, context) => {
        const [db, name] = [await client(context, { query_timeout: ms }), `dropped rollback ${ms}`];
        await fail(db, name, startSleep);
        await expect.poll(() => db.getTransactionStatus(), { timeout: LIMIT_MS + SLACK_MS }).toBe('I');
        await claimFence(db, { name, token: 34 });
        expect(await countOf(name)).toBe(0);
      });

      test('is closed if the server does not respond to the rollback itself', async (context) => {
        const db = await client(context);
        const ended = new Promise((resolve) => db.once('end', () => resolve('ended')));
        await fail(db, 'silent', async (handle) => {
          // Otherwise the server may end the idle session first.
          await handle.query('set local idle_in_transaction_session_timeout = 0');
          db.connection.stream.cork();
        });
        db.connection.stream.uncork();
        expect(await ended).toBe('ended');
      });

      test('rolls back once, and so leaves the next transaction of its program alone', async (context) => {
        const db = await client(context);
        // A spy would be reset by the concurrent tests.
        const [send, sent] = [db.query.bind(db) as (...args: unknown[]) => unknown, [] as string[]];
        db.query = ((...args: unknown[]) => (sent.push(JSON.stringify(args[0])), send(...args))) as never;
        await fail(db, 'once', startSleep);
        await claimFence(db, { name: 'once', token: 34 });
        expect(sent.filter((text) => text.includes('rollback'))).toHaveLength(1);
      });

      test('keeps the next write of its program under a query_timeout', async (context) => {
        const db = await client(context, { query_timeout: 6000 });
        await fail(db, 'failed job', startSleep);
        await db.query("insert into book values ('next job')");
        expect([db.getTransactionStatus(), await countOf('failed job'), await countOf('next job')]).toEqual([
          'I',
          0,
          1,
        ]);
      });

      test('stays open if the function has replaced the error of a query_timeout', async (context) => {
        const db = await client(context, { query_timeout: 1500 });
        await fail(db, 'replaced', (handle) => handle.query('select pg_sleep(4)').catch(() => undefined));
        await db.query('select 1');
        expect([db.getTransactionStatus(), await countOf('replaced')]).toEqual(['I', 0]);
      });

      test('has its connection if a cursor was still being read', async (context) => {
        const db = await client(context);
        const readSlowly = async (cursor: Cursor): Promise<number> => {
          let count = 0;
          for (; (await cursor.read(1)).length > 0; count++) await sleep(1000);
          return count;
        };
        let reading: Promise<number> | undefined;
        await fail(db, 'export', async (handle) => {
          reading = readSlowly(handle.query(new Cursor('select generate_series(1, 12)')));
        });
        await claimFence(db, { name: 'export', token: 34 });
        expect([await reading, await countOf('export')]).toEqual([12, 0]);
      });
    });
  });
});
