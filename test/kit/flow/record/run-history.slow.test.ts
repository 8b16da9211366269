/** Tests the table kit_runs on SQLite. kit-postgres.process.test.ts has PostgreSQL. */
import { DatabaseSync } from 'node:sqlite';
import { afterEach, beforeEach, describe, expect, test } from 'vitest';

import { delPrefix } from '../../../../src/client/index.ts';
import { insertRuns, selectRun } from '../../../../src/kit/flow/record/runs-table.ts';
import { sqlite } from '../../../../src/kit/index.ts';
import type { Database, Flow, Service, ServiceOptions, Sql } from '../../../../src/kit/index.ts';
import { simCluster } from '../../../../src/testing/index.ts';
import type { SimCluster } from '../../../../src/testing/index.ts';
import { kitEnvironment, simService } from '../../sim.ts';
import { keysOf, outcomeOf, startFlow } from '../flow-app.ts';
import { crashAtPoints } from '../../../support/crash-points.ts';

test('a run has one row with its outcome, wherever the process crashes', async () => {
  await crashAtPoints(async (cluster) => {
    const db = cluster.database();
    let calls = 0;
    // A repetition of the last step gives the run another outcome.
    const app = await startFlow(cluster, (run) => run.step('count', () => ++calls), { db });
    const result = await cluster.run(outcomeOf(app, '1'));
    const rows = db.prepare('select id, state, result from kit_runs').all();
    expect(rows).toEqual([{ id: '1', state: 'finished', result: String(result) }]);
  });
});

