/**
 * A waiting claim keeps new checks of earlier holders out, and ends the earlier holders after one
 * deadline. Most cases run at the same time, because some have to wait for that deadline.
 */
import pg from 'pg';
import { afterAll, beforeAll, describe, expect, test, type TestContext } from 'vitest';

import { CHECKS, marksOf } from '../../src/client/fence/fence.ts';
import { checkFence, claimFence, FENCE_SQL, type TokenHolder } from '../../src/client/index.ts';
import { needs } from '../support/needs.ts';
import { PostgresServer } from '../support/processes/postgres.ts';
import { until } from '../../src/lab/until.ts';

/** The limit of docs/reference/sql-fences.md, and time for a busy machine. */
const LIMIT_MS = 10_000;
const SLACK_MS = 8000;
const LEVELS = ['read committed', 'repeatable read', 'serializable'];
/** The check of 0.9.0, which knows no gate. */
const UNGATED_CHECK = FENCE_SQL.postgres.check.replace('\n  from', `, ${marksOf('token')} from`);
/** Objects that stand for a connection, and are new in each transaction. */
const WRAPPERS: Record<string, (db: pg.Client) => object> = {
  orm: (db) => ({
    $queryRawUnsafe: async (text: string, ...values: unknown[]) => (await db.query<object>(text, values)).rows,
  }),
  adapter: (db) => ({ query: (text: string, values: unknown[]) => db.query(text, values) }),
};

