/** Transactions of a service, with its instances on a simulated cluster. Runs on each database. */
import { afterEach, expect, test } from 'vitest';
import { z } from 'zod';

import { topic } from '../../../src/kit/index.ts';
import type { Cache, Database, Service, Transaction } from '../../../src/kit/index.ts';
import { ServiceKeys, shardOf } from '../../../src/kit/keys.ts';
import { simCluster } from '../../../src/testing/index.ts';
import type { SimCluster } from '../../../src/testing/index.ts';
import { simService } from '../sim.ts';
import { publishedData } from '../topic/published.ts';

const counts = topic('counts', { changed: z.object({ item: z.string(), count: z.int() }) }, { key: 'item' });

/** A number publishes that count. `fail` stands for a statement that fails. */
type Steps = readonly (number | string)[];

const SAVEPOINTS: readonly (readonly [name: string, steps: Steps, remaining: readonly number[]])[] = [
  ['a savepoint', [1, 'savepoint a', 2, 'rollback to savepoint a', 3], [1, 3]],
  ['a failed statement', ['savepoint a', 1, 'fail', 2, 'rollback to a', 3], [3]],
  ['a release', ['savepoint a', 1, 'release a', 2], [1, 2]],
  ['an inner savepoint', ['savepoint a', 1, 'savepoint b', 2, 'rollback to b', 3], [1, 3]],
  ['an outer savepoint', [1, 'savepoint a', 2, 'savepoint b', 3, 'release b', 4, 'rollback to a', 5], [1, 5]],
  ['a savepoint, twice', ['savepoint a', 1, 'rollback to a', 2, 'rollback to a', 3], [3]],
  ['the newer of one name', ['savepoint a', 1, 'savepoint a', 2, 'rollback to a', 3], [1, 3]],
  ['the older of one name', ['savepoint a', 1, 'savepoint a', 2, 'release a', 'rollback to a', 3], [3]],
  ['another spelling', [1, '/* x */ SAVEPOINT Gift', 2, 'Rollback Transaction To "gift"', 3], [1, 3]],
  ['one of several statements', [1, 'savepoint a; fail', 2, 'rollback to a; savepoint b', 3, 'rollback to b'], [1]],
  ['comments', [1, 'savepoint a', 2, 'fail', 'rollback /* x */ transaction -- y\n to a', 3], [1, 3]],
  ['a string', ['savepoint a', 1, "select 'rollback to a'", 2], [1, 2]],
];

async function perform(tx: Transaction, item: string, steps: Steps, isAwaited: boolean): Promise<void> {
  for (const step of steps) {
    if (typeof step === 'number') {
      tx.publish(counts.changed, { item, count: step });
      continue;
    }
    const statement = tx.query(step.replace('fail', "insert into item values ('a', 0)"));
    const checked = step.includes('fail') ? statement.catch(() => undefined) : statement;
    if (isAwaited) await checked;
  }
}

export interface SuiteDatabase {
  /** Opens the database as another process would. */
  open(cluster: SimCluster): Promise<Database>;
  /** Advances time until the promise settles. */
  settle<T>(cluster: SimCluster, promise: Promise<T>): Promise<T>;
}