describe('a service with a database', () => {
  let cluster: SimCluster;
  let connection: DatabaseSync;
  let real: Database;
  let errors: unknown[];
  let commits: number;
  /** Called before each transaction that stores rows. */
  let beforeInsert: () => Promise<unknown>;
  const outage = new Error('connection refused');

  beforeEach(async () => {
    cluster = await simCluster({ seed: 52, nodes: 1 });
    connection = new DatabaseSync(':memory:');
    real = sqlite(connection, { environment: kitEnvironment(cluster) });
    [errors, commits, beforeInsert] = [[], 0, () => Promise.resolve()];
  });

  afterEach(() => {
    cluster.close();
    connection.close();
  });

  async function isInsert(work: (sql: Sql) => Promise<unknown>): Promise<boolean> {
    const first = Promise.withResolvers<string>();
    void work({ query: (text) => new Promise(() => first.resolve(text)) });
    return (await first.promise).startsWith('insert into kit_runs');
  }

  async function start(options: ServiceOptions = {}): Promise<{ orders: Service; flow: Flow<unknown, unknown> }> {
    const db: Database = {
      dialect: 'sqlite',
      createTables: () => real.createTables(),
      claim: (shard) => real.claim(shard),
      query: (text, values) => real.query(text, values),
      isUnavailable: (error) => error === outage,
      transaction: async (work, settings) => {
        if (settings === undefined && (await isInsert(work))) {
          commits++;
          await beforeInsert();
        }
        return await real.transaction(work, settings);
      },
    };
    const orders = simService(cluster, 'orders', { db, onError: (error) => errors.push(error), ...options });
    const flow = orders.flow('checkout', async (run, input: unknown) => {
      await run.step('reserve', () => ({ shelf: 7 }), { undo: () => undefined });
      if (input === 'bad') throw new Error('declined');
      return input;
    });
    await cluster.run(orders.start({ version: 'v1' }));
    await cluster.advance('5s');
    return { orders, flow };
  }

  const ids = (): unknown[] =>
    connection
      .prepare('select id from kit_runs order by id')
      .all()
      .map(({ id }) => id);
  const deleteRecords = (): Promise<unknown> =>
    cluster.run(cluster.client().txn({ then: [delPrefix('kit/s/orders/d/')] }));

  test.each(['bad', 'x'.repeat(9000), null])(
    'gets the same run from the table as from the cluster (%#)',
    async (input) => {
      const { orders, flow } = await start();
      await cluster.run(Promise.allSettled([orders.execute(flow, 'a\0b', input)]));
      const stored = await cluster.run(orders.run(flow, 'a\0b'));
      expect(stored).toMatchObject({ version: 'v1', steps: [{ result: { shelf: 7 } }] });
      await deleteRecords();
      expect(await cluster.run(orders.run(flow, 'a\0b'))).toEqual(stored);
      expect(await cluster.run(orders.run(flow, 'a'))).toBeNull();
    },
  );

  test('keeps a row for each run of an id, finds the newest, and deletes them after keepRuns', async () => {
    const { orders, flow } = await start({ keepRuns: '5m' });
    await cluster.run(Promise.allSettled([orders.execute(flow, '1', 'bad')]));
    await cluster.advance('3m');
    await cluster.run(orders.restart(flow, '1', { input: 'second' }));
    await cluster.run(orders.execute(flow, '1', 'second'));
    await deleteRecords();
    expect([ids(), await cluster.run(orders.run(flow, '1'))]).toMatchObject([['1', '1'], { result: 'second' }]);
    await cluster.advance('3m');
    expect(connection.prepare('select result from kit_runs').all()).toEqual([{ result: '"second"' }]);
  });

  test('stores the rows of runs that end together in few commits', async () => {
    const { orders, flow } = await start();
    beforeInsert = () => new Promise((resolve) => void cluster.time.schedule(100, () => resolve(null)));
    await cluster.run(Promise.all(Array.from({ length: 100 }, (_, i) => orders.execute(flow, `${i}`, i))));
    expect(ids()).toHaveLength(100);
    expect(commits).toBeLessThanOrEqual(4);
  });

  const FAULTS = { refuses: () => Promise.reject(outage), hangs: () => new Promise<never>(() => undefined) };

  test.each(['refuses', 'hangs'] as const)('ends no run while the database %s', async (fault) => {
    const { orders, flow } = await start();
    beforeInsert = FAULTS[fault];
    const results = Promise.all(['1', '2'].map((id) => orders.execute(flow, id, id)));
    await cluster.advance('10s');
    expect([ids(), await cluster.run(orders.run(flow, '2'))]).toMatchObject([[], { state: 'running' }]);
    beforeInsert = () => Promise.resolve();
    expect([await cluster.run(results), ids(), errors]).toEqual([['1', '2'], ['1', '2'], []]);
  });

  test('does not use a connection for each run while the table is locked', async () => {
    const { orders, flow } = await start();
    beforeInsert = FAULTS.hangs;
    for (let id = 0; id < 20; id++) {
      await cluster.run(orders.startRun(flow, `${id}`, id));
      await cluster.advance('1s');
    }
    expect(commits).toBe(1);
  });

  test('finds a row that an earlier release has deferred, and moves it to the database', async () => {
    const record = { run: 'a', at: kitEnvironment(cluster).wallNow(), result: 7 };
    const row = { flow: 'checkout', id: '1', revision: 5, token: 1, record };
    await cluster.run(cluster.client().put('kit/s/orders/rows/checkout/1/0000000000000005', JSON.stringify(row)));
    beforeInsert = FAULTS.refuses;
    const { orders, flow } = await start();
    expect([ids(), await cluster.run(orders.run(flow, '1'))]).toMatchObject([[], { result: 7 }]);
    beforeInsert = () => Promise.resolve();
    await cluster.advance('10s');
    expect([ids(), await keysOf(cluster, 'rows/')]).toEqual([['1'], []]);
  });

  test('stores the other rows of a commit if the database refuses one', async () => {
    const { orders, flow } = await start();
    connection.exec(`create trigger picky before insert on kit_runs when new.id = '3'
      begin select raise(abort, 'not this one'); end`);
    beforeInsert = () => new Promise((resolve) => void cluster.time.schedule(100, () => resolve(null)));
    const results = Promise.all(['1', '2', '3', '4'].map((id) => orders.execute(flow, id, id)));
    await cluster.advance('10s');
    expect([ids(), errors]).toMatchObject([['1', '2', '4'], [{ message: 'not this one' }]]);
    connection.exec('drop trigger picky');
    expect(await cluster.run(results)).toEqual(['1', '2', '3', '4']);
  });

  test('runs wait without the table, say what to do, and continue after a migration', async () => {
    const { orders, flow } = await start();
    connection.exec('drop table kit_runs');
    const result = orders.execute(flow, '1', 1);
    await cluster.advance('5s');
    expect(errors[0]).toMatchObject({ code: 'ERR_CONFIG', message: expect.stringContaining('kvorum kit tables') });
    await cluster.run(real.createTables());
    expect([await cluster.run(result), ids()]).toEqual([1, ['1']]);
  });

  test('writes no row with keepRuns 0, and refuses a keepRuns that is no duration', async () => {
    const { orders, flow } = await start({ keepRuns: 0 });
    await cluster.run(orders.execute(flow, '1', 1));
    expect(ids()).toEqual([]);
    await expect(start({ keepRuns: 'a month' })).rejects.toThrow('keepRuns must be a duration');
  });

  test('ignores the late row of an earlier owner', async () => {
    await cluster.run(real.createTables());
    const name = { flow: 'checkout', id: '1' };
    for (const token of [8, 9, 7]) {
      const record = { run: 'a', at: 100 - token, result: token };
      await cluster.run(insertRuns(real, 'orders', [{ ...name, revision: 5, token, record }]));
    }
    expect(await cluster.run(selectRun(real, 'orders', name))).toMatchObject({ result: 9 });
  });
});
