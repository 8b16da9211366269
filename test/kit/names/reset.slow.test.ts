import { DatabaseSync } from 'node:sqlite';
import { afterEach, beforeEach, expect, test } from 'vitest';
import { z } from 'zod';

import { databaseStatements } from '../../../cmd/output/reset-output.ts';
import type { Client } from '../../../src/client/index.ts';
import { sqlite, topic } from '../../../src/kit/index.ts';
import type { ServiceOptions } from '../../../src/kit/index.ts';
import { listServiceNames } from '../../../src/kit/names/known-names.ts';
import { performReset, planReset } from '../../../src/kit/names/reset.ts';
import { simCluster } from '../../../src/testing/index.ts';
import type { SimCluster } from '../../../src/testing/index.ts';
import { kitEnvironment, simService } from '../sim.ts';

const sales = topic('sales', { paid: z.object({ order: z.string() }) }, { key: 'order' });

let cluster: SimCluster;
let client: Client;

beforeEach(async () => {
  cluster = await simCluster({ seed: 3 });
  client = cluster.client();
});
afterEach(() => cluster.close());

const reset = async (name: string, only?: 'service' | 'topic'): Promise<number> =>
  await cluster.run(performReset(client, await cluster.run(planReset(client, name, only))));
const keysWith = async (part: string): Promise<string[]> =>
  (await cluster.run(client.keys({ prefix: 'kit/', limit: 1000 }))).entries
    .map(({ key }) => key)
    .filter((key) => key.includes(part));

async function startOrders(name = 'orders', options: ServiceOptions = {}) {
  const service = simService(cluster, name, options);
  const keys: string[] = [];
  const checkout = service.flow('checkout', async (run) => {
    await run.step('charge', ({ key }) => void keys.push(key));
  });
  const vat = service.setting('vat', z.number(), 19);
  await cluster.run(service.start());
  return { service, checkout, keys, vat };
}

/** Leaves the topic `sales` of `orders`, with a parked event of its subscriber `billing`. */
async function parkAnEvent(): Promise<void> {
  const billing = simService(cluster, 'billing', { onError: () => undefined });
  billing.on(sales.paid, () => Promise.reject(new Error('closed')));
  await cluster.run(billing.start());
  const { service } = await startOrders('orders', { publishes: [sales] });
  await cluster.run(service.publish(sales.paid, { order: '1' }));
  await cluster.advance(5000);
  await cluster.run(Promise.all([billing.close(), service.close()]));
  expect(await keysWith('billing/p/')).toHaveLength(1);
}

test('a reset deletes a service, and nothing of a service whose name begins the same', async () => {
  for (const name of ['orders', 'orders-archive', 'orders/eu']) {
    const { service, checkout, vat } = await startOrders(name);
    await cluster.run(Promise.all([service.execute(checkout, '1'), vat.set(7)]));
    await cluster.run(service.close());
  }
  const others = (await keysWith('')).filter((key) => !key.startsWith('kit/s/orders/'));
  await reset('orders');
  expect(await keysWith('')).toEqual(others);
  expect(await cluster.run(listServiceNames(client))).toEqual(['orders-archive', 'orders/eu']);
  const { service, checkout, keys, vat } = await startOrders();
  await cluster.run(service.execute(checkout, '1'));
  expect([keys.length, vat.value]).toEqual([1, 19]);
});

test('a reset of a subscriber deletes its positions, and the topic stays', async () => {
  await parkAnEvent();
  await reset('billing');
  expect([await keysWith('billing'), await keysWith('sales/schema')]).toEqual([[], ['kit/t/sales/schema']]);
});

test('a reset of a topic deletes its parked events, and permits another schema', async () => {
  await parkAnEvent();
  // More shards with parked events than a transaction has writes.
  const shards = Array.from({ length: 200 }, (_, shard) => `kit/s/billing/p/${shard}/sales/k/1`);
  await cluster.run(Promise.all([...shards, 'kit/s/billing/p/1/sales2/k/1'].map((key) => client.put(key, '{}'))));
  await reset('sales');
  expect(await keysWith('sales')).toEqual(['kit/s/billing/p/1/sales2/k/1']);
  await startOrders('orders', { publishes: [topic('sales', { paid: z.object({ id: z.string() }) }, { key: 'id' })] });
});

test('a reset is refused while the service, or the publisher of the topic, runs', async () => {
  await startOrders('orders', { publishes: [sales] });
  for (const name of ['orders', 'sales']) await expect(reset(name)).rejects.toThrow('stop the instances of orders (1)');
});

test('a reset is refused if an instance has started during the question, also if it has stopped', async () => {
  await cluster.run((await startOrders()).service.close());
  const plan = await cluster.run(planReset(client, 'orders'));
  const { service } = await startOrders();
  await expect(cluster.run(performReset(client, plan))).rejects.toMatchObject({ code: 'ERR_SHARDS_IN_USE' });
  await cluster.run(service.close());
  await expect(cluster.run(performReset(client, plan))).rejects.toThrow('Nothing was deleted');
});

test('a reset is refused if an instance starts after the last check, and its run stays', async () => {
  await cluster.run((await startOrders()).service.close());
  const plan = await cluster.run(planReset(client, 'orders'));
  const service = simService(cluster, 'orders');
  const waiting = service.flow('waiting', (run) => run.waitFor('go'));
  const late = new Proxy(client, {
    get: (target, name) => {
      if (name !== 'with') return (Reflect.get(target, name) as () => unknown).bind(target);
      return (codec: never) =>
        Object.assign(target.with(codec), {
          txn: async (transaction: never) => {
            await service.start();
            await service.startRun(waiting, '1');
            return await target.with(codec).txn(transaction);
          },
        });
    },
  });
  await expect(cluster.run(performReset(late, plan))).rejects.toThrow('an instance has started meanwhile');
  expect(await keysWith('/waiting/1/')).not.toEqual([]);
});

test('a reset repeats a start in the outbox with its keys, unless its end is recorded or its row deleted', async () => {
  const database = new DatabaseSync(':memory:');
  const chargesOfStart = async (isFirst = false): Promise<string[]> => {
    const { service, checkout, keys } = await startOrders('orders', {
      db: sqlite(database, { environment: kitEnvironment(cluster) }),
    });
    if (isFirst) await cluster.run(service.tx((tx) => tx.start(checkout, '1', undefined)));
    await cluster.advance(10_000);
    await cluster.run(service.close());
    return keys;
  };
  const first = await chargesOfStart(true);
  expect(first).toHaveLength(1);
  await reset('orders');
  expect(await chargesOfStart()).toEqual([]);
  await reset('orders');
  database.exec('delete from kit_runs');
  expect(await chargesOfStart()).toEqual(first);
  const plan = await cluster.run(planReset(client, 'orders'));
  await reset('orders');
  for (const statement of databaseStatements({ ...plan, topic: { publisher: null, subscribers: [] } })) {
    database.exec(statement);
  }
  expect(await chargesOfStart()).toEqual([]);
});
