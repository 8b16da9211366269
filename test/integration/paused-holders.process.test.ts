/**
 * No holder blocks its successor on PostgreSQL. A proxy stops the holder's connection before each
 * message of the protocol in turn, as a pause of its process or the loss of its host does. All
 * cases run at the same time, because each may have to wait for the limit of a claim.
 */
import { once } from 'node:events';
import { connect, createServer, type AddressInfo, type Socket } from 'node:net';
import { Readable } from 'node:stream';
import { finished, pipeline } from 'node:stream/promises';
import { setTimeout as sleep } from 'node:timers/promises';
import pg from 'pg';
import { from as copyFrom, to as copyTo } from 'pg-copy-streams';
import Cursor from 'pg-cursor';
import postgres from 'postgres';
import postgres3 from 'postgres-3';
import { afterAll, beforeAll, describe, expect, test, type TestContext } from 'vitest';

import { checkFence, claimFence, FENCE_SQL, withFence } from '../../src/client/index.ts';
import { needs } from '../support/needs.ts';
import { PostgresServer } from '../support/processes/postgres.ts';

/**
 * The limit of docs/reference/sql-fences.md, and time for a busy machine. A second round would take
 * 20 s.
 */
const LIMIT_MS = 10_000;
const SLACK_MS = 8000;
const ROWS = 'select generate_series(1, 2)';
const COPY_IN = 'copy book from stdin';
const COPY_OUT = `copy (${ROWS}) to stdout`;
const INSERT = 'insert into book values ($1)';
/** Writes of a holder's function. */
const WRITES = 3;
const OWN_ERROR = new Error('out of stock');
const DRIVERS = { 'postgres 3': postgres3 as unknown as typeof postgres, 'postgres 4': postgres };

/** Makes a fenced transaction with each kind of statement. */
type Holder = (url: string, name: string) => Promise<unknown>;

async function holdWithPg(url: string, name: string): Promise<void> {
  const pool = new pg.Pool({ connectionString: url }).on('error', () => undefined);
  const work = async (db: pg.PoolClient): Promise<void> => {
    await db.query(INSERT, [name]);
    const cursor = db.query(new Cursor(ROWS));
    while ((await cursor.read(1)).length > 0);
    await pipeline(Readable.from([`${name}\n`]), db.query(copyFrom(COPY_IN)));
    await finished(db.query(copyTo(COPY_OUT)).resume());
    await db.query(`insert into book values ('${name}')`);
  };
  // pg-cursor may never answer on a broken connection. `once` rejects with the connection's error.
  await withFence(pool, { name, token: 33 }, (db) => Promise.race([work(db), once(db, 'never')])).finally(
    () => void pool.end(),
  );
}

const holdWithPostgres =
  (driver: typeof postgres): Holder =>
  async (url, name) => {
    const sql = driver(url, { max: 1, fetch_types: false });
    await withFence(sql, { name, token: 33 }, async (db) => {
      await db.unsafe(INSERT, [name]);
      for await (const rows of db.unsafe(ROWS).cursor(1)) expect(rows).toHaveLength(1);
      await pipeline(Readable.from([`${name}\n`]), await db.unsafe(COPY_IN).writable());
      await finished((await db.unsafe(COPY_OUT).readable()).resume());
      await db.unsafe(`insert into book values ('${name}')`);
    }).finally(() => void sql.end({ timeout: 0 }));
  };

/** Passes `count` messages after the start-up message. Then nothing moves until `resume`. */
async function pausingProxy(target: string, count: number) {
  const url = new URL(target);
  const { hostname, port } = url;
  const [paused, resumed] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
  const types: string[] = [];
  const relay = async (near: Socket): Promise<void> => {
    const far = connect({ port: Number(port), host: hostname, noDelay: true }).on('error', () => near.destroy());
    far.pipe(near.setNoDelay());
    near.on('close', () => far.destroy());
    let [bytes, start] = [Buffer.alloc(0), 0];
    for await (const chunk of near) {
      bytes = Buffer.concat([bytes, chunk as Buffer]);
      while (bytes.length >= start + 4 && bytes.length >= start + bytes.readInt32BE(start)) {
        const message = bytes.subarray(0, start + bytes.readInt32BE(start));
        if (start === 1 && types.push(message.toString('latin1', 0, 1)) === count + 1) {
          far.unpipe(near);
          paused.resolve();
          await resumed.promise;
          far.pipe(near);
        }
        if (far.writable) far.write(message);
        [bytes, start] = [bytes.subarray(message.length), 1];
      }
    }
  };
  const server = createServer((near) => void relay(near).catch(() => near.destroy()));
  await once(server.listen(0, hostname), 'listening');
  url.port = String((server.address() as AddressInfo).port);
  return { url: url.href, types, paused: paused.promise, resume: resumed.resolve, close: () => server.close() };
}

