/**
 * Fences in real SQL databases (docs/coordinate/locks.md): transactions of an earlier holder are
 * refused, and the next holder never decides on data that an earlier holder can still change.
 */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import pg from 'pg';
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest';

import { GATED_CHECK } from '../../src/client/fence/fence.ts';
import { GATED_CLAIM } from '../../src/client/fence/postgres-claim.ts';
import { checkFence, claimFence, FENCE_SQL, KvorumError, type TokenHolder } from '../../src/client/index.ts';
import { needs } from '../support/needs.ts';
import { PostgresServer } from '../support/processes/postgres.ts';
import { until } from '../../src/lab/until.ts';

const TABLES = `${FENCE_SQL.table}; create table orders (name text primary key, state text, fence bigint)`;
/** Fence in a column of each row, without a claim. */
const ROW_FENCE = 'update orders set state = $1, fence = $2 where name = $3 and fence <= $2';

const lost = (code: 'ERR_LOCK_LOST' | 'ERR_SHARD_LOST', claimed: number | null): unknown =>
  expect.objectContaining({ code, details: expect.objectContaining({ claimed }) as unknown });

test('the statements in docs/reference/sql-fences.md equal those of the client', () => {
  const page = readFileSync(path.join(import.meta.dirname, '../../docs/reference/sql-fences.md'), 'utf8');
  for (const statement of [FENCE_SQL.table, GATED_CLAIM, GATED_CHECK]) {
    expect(page).toContain(`\n${statement};\n`);
  }
});

test('a mock that knows only FENCE_SQL passes, and the error of another mock names the remedy', async () => {
  const known: readonly string[] = Object.values(FENCE_SQL.postgres);
  const mock = { query: async (text: string) => ({ rows: known.includes(text) ? [{ token: 1 }] : [] }) };
  const holder = { name: 'mock', token: 1 };
  await claimFence(mock, holder);
  await checkFence(mock, holder);
  const orders = { query: async () => ({ rows: [{ id: 1 }, { id: 2 }] }) };
  await expect(claimFence(orders, holder)).rejects.toThrow('A mock must give one row for kvorum_fence');
});