export function transactionSuite({ open, settle }: SuiteDatabase): void {
  let cluster: SimCluster;
  let services: Service[];
  let database: Database;
  const errors: unknown[] = [];

  const run = <T>(promise: Promise<T>): Promise<T> => settle(cluster, promise);

  async function start(seed: number): Promise<readonly [Service, Service]> {
    cluster = await simCluster({ seed });
    const onError = (error: unknown): unknown => errors.push(error);
    const instance = async (): Promise<Service> => simService(cluster, 'stock', { db: await open(cluster), onError });
    const pair = [await instance(), await instance()] as const;
    services = [...pair];
    database = await open(cluster);
    await run(Promise.all(pair.map((service) => service.start())));
    await run(database.query('drop table if exists item'));
    await run(database.query('create table item (id text primary key, count int not null)'));
    await run(database.query("insert into item values ('a', 0), ('b', 0)"));
    return pair;
  }

  afterEach(async () => {
    await run(Promise.all(services.map((service) => service.close())));
    cluster.close();
    expect(errors.splice(0)).toEqual([]);
  });

  test('during an outage of the cluster, a transaction waits in the outbox, and the metric shows that', async () => {
    const [, stock] = await start(29);
    const lag = async (): Promise<number> => {
      const { values } = await run(stock.registry.getSingleMetric('kvorum_kit_outbox_lag_seconds')!.get());
      return values[0]!.value;
    };
    for (const node of cluster.nodes) node.pause();
    await cluster.advance(10_000);
    await run(stock.tx((tx) => tx.publish(counts.changed, { item: 'a', count: 1 })));
    await cluster.advance(60_000);
    expect(await lag()).toBeGreaterThanOrEqual(60);
    for (const node of cluster.nodes) node.resume();
    await cluster.advance(20_000);
    while ((await lag()) > 0) await run(cluster.advance(100));
    errors.length = 0; // reports of the outage
  });

  test('starts above the limit wait in the database, with the messages to their runs', async () => {
    cluster = await simCluster({ seed: 9, nodes: 1 });
    database = await open(cluster);
    const reports: unknown[] = [];
    const stock = simService(cluster, 'stock', { db: database, maxRuns: 1, onError: (error) => reports.push(error) });
    services = [stock];
    const order = stock.flow('order', async (flow) => (await flow.waitFor('end'))?.data);
    await run(stock.start());
    await run(stock.tx((tx) => ['a', 'b'].forEach((id) => tx.start(order, id, null))));
    // A database in another process needs real time between the steps.
    while (reports.length === 0) await run(cluster.advance(10));
    expect(reports).toEqual([expect.objectContaining({ code: 'ERR_OVERLOADED' })]);
    for (const id of ['b', 'a']) await run(stock.tx((tx) => tx.send(order, id, 'end', id)));
    const result = new ServiceKeys('stock').finished('order', 'b');
    while ((await run(cluster.client().get(result))) === null) await run(cluster.advance(10));
    for (const id of ['a', 'b']) expect(await run(stock.execute(order, id, null))).toBe(id);
  });

  /** Counts an item up, publishes the new count and returns it. */
  function count(service: Service, item: string, once?: string): Promise<{ count: number }> {
    return service.tx(
      async (tx) => {
        const { rows } = await tx.query<{ count: number }>(
          'update item set count = count + 1 where id = $1 returning count',
          [item],
        );
        tx.publish(counts.changed, { item, count: rows[0]!.count });
        return { count: rows[0]!.count };
      },
      { once },
    );
  }

  /** Waits until the cluster has as many events, and returns them by item. */
  async function published(number: number): Promise<Record<string, number[]>> {
    const client = cluster.client();
    for (;;) {
      const events = await run(publishedData<{ item: string; count: number }>(client, 'counts'));
      if (events.length >= number) {
        const byItem: Record<string, number[]> = {};
        for (const { item, count: value } of events) (byItem[item] ??= []).push(value);
        return byItem;
      }
      await run(cluster.advance(10));
    }
  }

  test('events vanish with the return to a savepoint before them', async () => {
    const [stock] = await start(31);
    const expected: Record<string, readonly number[]> = {};
    for (const [name, steps, remaining] of SAVEPOINTS) {
      for (const isAwaited of [true, false]) {
        const item = isAwaited ? name : `${name}, without await`;
        expected[item] = remaining;
        await run(stock.tx((tx) => perform(tx, item, steps, isAwaited)));
      }
    }
    expect(await published(Object.values(expected).flat().length)).toEqual(expected);
  });

  test('a savepoint keeps the id of the last inserted row', async () => {
    const [stock] = await start(34);
    const lastId = database.dialect === 'sqlite' ? 'last_insert_rowid()' : 'lastval()';
    const transaction = stock.tx(async (tx) => {
      const insert = "insert into kit_outbox (service, shard, body, at) values ('other', 0, '', 0) returning id";
      await tx.query(insert);
      const inserted = await tx.query(insert);
      await tx.query('savepoint a');
      return [inserted.rows, (await tx.query(`select ${lastId} as id`)).rows];
    });
    const [inserted, last] = await run(transaction);
    expect(last).toEqual(inserted);
  });

  test('starts and messages vanish with the return to a savepoint', async () => {
    const [stock] = await start(32);
    const flow = { name: 'order' };
    const transaction = stock.tx(async (tx) => {
      await tx.query('savepoint a');
      tx.start(flow, 'undone', null);
      tx.send(flow, 'undone', 'paid');
      await tx.query('rollback to a');
    });
    await run(transaction);
    expect((await run(database.query('select body from kit_outbox'))).rows).toEqual([]);
  });

  test('a transaction that fails is undone completely, whatever its savepoints are called', async () => {
    const [stock] = await start(33);
    const transaction = stock.tx(async (tx) => {
      await tx.query('delete from item');
      await tx.query('savepoint kit');
      throw new Error('undone');
    });
    await expect(run(transaction)).rejects.toThrow('undone');
    expect((await run(database.query('select id from item'))).rowCount).toBe(2);
  });

  test('rows and positions that the database has lost are repaired, or reported', async () => {
    cluster = await simCluster({ seed: 34, nodes: 1 });
    database = await open(cluster);
    const reports: unknown[] = [];
    const stock = simService(cluster, 'stock', { db: database, onError: (error) => reports.push(error) });
    services = [stock];
    const handled: string[] = [];
    stock.on(counts.changed, ({ key }) => {
      handled.push(key);
      if (handled.length === 1) throw new Error('parked');
    });
    const until = async (condition: () => boolean): Promise<void> => {
      while (!condition()) await run(cluster.advance(100));
    };
    await run(stock.start());
    for (const item of ['kept', 'lost']) await run(stock.publish(counts.changed, { item, count: 1 }));
    await until(() => handled.length === 3);
    const failover = database.transaction(async (sql) => {
      await sql.query("delete from kit_outbox where body like '%lost%'");
      await sql.query('update kit_outbox set position = 0');
      await sql.query('update kit_position set position = 0 where shard = $1', [shardOf('lost')]);
    });
    await run(failover);
    await until(() => handled.length === 4 && reports.length === 2);
    await run(stock.publish(counts.changed, { item: 'later', count: 1 }));
    expect(await published(3)).toEqual({ kept: [1], lost: [1], later: [1] });
    expect(handled[3]).toBe('lost');
    expect(reports[1]).toMatchObject({ code: 'ERR_COMMIT_LOST', details: { name: 'changed', key: 'lost' } });
  });

  test('events of one item are published in the order of the commits on all instances', async () => {
    const pair = await start(1);
    const calls = Array.from({ length: 60 }, (_, i) => count(pair[i % 2]!, i % 3 === 0 ? 'a' : 'b'));
    await run(Promise.all(calls));
    const upTo = (last: number): number[] => Array.from({ length: last }, (_, i) => i + 1);
    expect(await published(60)).toEqual({ a: upTo(20), b: upTo(40) });
  });

  test('events that are published at the same time, without a transaction, keep their order', async () => {
    const [first, second] = await start(6);
    const numbers = Array.from({ length: 200 }, (_, i) => i + 1);
    // 100 events share a transaction. Transactions at the same time have no order on PostgreSQL.
    for (const part of [numbers.slice(0, 100), numbers.slice(100)]) {
      const calls = part.flatMap((n) => [
        first.publish(counts.changed, { item: 'a', count: n }),
        second.publish(counts.changed, { item: 'b', count: n }),
      ]);
      await run(Promise.all(calls));
    }
    expect(await published(400)).toEqual({ a: numbers, b: numbers });
  });

  test('a request that is sent three times at once takes effect once, and gets one answer', async () => {
    const [first, second] = await start(2);
    const calls = [first, second, first].map((service) => count(service, 'a', 'request-1'));
    expect(await run(Promise.all(calls))).toEqual([{ count: 1 }, { count: 1 }, { count: 1 }]);
    expect(await run(count(second, 'a', 'request-2'))).toEqual({ count: 2 });
    expect(await run(count(second, 'a', 'x'.repeat(5000)))).toEqual({ count: 3 });
    expect(await run(count(first, 'a', 'x'.repeat(5000)))).toEqual({ count: 3 });
    expect(await published(3)).toEqual({ a: [1, 2, 3] });
  });

  test('a transaction that fails leaves no change, no event and no stored result', async () => {
    const [service] = await start(3);
    const stop = service.tx(
      async (tx) => {
        await tx.query("update item set count = 7 where id = 'a'");
        tx.publish(counts.changed, { item: 'a', count: 7 });
        throw new Error('stop');
      },
      { once: 'key' },
    );
    await expect(run(stop)).rejects.toThrow('stop');
    const invalid = service.tx((tx) => tx.publish(counts.changed, { item: 'a', count: 0.5 }));
    await expect(run(invalid)).rejects.toMatchObject({ code: 'ERR_INVALID_ARGUMENT' });
    const lossy = service.tx(() => new Map([['a', 1]]), { once: 'key' });
    await expect(run(lossy)).rejects.toMatchObject({ code: 'ERR_INVALID_ARGUMENT' });
    expect(await run(count(service, 'a', 'key'))).toEqual({ count: 1 });
    expect(await published(1)).toEqual({ a: [1] });
  });

  test('a committed transaction invalidates keys of a cache on all instances', async () => {
    const pair = await start(5);
    let price = 1;
    const [first, second] = pair.map((service) => service.cache('prices', () => price)) as [
      Cache<number>,
      Cache<number>,
    ];
    await run(cluster.advance(3000));
    const read = (): Promise<number[]> =>
      run(Promise.all([first, second].flatMap((one) => [one.get('a'), one.get('b')])));
    expect(await read()).toEqual([1, 1, 1, 1]);
    price = 2;
    const stop = pair[0].tx((tx) => {
      tx.invalidate(first);
      throw new Error('stop');
    });
    await expect(run(stop)).rejects.toThrow('stop');
    expect(await read()).toEqual([1, 1, 1, 1]);
    await run(pair[0].tx((tx) => tx.invalidate(first, 'a')));
    expect(await run(first.get('a'))).toBe(2);
    while ((await run(second.get('a'))) === 1) await run(cluster.advance(10));
    expect(await read()).toEqual([2, 1, 2, 1]);
    await run(
      pair[1].tx((tx) => {
        tx.invalidate(second, 'a');
        tx.invalidate(second);
      }),
    );
    while ((await run(first.get('b'))) === 1) await run(cluster.advance(10));
    expect(await read()).toEqual([2, 2, 2, 2]);
    const foreign = simService(cluster, 'other').cache('prices', () => 1);
    await expect(run(pair[0].tx((tx) => tx.invalidate(foreign, 'a')))).rejects.toMatchObject({
      code: 'ERR_INVALID_ARGUMENT',
      details: { option: 'cache' },
    });
  });

  test('an idempotency key that is empty or a list is refused', async () => {
    const [service] = await start(4);
    for (const once of ['', ['a', 'b']]) {
      const call = run(service.tx(() => 1, { once }));
      await expect(call).rejects.toMatchObject({ code: 'ERR_INVALID_ARGUMENT', details: { option: 'once' } });
    }
  });
}