describe('PostgreSQL', needs('postgres'), () => {
  let server: PostgresServer;
  let admin: pg.Pool;
  const pids = new WeakMap<pg.Client, number>();
  beforeAll(async () => {
    server = await PostgresServer.start();
    admin = new pg.Pool({ connectionString: server.url });
    // The server reads an analyzed table of one page without its index, as in production.
    await admin.query(`${FENCE_SQL.table}; insert into kvorum_fence values ('first', -1, 1); analyze kvorum_fence;
      create role shop; grant all on kvorum_fence to shop;
      create role blue login noinherit in role shop; alter role blue set role shop`);
  });
  afterAll(async () => {
    await admin.end();
    await server.stop();
  });

  async function client({ onTestFinished }: TestContext, settings: pg.ClientConfig = {}): Promise<pg.Client> {
    const { hostname: host, port } = new URL(server.url);
    const db = new pg.Client({ host, port: Number(port), user: 'postgres', database: 'postgres', ...settings });
    onTestFinished(() => db.end());
    await db.connect();
    pids.set(db, (await db.query<{ pid: number }>('select pg_backend_pid() as pid')).rows[0]!.pid);
    return db;
  }

  const atLevel = (level: string): pg.ClientConfig => ({
    options: `-c default_transaction_isolation=${level.replace(' ', '\\ ')}`,
  });

  async function claimed(name: string, db: pg.Pool | pg.Client = admin): Promise<TokenHolder> {
    const holder = { name, token: 33 };
    await claimFence(db, holder);
    return holder;
  }

  /** Opens a fenced transaction that the idle timeout does not end. */
  async function hold(db: pg.Client, holder: TokenHolder, checked: object = db): Promise<pg.Client> {
    await db.query('begin');
    await checkFence(checked as pg.Client, holder);
    await db.query('set local idle_in_transaction_session_timeout = 0');
    return db;
  }

  /** Starts a call, and resolves when `db` waits for a lock. `result`: 'done' or an error code. */
  async function blocked(db: pg.Client, call: Promise<unknown>) {
    const result = call.then(
      () => 'done',
      ({ code }: pg.DatabaseError) => code,
    );
    const waiting = 'select from pg_locks where pid = $1 and not granted';
    await until(async () => (await admin.query(waiting, [pids.get(db)])).rowCount === 1, { what: 'the session waits' });
    return { result };
  }

  const claimOn = (db: pg.Client, name: string, token = 34) => blocked(db, claimFence(db, { name, token }));

  test.for(Object.entries(WRAPPERS))('a process that only checks waits too: %s', async ([name, wrap], context) => {
    const [first, second, next] = [await client(context), await client(context), await client(context)];
    await admin.query(FENCE_SQL.postgres.claim, [name, -1, 33]);
    CHECKS.last = FENCE_SQL.postgres.check;
    await hold(first, { name, token: 33 }, wrap(first));
    const claim = await claimOn(next, name);
    const check = await blocked(second, hold(second, { name, token: 33 }, wrap(second)));
    await first.query('commit');
    expect([await claim.result, await check.result]).toEqual(['done', 'ERR_LOCK_LOST']);
  });

  test('the first check of a process has the row, and so does not wait for the gate', async (context) => {
    const [first, second, next] = [await client(context), await client(context), await client(context)];
    await hold(first, await claimed('first check'));
    const claim = await claimOn(next, 'first check');
    CHECKS.last = FENCE_SQL.postgres.check;
    await hold(second, { name: 'first check', token: 33 });
    for (const db of [first, second]) expect((await db.query('commit')).command).toBe('COMMIT');
    expect(await claim.result).toBe('done');
  });

  describe.concurrent('a waiting claim', () => {
    test.for(LEVELS)('keeps new checks out, and survives claims of other fences: %s', async (level, context) => {
      const open = (): Promise<pg.Client> => client(context, atLevel(level));
      const [first, second, next, other] = [await open(), await open(), await open(), await open()];
      const holder = await claimed(level);
      await hold(first, holder);
      const claim = await claimOn(next, level);
      const check = await blocked(second, hold(second, holder));
      await claimed(`beside ${level}`, other);
      await first.query('commit');
      const refusal = level === 'read committed' ? 'ERR_LOCK_LOST' : '40001';
      expect([await check.result, await claim.result]).toEqual([refusal, 'done']);
    });

    test.for(LEVELS)('of the same or an earlier token lets checks pass: %s', async (level, context) => {
      const name = `repeated, ${level}`;
      const holder = await claimed(name);
      const first = await hold(await client(context), holder);
      const [same, earlier] = [await client(context, atLevel(level)), await client(context, atLevel(level))];
      const repeated = await claimOn(same, name, 33);
      const refused = claimFence(earlier, { name, token: 32 });
      const { result } = level === 'serializable' ? { result: refused.catch(codeOf) } : await blocked(earlier, refused);
      const second = await hold(await client(context, { lock_timeout: 1000 }), holder);
      for (const db of [first, second]) await db.query('commit');
      expect([await repeated.result, await result]).toEqual(['done', 'ERR_LOCK_LOST']);
    });

    test('lets checks of the same name in another schema pass', async (context) => {
      const other = await client(context, { options: '-c search_path=other', lock_timeout: 1000 });
      await other.query(`create schema other; ${FENCE_SQL.table}`);
      const first = await hold(await client(context), await claimed('schemas'));
      const claim = await claimOn(await client(context), 'schemas');
      await hold(other, await claimed('schemas', other));
      await first.query('commit');
      expect(await claim.result).toBe('done');
    });

    test('fails no transaction that checks two fences in either order', async (context) => {
      const [a, b] = [await claimed('a'), await claimed('b')];
      const [first, second] = [await hold(await client(context), a), await hold(await client(context), b)];
      const claims = [await claimOn(await client(context), 'a'), await claimOn(await client(context), 'b')];
      const finish = async (db: pg.Client, holder: TokenHolder): Promise<unknown> => {
        const result = await checkFence(db, holder).then(() => 'done', codeOf);
        await db.query('commit');
        return result;
      };
      const results = await Promise.all([finish(first, b), finish(second, a)]);
      expect(['done', 'ERR_LOCK_LOST']).toEqual(expect.arrayContaining(results));
      expect(await Promise.all(claims.map(({ result }) => result))).toEqual(['done', 'done']);
    });

    test('survives a deadlock with a transaction that has the row before it asks for the gate', async (context) => {
      const holder = await claimed('deadlock');
      // The server fails the session that looks for a deadlock first.
      const first = await client(context, { options: '-c deadlock_timeout=100s' });
      await first.query('begin');
      await first.query(FENCE_SQL.postgres.check, ['deadlock', -1, 33]);
      const claim = await claimOn(await client(context, { options: '-c deadlock_timeout=3s' }), 'deadlock');
      await checkFence(first, holder);
      await first.query('commit');
      expect(await claim.result).toBe('done');
    });

    test.for(['postgres', 'blue'])('ends a holder that is back before each statement: %s', async (user, context) => {
      const holder = await claimed(`back as ${user}`);
      const next = await client(context, { user });
      let statements = 0;
      const query = async (text: string, values: unknown[]): Promise<pg.QueryResult> => {
        await hold(await client(context, { user }), holder);
        expect(++statements).toBeLessThan(10);
        return await next.query(text, values);
      };
      const began = performance.now();
      await claimFence({ query }, { ...holder, token: 34 });
      expect(performance.now() - began).toBeGreaterThanOrEqual(LIMIT_MS);
      expect(performance.now() - began).toBeLessThan(LIMIT_MS + SLACK_MS);
    });

    test.for([true, false])('has one deadline for all transactions; all are gated: %s', async (isGated, context) => {
      const name = `deadline ${isGated}`;
      const holder = await claimed(name);
      const [slow, paused] = [await hold(await client(context), holder), await client(context)];
      if (isGated) await hold(paused, holder);
      else {
        await paused.on('error', () => undefined).query('begin');
        await paused.query(UNGATED_CHECK, [name, -1, 33]);
        await paused.query('set local idle_in_transaction_session_timeout = 0');
      }
      const [began, slowEnd] = [performance.now(), slow.query('select pg_sleep(9); commit').catch(codeOf)];
      await Promise.all([claimFence(admin, { name, token: 34 }), slowEnd]);
      expect(performance.now() - began).toBeLessThan(LIMIT_MS + SLACK_MS);
      await expect(paused.query('commit')).rejects.toBeInstanceOf(Error);
    });

    test('can end a check at the gate without ending its process', async (context) => {
      const holder = await claimed('listener');
      const first = await hold(await client(context), holder);
      const claim = await claimOn(await client(context), 'listener');
      const second = await client(context);
      const check = await blocked(second, hold(second, holder));
      expect(second.listenerCount('error')).toBe(1);
      await first.query('commit');
      await Promise.all([claim.result, check.result]);
    });
  });

  test('a role that may set the marks, but not wait for advisory locks, still sets them', async (context) => {
    await admin.query('create database marks');
    await (
      await client(context, { database: 'marks' })
    ).query(`${FENCE_SQL.table}; grant all on kvorum_fence to shop;
      revoke execute on function pg_advisory_xact_lock(bigint), pg_advisory_xact_lock_shared(bigint) from public`);
    const db = await client(context, { database: 'marks', user: 'blue' });
    await hold(db, await claimed('marks', db));
    const locks = "select from pg_locks where locktype = 'advisory' and pid = pg_backend_pid()";
    expect((await db.query(locks)).rowCount).toBe(3);
  });
});

function codeOf({ code }: pg.DatabaseError): unknown {
  return code;
}