describe('PostgreSQL', needs('postgres'), () => {
  const levels = ['read committed', 'repeatable read', 'serializable'] as const;
  const pools = new Map<string, pg.Pool>();
  let server: PostgresServer;
  let admin: pg.Pool;

  beforeAll(async () => {
    server = await PostgresServer.start();
    for (const level of levels) {
      const options = `-c default_transaction_isolation=${level.replace(' ', '\\ ')}`;
      pools.set(level, new pg.Pool({ connectionString: server.url, options }));
    }
    admin = new pg.Pool({ connectionString: server.url });
    await admin.query(TABLES);
  });

  afterAll(async () => {
    await Promise.all([...pools.values(), admin].map(async (pool) => await pool.end()));
    await server.stop();
  });

  async function addOrder(name: string): Promise<void> {
    await admin.query("insert into orders values ($1, 'open', 0)", [name]);
  }

  async function stateOf(name: string, db: pg.Pool | pg.PoolClient = admin): Promise<string | undefined> {
    return (await db.query<{ state: string }>('select state from orders where name = $1', [name])).rows[0]?.state;
  }

  /** Resolves when `count` claims wait for a transaction. */
  async function waitingClaims(count: number): Promise<void> {
    const waiting =
      "select from pg_stat_activity where wait_event_type = 'Lock' and query like 'insert into kvorum_fence%'";
    const what = `${count} claims wait for a transaction`;
    await until(async () => (await admin.query(waiting)).rowCount === count, { what });
  }

  test('the claim of FENCE_SQL keeps the lock_timeout of its caller', async () => {
    const connection = await admin.connect();
    await connection.query('begin');
    await connection.query(FENCE_SQL.postgres.claim, ['patient', -1, 1]);
    const { rows } = await connection.query('show lock_timeout');
    connection.release(true);
    expect(rows).toEqual([{ lock_timeout: '0' }]);
  });

  test('a role that may not take advisory locks is fenced too', async () => {
    await admin.query(`create role plain login; grant all on kvorum_fence to plain;
      revoke execute on function pg_try_advisory_xact_lock_shared(bigint) from public`);
    const db = new pg.Client(server.url.replace('postgres@', 'plain@'));
    onTestFinished(() => db.end());
    await db.connect();
    const holder = { name: 'plain', token: 2 };
    await claimFence(db, holder);
    await db.query('begin');
    for (const each of [holder, { ...holder }]) await checkFence(db, each);
    await db.query('commit');
    await expect(claimFence(db, { ...holder, token: 1 })).rejects.toEqual(lost('ERR_LOCK_LOST', 2));
  });

  describe.for(levels)('%s', (level) => {
    const nameOf = (situation: string): string => `${situation}/${level}`;

    async function transaction<T>(work: (connection: pg.PoolClient) => Promise<T>): Promise<T> {
      const connection = await pools.get(level)!.connect();
      try {
        await connection.query('begin');
        const result = await work(connection);
        await connection.query('commit');
        return result;
      } catch (error) {
        await connection.query('rollback');
        throw error;
      } finally {
        connection.release();
      }
    }

    async function write(holder: TokenHolder, name: string, state: string): Promise<void> {
      await transaction(async (connection) => {
        await checkFence(connection, holder);
        await connection.query('update orders set state = $1 where name = $2', [state, name]);
      });
    }

    test('a paused owner that writes after the next owner has started is refused', async () => {
      const name = nameOf('late write');
      await addOrder(name);
      const pool = pools.get(level)!;
      // Tokens of shards are microseconds since 1970.
      const shard = { space: name, number: 17 };
      const paused = { ...shard, token: 1_795_000_000_000_033 };
      const next = { ...shard, token: 1_795_000_000_000_034 };
      await claimFence(pool, paused);
      await write(paused, name, 'reserved');
      await claimFence(pool, next);
      // A start that failed is repeated.
      await claimFence(pool, next);

      await expect(write(paused, name, 'cancelled')).rejects.toEqual(lost('ERR_SHARD_LOST', next.token));
      await expect(claimFence(pool, paused)).rejects.toEqual(lost('ERR_SHARD_LOST', next.token));
      expect(await stateOf(name)).toBe('reserved');
      await write(next, name, 'shipped');
      expect(await stateOf(name)).toBe('shipped');
    });

    test('an order that a paused holder cancels is paid with a fence in each row, and not with a claim', async () => {
      const pool = pools.get(level)!;
      const [unsafe, safe] = [nameOf('row fence'), nameOf('claim')];
      await addOrder(unsafe);
      await addOrder(safe);

      expect(await stateOf(unsafe, pool)).toBe('open');
      expect((await pool.query(ROW_FENCE, ['cancelled', 33, unsafe])).rowCount).toBe(1);
      expect((await pool.query(ROW_FENCE, ['paid', 34, unsafe])).rowCount).toBe(1);
      expect(await stateOf(unsafe), 'the lost update that the claim prevents').toBe('paid');

      const [paused, next] = [33, 34].map((token) => ({ name: safe, token })) as [TokenHolder, TokenHolder];
      await claimFence(pool, paused);
      await claimFence(pool, next);
      expect(await stateOf(safe, pool)).toBe('open');
      await expect(write(paused, safe, 'cancelled')).rejects.toEqual(lost('ERR_LOCK_LOST', 34));
      await write(next, safe, 'paid');
      expect(await stateOf(safe)).toBe('paid');
    });

    test('a claim waits for an open transaction of the earlier holder, and then sees its writes', async () => {
      const name = nameOf('open transaction');
      await addOrder(name);
      const pool = pools.get(level)!;
      await claimFence(pool, { name, token: 33 });
      const [first, second] = await transaction(async (connection) => {
        await checkFence(connection, { name, token: 33 });
        // A busy machine may take longer than the timeout of the check.
        await connection.query('set local idle_in_transaction_session_timeout = 0');
        // Holder 34 loses the lock before its claim is granted, and holder 35 claims as well.
        const claim34 = claimFence(pool, { name, token: 34 });
        await waitingClaims(1);
        const claim35 = claimFence(pool, { name, token: 35 });
        await waitingClaims(2);
        await connection.query("update orders set state = 'cancelled' where name = $1", [name]);
        return [claim34, claim35] as const;
      });
      await second;
      expect(await stateOf(name, pool)).toBe('cancelled');
      await first;
      await expect(write({ name, token: 34 }, name, 'paid')).rejects.toEqual(lost('ERR_LOCK_LOST', 35));
      await write({ name, token: 35 }, name, 'refunded');
      expect(await stateOf(name)).toBe('refunded');
    });

    test('a transaction that is repeated after a conflict checks the fence again', async () => {
      const name = nameOf('conflict');
      await addOrder(name);
      const pool = pools.get(level)!;
      await claimFence(pool, { name, token: 33 });

      /** The first attempt fails: another program has changed the order meanwhile. */
      async function writeWithConflict(token: number, state: string, between: () => Promise<void>): Promise<void> {
        await expect(
          transaction(async (connection) => {
            await checkFence(connection, { name, token });
            await stateOf(name, connection);
            await admin.query('update orders set fence = fence + 1 where name = $1', [name]);
            await connection.query('update orders set state = $1 where name = $2', [state, name]);
            // Nothing conflicts at this level: the transaction fails for another reason.
            if (level === 'read committed') await connection.query('select 1 / 0');
          }),
        ).rejects.toMatchObject({ code: level === 'read committed' ? '22012' : '40001' });
        await between();
        await write({ name, token }, name, state);
      }

      await writeWithConflict(33, 'reserved', () => Promise.resolve());
      expect(await stateOf(name)).toBe('reserved');
      const late = writeWithConflict(33, 'cancelled', () => claimFence(pool, { name, token: 34 }));
      await expect(late).rejects.toEqual(lost('ERR_LOCK_LOST', 34));
      expect(await stateOf(name)).toBe('reserved');
    });

    test('a claim that the database has lost is noticed, and can be made again', async () => {
      const name = nameOf('lost claim');
      await addOrder(name);
      const pool = pools.get(level)!;
      const holder = { name, token: 33 };
      await claimFence(pool, holder);
      await write(holder, name, 'reserved');
      await admin.query('delete from kvorum_fence where space = $1', [name]);
      await expect(write(holder, name, 'paid')).rejects.toEqual(lost('ERR_LOCK_LOST', null));
      expect(await stateOf(name)).toBe('reserved');
      await claimFence(pool, holder);
      await write(holder, name, 'paid');
      expect(await stateOf(name)).toBe('paid');
    });
  });

  test('transactions of a paused process end after 5 s, and the next holders start', async () => {
    const names = [...levels.map((level) => `paused/${level}`), 'receiving/read committed'];
    for (const name of names) await addOrder(name);
    const script = path.join(import.meta.dirname, 'paused-transactions.ts');
    const holder = spawn(process.execPath, [script, server.url, ...names], { stdio: ['pipe', 'pipe', 'inherit'] });
    onTestFinished(() => void holder.kill('SIGKILL'));
    const [open] = (await once(holder.stdout, 'data')) as [Buffer];
    expect(open.toString()).toBe('open\n');
    holder.kill('SIGSTOP');

    await Promise.all(names.map(async (name) => await claimFence(admin, { name, token: 34 })));
    for (const name of names) expect(await stateOf(name), name).toBe('open');

    holder.kill('SIGCONT');
    holder.stdin.write('commit\n');
    const [result] = (await once(holder.stdout, 'data')) as [Buffer];
    expect(JSON.parse(result.toString())).toEqual({ committed: 0 });
    for (const name of names) expect(await stateOf(name), name).toBe('open');
  });

  test('a claim inside a transaction and a check outside of one are refused', async () => {
    const holder = { name: 'misuse', token: 33 };
    const misuse = expect.objectContaining({ code: 'ERR_INVALID_ARGUMENT' }) as unknown;
    const connection = await admin.connect();
    onTestFinished(() => connection.release());
    await claimFence(connection, holder);
    await expect(checkFence(connection, holder)).rejects.toEqual(misuse);
    await expect(checkFence(admin, holder)).rejects.toEqual(misuse);
    await connection.query('begin');
    await checkFence(connection, holder);
    await expect(claimFence(connection, holder)).rejects.toEqual(misuse);
    await connection.query('rollback');
  });
});