describe.concurrent('PostgreSQL', needs('postgres'), () => {
  let server: PostgresServer;
  let pool: pg.Pool;
  beforeAll(async () => {
    server = await PostgresServer.start({ maxConnections: 500 });
    pool = new pg.Pool({ connectionString: server.url, max: 200 }).on('error', () => undefined);
    await pool.query(`${FENCE_SQL.table}; create table book (name text)`);
  });
  afterAll(async () => {
    await pool.end();
    await server.stop();
  });

  const countOf = async (name: string, db: pg.Pool | pg.ClientBase = pool): Promise<number> =>
    (await db.query('select from book where name = $1', [name])).rows.length;

  async function client({ onTestFinished }: TestContext, settings: pg.ClientConfig = {}): Promise<pg.Client> {
    const { hostname: host, port } = new URL(server.url);
    const db = new pg.Client({ host, port: Number(port), user: 'postgres', database: 'postgres', ...settings });
    onTestFinished(() => db.end());
    await db.on('error', () => undefined).connect();
    return db;
  }

  /** Opens a fenced transaction that the idle timeout does not end. */
  async function hold(db: pg.Client, holder: Parameters<typeof claimFence>[1]): Promise<pg.Client> {
    await claimFence(db, holder);
    await db.query('begin');
    await checkFence(db, holder);
    await db.query('set local idle_in_transaction_session_timeout = 0');
    return db;
  }

  const isAlive = (db: pg.Client): Promise<boolean> => db.query('select 1').then(Boolean, () => false);

  async function pauseEverywhere(driver: string, holder: Holder): Promise<void> {
    const rehearsal = await pausingProxy(server.url, Infinity);
    await holder(rehearsal.url, driver).finally(rehearsal.close);
    const types = rehearsal.types.filter((type) => type !== 'X');
    // Parse, Bind, Execute, Flush, Sync, Query, CopyData and CopyDone.
    expect(types).toEqual(expect.arrayContaining('PBEHSQdc'.split('')));
    const proxies = await Promise.all(types.map((_, count) => pausingProxy(server.url, count)));
    const ends = proxies.map(({ url }, count) =>
      holder(url, `${driver} ${count}`).then(
        () => true,
        () => false,
      ),
    );
    await Promise.all(proxies.map(({ paused }) => paused));
    const cases = proxies.map(async (proxy, count) => {
      const name = `${driver} ${count}`;
      const began = performance.now();
      const atClaim = await withFence(pool, { name, token: 34 }, (db) => countOf(name, db));
      const waitedMs = performance.now() - began;
      proxy.resume();
      const where = `${driver}, before message ${count} (${types[count]})`;
      const isCommitted = await Promise.race([ends[count], sleep(SLACK_MS, 'hangs', { ref: false })]);
      proxy.close();
      expect(isCommitted, where).toBeTypeOf('boolean');
      expect(waitedMs, where).toBeLessThan(LIMIT_MS + SLACK_MS);
      expect([atClaim, await countOf(name)], where).toEqual(isCommitted === true ? [WRITES, WRITES] : [0, 0]);
      return waitedMs;
    });
    // Without these, the idle timeout would have done all the work.
    expect(Math.max(...(await Promise.all(cases)))).toBeGreaterThanOrEqual(LIMIT_MS);
  }

  test('a holder that is paused before any message loses its transaction, and nobody else does', async (context) => {
    await pool.query(`create schema other; set local search_path = other; ${FENCE_SQL.table}`);
    const bystanders = [
      await hold(await client(context), { name: 'bystander', token: 1 }),
      await hold(await client(context), { space: 'pg 8 20', number: 0, token: 33 }),
      await hold(await client(context, { options: '-c search_path=other' }), { name: 'pg 8 20', token: 33 }),
    ];
    await Promise.all([
      pauseEverywhere('pg 8', holdWithPg),
      ...Object.entries(DRIVERS).map(([name, driver]) => pauseEverywhere(name, holdWithPostgres(driver))),
    ]);
    expect(await Promise.all(bystanders.map(isAlive))).toEqual([true, true, true]);
  });

  test('a claim ends no session of its own holder, or of a newer one', async (context) => {
    const [own, newer] = [await client(context), await client(context)];
    await Promise.all([hold(own, { name: 'own', token: 34 }), hold(newer, { name: 'newer', token: 35 })]);
    await Promise.all([
      claimFence(pool, { name: 'own', token: 34 }),
      expect(claimFence(pool, { name: 'newer', token: 34 })).rejects.toMatchObject({ code: 'ERR_LOCK_LOST' }),
    ]);
    expect([await isAlive(own), await isAlive(newer)]).toEqual([true, true]);
  });

  test('a claim that may not end the session of an earlier holder names it', async (context) => {
    await pool.query('create role app login; grant all on kvorum_fence to app');
    const earlier = await hold(await client(context), { name: 'role', token: 33 });
    const { rows } = await earlier.query<{ pid: number }>('select pg_backend_pid() as pid');
    await expect(claimFence(await client(context, { user: 'app' }), { name: 'role', token: 34 })).rejects.toMatchObject(
      {
        code: 'ERR_TIMEOUT',
        message: expect.stringContaining(`(pid ${rows[0]!.pid})`) as string,
      },
    );
    expect(await isAlive(earlier)).toBe(true);
  });

  test('under a short statement_timeout, a claim ends only a transaction that is older than the limit', async (context) => {
    const began = performance.now();
    await hold(await client(context), { name: 'hasty', token: 33 });
    const hasty = await client(context, { statement_timeout: 1000 });
    const codes = new Set<unknown>();
    const claim = (): Promise<boolean> =>
      claimFence(hasty, { name: 'hasty', token: 34 }).then(
        () => true,
        ({ code }: pg.DatabaseError) => !codes.add(code),
      );
    await expect.poll(claim, { timeout: LIMIT_MS + SLACK_MS }).toBe(true);
    expect([[...codes], performance.now() - began >= LIMIT_MS]).toEqual([['57014'], true]);
  });

  test('a throw beside an open cursor or COPY ends the call, and frees the fence', async (context) => {
    const single = new pg.Pool({ connectionString: server.url, max: 1 });
    context.onTestFinished(() => single.end());
    const throwBeside = async (name: string, db: object, open: (handle: never) => Promise<unknown>): Promise<void> => {
      const failing = withFence(db as pg.Client, { name, token: 33 }, async (handle) => {
        await open(handle as never);
        throw OWN_ERROR;
      });
      await expect(failing, name).rejects.toBe(OWN_ERROR);
      // The pool has its only connection back, and the claim need not end it. A client is gone.
      const began = performance.now();
      await withFence(db instanceof pg.Client ? pool : (db as pg.Pool), { name, token: 34 }, () => null);
      expect(performance.now() - began, name).toBeLessThan(LIMIT_MS / 2 - 1000);
    };
    const read = (db: pg.Client): Promise<unknown> => db.query(new Cursor(ROWS).on('error', String)).read(1);
    const opens: Record<string, (db: postgres.Sql) => Promise<unknown>> = {
      cursor: async (db) => await db.unsafe(ROWS).cursor(1)[Symbol.asyncIterator]().next(),
      'COPY in': (db) => db.unsafe(COPY_IN).writable(),
      'COPY out': (db) => db.unsafe('copy (select generate_series(1, 100000)) to stdout').readable(),
    };
    const connected = await client(context);
    await Promise.all([
      throwBeside('pool', single, read),
      throwBeside('client', connected, read),
      ...Object.entries(DRIVERS).map(async ([name, driver]) => {
        const sql = driver(server.url, { max: 1 });
        context.onTestFinished(() => sql.end({ timeout: 0 }));
        for (const [what, open] of Object.entries(opens)) await throwBeside(`${name}, ${what}`, sql, open);
      }),
    ]);
  });
});
