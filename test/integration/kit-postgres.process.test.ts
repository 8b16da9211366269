/** Transactions of `kvorum/kit` on a real PostgreSQL, also while the server is killed. */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import pg from 'pg';
import { afterAll, afterEach, beforeAll, describe, expect, onTestFinished, test } from 'vitest';

import { REAL_ENVIRONMENT } from '../../src/base/environment.ts';
import type { Client } from '../../src/client/index.ts';
import { startNode } from '../../src/index.ts';
import { SpareConnection } from '../../src/kit/database/spare-connection.ts';
import { kitTables } from '../../src/kit/database/tables.ts';
import { DatabaseLosses } from '../../src/kit/flow/copies/database-losses.ts';
import { describeFinishedRun } from '../../src/kit/flow/record/describe-run.ts';
import {
  deleteRuns,
  insertRuns,
  refusalOf,
  selectOldRows,
  selectRows,
  selectRun,
} from '../../src/kit/flow/record/runs-table.ts';
import type { RunRow } from '../../src/kit/flow/record/runs-table.ts';
import { KitMetrics } from '../../src/kit/health/metrics.ts';
import { kitTableStatements, postgres, service } from '../../src/kit/index.ts';
import type { Database, Sql } from '../../src/kit/index.ts';
import { ServiceKeys } from '../../src/kit/keys.ts';
import { noteDeletion, Outbox, unpublishedMessages } from '../../src/kit/tx/outbox.ts';
import { Transactions } from '../../src/kit/tx/transactions.ts';
import type { KitContext } from '../../src/kit/types.ts';
import { simCluster } from '../../src/testing/index.ts';
import { runWithPools, tenantSuite } from '../kit/database/tenants.ts';
import { kitEnvironment, runWithSockets, simService } from '../kit/sim.ts';
import { Publisher } from '../kit/topic/publisher.ts';
import { keysOfOneShard, orderEvents } from '../kit/topic/sqlite-subscriber.ts';
import { transactionSuite } from '../kit/tx/transaction-suite.ts';
import { needs } from '../support/needs.ts';
import { PostgresServer } from '../support/processes/postgres.ts';
import { until } from '../../src/lab/until.ts';