describe('SQLite', () => {
  /** Two processes have a connection each. */
  function open(): { earlier: DatabaseSync; next: DatabaseSync } {
    const directory = mkdtempSync(path.join(os.tmpdir(), 'kvorum-sqlite-'));
    const [earlier, next] = [1, 2].map(() => new DatabaseSync(path.join(directory, 'orders.db'))) as [
      DatabaseSync,
      DatabaseSync,
    ];
    onTestFinished(() => {
      earlier.close();
      next.close();
      rmSync(directory, { recursive: true });
    });
    earlier.exec(`${TABLES}; insert into orders values ('42', 'open', 0)`);
    return { earlier, next };
  }

  const stateOf = (db: DatabaseSync): unknown => db.prepare('select state from orders').get()?.['state'];

  function write(db: DatabaseSync, holder: TokenHolder, state: string): void {
    db.exec('begin immediate');
    try {
      checkFence(db, holder);
      db.prepare('update orders set state = ?').run(state);
      db.exec('commit');
    } catch (error) {
      db.exec('rollback');
      throw error;
    }
  }

  const [paused, newer] = [33, 34].map((token) => ({ name: 'orders/42', token })) as [TokenHolder, TokenHolder];

  test('an order that a paused holder cancels is paid with a fence in each row, and not with a claim', () => {
    const unsafe = open();
    expect(stateOf(unsafe.next)).toBe('open');
    const values = { $1: 'cancelled', $2: 33, $3: '42' };
    expect(unsafe.earlier.prepare(ROW_FENCE).run(values).changes).toBe(1);
    expect(unsafe.next.prepare(ROW_FENCE).run({ ...values, $1: 'paid', $2: 34 }).changes).toBe(1);
    expect(stateOf(unsafe.next), 'the lost update that the claim prevents').toBe('paid');

    const { earlier, next } = open();
    claimFence(earlier, paused);
    write(earlier, paused, 'reserved');
    claimFence(next, newer);
    expect(stateOf(next)).toBe('reserved');
    expect(() => write(earlier, paused, 'cancelled')).toThrow(lost('ERR_LOCK_LOST', 34));
    expect(() => claimFence(earlier, paused)).toThrow(lost('ERR_LOCK_LOST', 34));
    expect(stateOf(next)).toBe('reserved');
    write(next, newer, 'paid');
    expect(stateOf(next)).toBe('paid');
  });

  test('a claim is not possible during a transaction of the earlier holder, and then sees its writes', () => {
    const { earlier, next } = open();
    claimFence(earlier, paused);
    earlier.exec('begin immediate');
    checkFence(earlier, paused);
    expect(() => claimFence(next, newer)).toThrow('database is locked');
    earlier.exec("update orders set state = 'cancelled'; commit");
    claimFence(next, newer);
    expect(stateOf(next)).toBe('cancelled');
  });

  test('a claim that the database has lost is noticed, and can be made again', () => {
    const { earlier } = open();
    claimFence(earlier, paused);
    write(earlier, paused, 'reserved');
    earlier.exec('delete from kvorum_fence');
    expect(() => write(earlier, paused, 'paid')).toThrow(lost('ERR_LOCK_LOST', null));
    expect(stateOf(earlier)).toBe('reserved');
    claimFence(earlier, paused);
    write(earlier, paused, 'paid');
    expect(stateOf(earlier)).toBe('paid');
  });

  test('a claim inside a transaction and a check outside of one are refused', () => {
    const { earlier } = open();
    const misuse = expect.objectContaining({ code: 'ERR_INVALID_ARGUMENT' }) as Error;
    claimFence(earlier, paused);
    expect(() => checkFence(earlier, paused)).toThrow(misuse);
    earlier.exec('begin immediate');
    checkFence(earlier, paused);
    expect(() => claimFence(earlier, paused)).toThrow(misuse);
    earlier.exec('rollback');
  });

  test('a holder whose lease has ended is refused before another one claims the fence', () => {
    const { earlier } = open();
    let ended = false;
    const guard = (): void => {
      if (ended) throw new KvorumError('ERR_LOCK_LOST', 'the lease has ended');
    };
    claimFence(earlier, { ...paused, guard });
    write(earlier, { ...paused, guard }, 'reserved');
    ended = true;
    expect(() => write(earlier, { ...paused, guard }, 'paid')).toThrow('the lease has ended');
    expect(() => claimFence(earlier, { ...paused, guard })).toThrow('the lease has ended');
    expect(stateOf(earlier)).toBe('reserved');
  });
});