describe('PostgreSQL', needs('postgres'), () => {
  let server: PostgresServer;
  const pools: pg.Pool[] = [];

  beforeAll(async () => {
    server = await PostgresServer.start();
    // These tests name the tables without a schema. The file tenants.ts tests the schema `kvorum`.
    await open().query(kitTableStatements('postgres', { schema: 'public' }).join(';'));
  });

  afterEach(async () => {
    await Promise.all(pools.splice(0).map(async (pool) => await pool.end()));
  });

  afterAll(async () => await server.stop());

  function open(options: pg.PoolConfig = {}): Database {
    const pool = new pg.Pool({ connectionString: server.url, ...options });
    pools.push(pool);
    return postgres(pool);
  }

  function transactions(database: Database): Transactions {
    const environment = { ...REAL_ENVIRONMENT, wallNow: () => Date.now() };
    const context = {
      service: 'bank',
      environment,
      database,
      keys: new ServiceKeys('bank'),
      metrics: new KitMetrics(),
    };
    const report = (error: unknown): never => {
      throw error;
    };
    return new Transactions({ ...context, instance: null, client: null as unknown as Client, report }, () => undefined);
  }

  test.each([1, 3])('strict runs go on while their steps hold all %i connections of the pool', async (max) => {
    const dataDir = mkdtempSync(join(tmpdir(), 'kvorum-'));
    onTestFinished(() => rmSync(dataDir, { recursive: true, force: true }));
    await using node = await startNode({ dataDir, listen: '127.0.0.1:0' });
    const name = `strict${max}`;
    await open().query(`create database ${name}`);
    const pool = new pg.Pool({ connectionString: new URL(name, server.url).href, max });
    pools.push(pool);
    await using shop = service(name, { cluster: node.client(), db: postgres(pool) });
    const allHeld = Promise.withResolvers<void>();
    let [held, payments] = [0, 0];
    const pay = shop.flow('pay', (run) => run.step('pay', () => ++payments));
    const order = shop.flow('order', (run) =>
      run.step('hold', async () => {
        const connection = await pool.connect();
        try {
          if (++held === max) allHeld.resolve();
          await allHeld.promise;
          await run.step('inner', () => null);
          return await shop.execute(pay, run.id);
        } finally {
          connection.release();
        }
      }),
    );
    await shop.start();
    const executeAll = (): Promise<number[]> =>
      Promise.all(['a', 'b', 'c', "d\0'"].map((id) => shop.execute(order, id)));
    const results = await executeAll();
    await node.client().deleteRange({ prefix: new ServiceKeys(name).allResults });
    expect(await executeAll()).toEqual(results);
    expect(payments).toBe(4);
  });

  test('the spare connection rests after the server has refused it, but not after a failed statement', async () => {
    const admin = open();
    await admin.query('create role limited login connection limit 1');
    const url = Object.assign(new URL(server.url), { username: 'limited' });
    const pool = new pg.Pool({ connectionString: url.href, max: 1 });
    pools.push(pool);
    let [now, connects] = [0, 0];
    pool.on('connect', () => connects++);
    const spare = new SpareConnection(pool, { ...REAL_ENVIRONMENT, now: () => now });
    const usesSpare = (): Promise<boolean> => spare.use((chosen) => Promise.resolve(chosen !== pool));
    const query = (text: string): Promise<unknown> => spare.use((chosen) => chosen.query(text));
    expect(await usesSpare()).toBe(false);
    const held = await pool.connect();
    try {
      await expect(query('select 1')).rejects.toMatchObject({ code: '53300' });
      expect(await usesSpare()).toBe(false);
      await admin.query('alter role limited connection limit -1');
      now += 5000;
      await Promise.all([query('select 1'), query('select 2')]);
      expect(connects).toBe(2);
      await expect(query('select 1 / 0')).rejects.toMatchObject({ code: '22012' });
      expect(await usesSpare()).toBe(true);
    } finally {
      held.release();
    }
    expect(await usesSpare()).toBe(false);
  });

  describe('with a cluster', () => {
    transactionSuite({
      open: async () => {
        const database = open();
        await database.createTables();
        await database.query('truncate kit_outbox, kit_done, kvorum_fence');
        return database;
      },
      settle: (cluster, promise) => runWithPools(cluster, promise, pools),
    });
  });

  describe('with tenants', () => {
    tenantSuite(() => server.url);
  });

  test('instances that start at once create the tables together', async () => {
    const admin = open();
    await admin.query('drop table if exists kit_outbox; drop table if exists kit_done');
    await Promise.all(Array.from({ length: 8 }, () => open({ max: 1 }).createTables()));
    expect((await admin.query('select * from kit_outbox')).rowCount).toBe(0);
  });

  test('a wrong number of parameters and an exceeded temp_file_limit are no outage', async () => {
    const database = open({ options: '-c temp_file_limit=0 -c work_mem=64kB' });
    const statements = [
      ['select $1::int, $2::int', [1]],
      ['select * from generate_series(1, 100000)', []],
    ] as const;
    const errors: unknown[] = [];
    for (const [text, values] of statements) {
      await database.transaction((sql) => sql.query(text, values)).catch((error: unknown) => errors.push(error));
    }
    expect(errors).toMatchObject([{ code: '08P01' }, { code: '53400' }]);
    expect(errors.filter((error) => database.isUnavailable(error))).toEqual([]);
  });

  test('a connection that has refused a write leaves the pool, even if the function wraps the error', async () => {
    const database = open({ max: 1 });
    const write = (sql: Sql): Promise<unknown> =>
      sql.query('delete from kit_done where false').catch(() => Promise.reject(new Error('wrapped')));
    await database.query('set default_transaction_read_only = on');
    await expect(database.transaction(write)).rejects.toThrow('wrapped');
    expect(await database.transaction(write)).toMatchObject({ rowCount: 0 });
  });

  test('the outbox knows its deleted rows', async () => {
    const database = open();
    await database.createTables();
    await database.query(`insert into kit_outbox (service, position, topic, shard, body, at)
      select 'shop', n, 'orders', 0, '{}', 0 from generate_series(1, 5) as n`);
    const outbox = new Outbox(database, 'shop');
    expect(await outbox.deletedPosition()).toBe(0);
    for (const before of [3, 4, 2]) await noteDeletion(database, 'shop', before);
    expect(await outbox.deletedPosition()).toBe(3);
  });

  test('the outbox knows the messages that the cluster lacks', async () => {
    const database = open();
    await database.createTables();
    await database.query(`insert into kit_outbox (service, position, topic, shard, body, at)
      select 'mail', n, null, n + 1, '{"type":"message","id":"1"}', 0 from generate_series(-1, 2) as n`);
    const shards = await unpublishedMessages(database, 'mail', 1);
    expect(new Set(shards.keys())).toEqual(new Set([1, 3]));
    expect(await unpublishedMessages(database, 'mail', 2 ** 52)).toEqual(new Map([[1, shards.get(1)]]));
  });

  test('transactions that conflict are repeated', async () => {
    const database = open({ options: '-c default_transaction_isolation=serializable' });
    await database.query('create table counter (id int, value int); insert into counter values (1, 0), (2, 0)');
    const add = (first: number, second: number): Promise<void> =>
      database.transaction(async (sql) => {
        for (const id of [first, second]) {
          const { rows } = await sql.query<{ value: number }>('select value from counter where id = $1', [id]);
          await sql.query('update counter set value = $1 where id = $2', [rows[0]!.value + 1, id]);
        }
      });
    await Promise.all(Array.from({ length: 8 }, (_, i) => (i % 2 === 0 ? add(1, 2) : add(2, 1))));
    expect((await database.query('select value from counter order by id')).rows).toEqual([{ value: 8 }, { value: 8 }]);
  });

  test('a transaction fails if its function has caught the error of a statement', async () => {
    const database = open();
    const call = database.transaction(async (sql) => {
      await sql.query('create table never (id int)');
      await sql.query('select missing').catch(() => undefined);
    });
    await expect(call).rejects.toMatchObject({ code: '42703' });
    await expect(database.query('select * from never')).rejects.toMatchObject({ code: '42P01' });
  });

  test('a transaction includes all statements of functions that were not awaited, or fails', async () => {
    const database = open();
    await database.query('create table visit (id int primary key, count int)');
    const add = async (sql: Sql, id: number): Promise<void> => {
      await sql.query('insert into visit values ($1, 0)', [id]);
      for (let i = 0; i < 3; i++) await sql.query('update visit set count = count + 1 where id = $1', [id]);
    };
    await database.transaction(async (sql) => {
      for (const id of [1, 2]) void add(sql, id);
    });
    const { rows } = await database.query('select id, count from visit order by id');
    expect(rows).toEqual([1, 2].map((id) => ({ id, count: 3 })));
    const failing = database.transaction(async (sql) => {
      await add(sql, 3);
      add(sql, 3).catch(() => undefined);
    });
    await expect(failing).rejects.toMatchObject({ code: '23505' });
    expect((await database.query('select id from visit')).rowCount).toBe(2);
  });

  test('an event that PostgreSQL refuses is parked, and the others of its shard continue', async () => {
    const database = open();
    await database.query('create table invoice (id text primary key); insert into invoice values (7)');
    const cluster = await simCluster({ seed: 41, nodes: 1 });
    const errors: string[] = [];
    const billing = simService(cluster, 'billing', {
      db: database,
      // Virtual time passes quickly while PostgreSQL works. No parked event is tried again.
      environment: { ...kitEnvironment(cluster), wallNow: () => 1_700_000_000_000 },
      onError: (error) => errors.push((error as Error).message),
    });
    const [refused, broken, good] = keysOfOneShard(3) as [string, string, string];
    const handled = Promise.withResolvers<void>();
    billing.on(orderEvents.paid, async ({ key }, tx) => {
      // The transaction has failed, although the handler ignores the error.
      if (key === refused) await tx.query('insert into invoice values (7)').catch(() => undefined);
      if (key === broken) throw new Error('PostgreSQL stores no \0');
      if (key === good) handled.resolve();
    });
    await runWithSockets(cluster, billing.start());
    const publisher = new Publisher(cluster.client());
    const events = [refused, broken, good].map((order) => ({ order }));
    await runWithSockets(cluster, publisher.publish(orderEvents.paid, ...events));
    await runWithSockets(cluster, handled.promise);
    await runWithSockets(cluster, billing.close());
    const { rows } = await database.query('select key, error from kit_parked order by position');
    expect(rows).toMatchObject([{ key: refused }, { key: broken, error: 'PostgreSQL stores no \uFFFD' }]);
    expect(errors).toEqual([
      'duplicate key value violates unique constraint "invoice_pkey"',
      'PostgreSQL stores no \0',
    ]);
    cluster.close();
  });

  test('a dump that is restored into the same server is noticed, although it has the last pulse', async () => {
    const database = open();
    await database.createTables();
    const cluster = await simCluster({ seed: 42, nodes: 1 });
    onTestFinished(() => cluster.close());
    const errors: unknown[] = [];
    const keys = new ServiceKeys('dumped');
    const context = { service: 'dumped', keys, client: cluster.client(), environment: kitEnvironment(cluster) };
    /** Resolves with true if the check of a new instance leads to a comparison. */
    const findsLoss = async (): Promise<boolean> => {
      const end = new AbortController();
      // The pause after the check ends the watch.
      const after = (ms: number, task: () => void): (() => void) => {
        if (ms === 5000) queueMicrotask(() => end.abort());
        return ms === 30_000 ? () => undefined : context.environment.after(ms, task);
      };
      const own = { ...context, environment: { ...context.environment, after } } as KitContext;
      const options = { stop: AbortSignal.abort(), hasBacklog: () => false, report: errors.push.bind(errors) };
      let isFound = false;
      const copyAgain = async (): Promise<void> => void (isFound = true);
      await runWithSockets(cluster, new DatabaseLosses(own, database, options).watch(copyAgain, end.signal));
      return isFound;
    };
    const before = [await findsLoss(), await findsLoss()];
    await database.query(`create table dump as select * from kit_done;
      truncate kit_done; insert into kit_done select * from dump`);
    expect([before, await findsLoss(), await findsLoss(), errors]).toEqual([[false, false], true, false, []]);
  });

  test('kit_runs takes many rows at once, keeps that of the newest owner, and is cleaned', async () => {
    const database = open();
    await database.createTables();
    const row = (id: string, token: number): RunRow => ({
      flow: 'checkout',
      id,
      revision: 2 ** 50,
      token,
      record: { run: 'a', at: 1_700_000_000_000 + token, input: '\0\uD800', result: token, steps: [['a', 0, 1]] },
    });
    await insertRuns(database, 'shop', [row('1', 7), row('1', 8), row('a\0b', 5)]);
    await insertRuns(database, 'shop', [row('1', 7)], 5000);
    const other = open();
    await database.transaction(async (sql) => {
      await sql.query('lock table kit_runs');
      await expect(insertRuns(other, 'shop', [row('2', 1)], 10)).rejects.toMatchObject({ code: '55P03' });
    });
    for (const newest of [row('1', 8), row('a\0b', 5)]) {
      expect(await selectRun(database, 'shop', newest)).toEqual(describeFinishedRun(newest, newest.record));
      expect(await selectRows(database, 'shop', newest, 10)).toMatchObject([{ revision: 2 ** 50 }]);
    }
    const old = await selectOldRows(database, 'shop', 1_700_000_000_006, 10);
    await deleteRuns(database, 'shop', old, old);
    const tombstone = { revision: 2 ** 50, description: { state: 'finished', input: null, result: null, steps: [] } };
    expect(await selectRows(database, 'shop', row('a\0b', 5), 10)).toMatchObject([tombstone]);
    expect(await selectRun(database, 'shop', row('a\0b', 5))).toBeNull();
    expect((await database.query(`select id from kit_runs where service = 'shop'`)).rows).toEqual([{ id: '1' }]);
  });

  test('a role that may not create tables starts without kit_runs, and not without the others', async () => {
    const admin = open();
    await admin.query('create role clerk login; create schema old; grant usage on schema old to clerk');
    const url = Object.assign(new URL(server.url), { username: 'clerk' });
    const options = '-c search_path=old';
    const clerk = open({ connectionString: url.href, options });
    await expect(clerk.createTables()).rejects.toMatchObject({ code: 'ERR_CONFIG' });
    const migration = open({ options });
    const statements = kitTables('postgres').flatMap((table) => table.statements);
    for (const statement of statements) if (!statement.includes('kit_runs')) await migration.query(statement);
    await clerk.createTables();
    const select = (): Promise<unknown> => selectRun(clerk, 'shop', { flow: 'checkout', id: '1' }).catch(refusalOf);
    expect(await select()).toBe('table');
    for (const statement of statements) await migration.query(statement);
    expect(await select()).toBe('table');
    await migration.query('grant select on kit_runs to clerk');
    expect(await select()).toBeNull();
  });

  test('payments take effect once while the server is killed during commits', async () => {
    const database = open();
    await database.createTables();
    await database.query('create table payment (request text, amount int)');
    const bank = transactions(database);
    const KILLS = 5;
    let kills = 0;
    let unavailable = 0;
    /** Each attempt has its own amount, so that a second effect is visible. */
    let attempts = 0;
    const answers = new Map<string, number>();

    /** Sends each request until it is answered, and once more. */
    async function client(name: string): Promise<void> {
      for (let i = 0; kills < KILLS || i < 10; i++) {
        const request = `${name}/${i}`;
        for (let answered = 0; answered < 2;) {
          try {
            const amount = await bank.tx(
              async (tx) => {
                const next = attempts++;
                await tx.query('insert into payment values ($1, $2)', [request, next]);
                return next;
              },
              { once: request },
            );
            expect(answers.get(request) ?? amount).toBe(amount);
            answers.set(request, amount);
            answered++;
          } catch (error) {
            if (!database.isUnavailable(error)) throw error;
            unavailable++;
            await sleep(20);
          }
        }
      }
    }

    const clients = Promise.all(Array.from({ length: 8 }, (_, i) => client(`c${i}`)));
    while (kills < KILLS) {
      const before = answers.size;
      while (answers.size < before + 50) await Promise.race([sleep(5), clients]);
      server.kill();
      kills++;
    }
    await clients;
    expect(unavailable).toBeGreaterThan(0);
    // The last answers may have come from a server that was dying.
    const { rows } = await until(
      () => database.query<{ request: string; amount: number }>('select request, amount from payment'),
      { what: 'the payments' },
    );
    expect(rows.length).toBe(answers.size);
    expect(new Map(rows.map(({ request, amount }) => [request, amount]))).toEqual(answers);
  });
});
