/** Processes that only accept work: producers, and instances without flows and handlers. */
import { expect, onTestFinished, test } from 'vitest';
import { z } from 'zod';

import { service, topic } from '../../src/kit/index.ts';
import type { Flow, Service, ServiceOptions, StartOptions } from '../../src/kit/index.ts';
import { readDeclaration } from '../../src/kit/setting/declarations.ts';
import { simCluster } from '../../src/testing/index.ts';
import type { SimCluster, SimClusterOptions, SimProcess, SimProcessOptions } from '../../src/testing/index.ts';

const checkout: Flow<number, number> = { name: 'checkout' };
const instalments: Flow<undefined, unknown[]> = { name: 'instalments' };
const events = topic('orders', { placed: z.object({ id: z.string() }) }, { key: 'id' });
const IDS = Array.from({ length: 20 }, (_, index) => String(index));
const PRODUCER = { producer: true };

async function open(options: SimClusterOptions = {}): Promise<SimCluster> {
  const cluster = await simCluster({ nodes: 1, ...options });
  onTestFinished(() => cluster.close());
  return cluster;
}

function declareFlows(orders: Service): void {
  orders.flow(checkout, (run, total) => run.step('charge', () => total * 2));
  // @ts-expect-error: the contract has another result
  void (() => orders.flow(checkout, () => 'paid'));
  orders.flow(instalments, async (run) => {
    const paid: unknown[] = [];
    for (;;) {
      const { data } = (await run.waitFor('paid'))!;
      if (data === 'last') return paid;
      paid.push(data);
    }
  });
}

function start(
  cluster: SimCluster,
  declare: ((orders: Service) => void) | null,
  options: StartOptions = {},
  process: SimProcessOptions = {},
): Promise<SimProcess<Service>> {
  return cluster.startProcess(async (given) => {
    const orders = service('orders', given);
    declare?.(orders);
    await orders.start(options);
    return orders;
  }, process);
}

const shardsOf = (app: SimProcess<Service>): Promise<number> =>
  app.run(async ({ registry }) => (await registry.getSingleMetric('kvorum_kit_shards')!.get()).values[0]!.value);

const executeAll = (app: SimProcess<Service>, input = 2): Promise<number[]> =>
  app.run((orders) => Promise.all(IDS.map((id) => orders.execute(checkout, id, input))));

test.each([
  ['before', 1],
  ['after', 1],
  ['before', 2],
])('an instance without flows that starts %s the worker leaves it all shards (cells: %i)', async (when, cells) => {
  const cluster = await open({ cells });
  if (when === 'after') await start(cluster, declareFlows);
  const web = await start(cluster, null, { address: 'web:80' });
  if (when === 'before') await start(cluster, declareFlows);
  await cluster.advance('5s');
  expect(await shardsOf(web)).toBe(0);
  expect(await executeAll(web)).toEqual(IDS.map(() => 4));
  const client = cluster.client();
  expect((await cluster.run(client.services.list('orders'))).instances).toMatchObject([{ address: 'web:80' }]);
  expect((await cluster.run(readDeclaration(client, 'orders')))?.flows).toEqual(['checkout', 'instalments']);
  await web.run((orders) => orders.close());
  expect(web.errors).toEqual([]);
});

test('while no worker runs, a standby relays the outbox, and a run says why it waits', async () => {
  const cluster = await open();
  const db = cluster.database();
  const worker = await start(cluster, declareFlows, {}, { db });
  const web = await start(cluster, null, {}, { db });
  worker.crash();
  await web.run((orders) => orders.tx((tx) => tx.start(checkout, '42', 2)));
  await cluster.advance('30s');
  expect(await web.run((orders) => orders.run(checkout, '42'))).toMatchObject({
    state: 'held',
    reason: expect.stringContaining('does not know the flow checkout') as unknown,
  });
  await start(cluster, null, {}, { db });
  expect((await cluster.run(readDeclaration(cluster.client(), 'orders')))?.flows).toContain('checkout');
  await cluster.run(worker.start());
  expect(await web.run((orders) => orders.execute(checkout, '42', 2))).toBe(4);
  await cluster.advance('2s');
  expect(await shardsOf(web)).toBe(0);
});

test('a run at an instance that has only handlers says why it waits', async () => {
  const cluster = await open();
  const app = await start(cluster, (orders) => orders.on(events.placed, () => undefined));
  await app.run((orders) => orders.startRun(checkout, '42', 2));
  await cluster.advance('20s');
  expect((await app.run((orders) => orders.run(checkout, '42')))?.state).toBe('held');
});

test('a standby that declares its flows late gets shards', async () => {
  const cluster = await open();
  await start(cluster, declareFlows);
  const late = await start(cluster, null);
  await late.run(declareFlows);
  await cluster.advance('30s');
  expect(await shardsOf(late)).toBeGreaterThan(100);
  expect(await executeAll(late)).toEqual(IDS.map(() => 4));
});

test('a producer with a database accepts orders without the cluster, and may vanish', async () => {
  const cluster = await open();
  const db = cluster.database();
  for (const node of cluster.nodes) node.pause();
  const began = cluster.now;
  const web = await start(cluster, null, PRODUCER, { db, clockOffsetMs: -40 * 86_400_000 });
  const place = (orders: Service): Promise<string> =>
    orders.tx((tx) => (IDS.forEach((id) => tx.start(checkout, id, 3)), 'first'), { once: 'click' });
  await web.run(place);
  expect(cluster.now - began).toBeLessThan(100);
  web.crash();
  for (const node of cluster.nodes) node.resume();
  const worker = await start(cluster, declareFlows, {}, { db });
  await cluster.advance('5s');
  expect(await executeAll(worker, 3)).toEqual(IDS.map(() => 6));
  expect(await worker.run((orders) => orders.tx(() => 'second', { once: 'click' }))).toBe('first');
});

test.each([1, 2])('a producer starts, looks up and cancels runs, and never joins (cells: %i)', async (cells) => {
  const cluster = await open({ cells });
  const web = await start(cluster, null, PRODUCER);
  await web.run((orders) => orders.startRun(instalments, '42'));
  expect((await web.run((orders) => orders.run(instalments, '42')))?.reason).toBe('no instance of orders is running');
  expect(await cluster.run(cluster.client().shardSpaces())).toEqual([]);
  await start(cluster, declareFlows);
  expect(await executeAll(web)).toEqual(IDS.map(() => 4));
  expect(await web.run((orders) => orders.cancel(instalments, '42'))).toMatchObject({ isApplied: true });
  await web.run((orders) => orders.close());
  expect(web.errors).toEqual([]);
});

test('a producer follows settings', async () => {
  const cluster = await open();
  const web = await cluster.startProcess(async (options) => {
    const orders = service('orders', options);
    const vat = orders.setting('vat', z.number(), 19);
    await orders.start(PRODUCER);
    return vat;
  });
  await cluster.run(cluster.client().put('kit/s/orders/s/vat', '21'));
  await cluster.advance('1s');
  expect(await web.run((vat) => vat.value)).toBe(21);
});

test.each([false, true])('a producer on cells is refused while its service uses one (database: %s)', async (hasDb) => {
  const cluster = await open({ cells: 2 });
  const db = hasDb ? cluster.database() : undefined;
  const onOne = async (options: ServiceOptions): Promise<void> => {
    const orders = service('orders', { ...options, cluster: cluster.client() });
    declareFlows(orders);
    await orders.start();
  };
  await cluster.startProcess(onOne, { db });
  await expect(start(cluster, null, PRODUCER, { db })).rejects.toMatchObject({ code: 'ERR_CONFIG' });
});

test('a producer refuses flows, handlers, an address, and a cluster of its own', async () => {
  const cluster = await open();
  await expect(start(cluster, declareFlows, PRODUCER)).rejects.toThrow('runs no flows and handlers');
  await expect(start(cluster, null, { ...PRODUCER, address: 'web:80' })).rejects.toThrow('no option address');
  await expect(start(cluster, null, { producer: 'no' as never })).rejects.toThrow('true or false');
  expect(() => service('orders', { cluster: 'own' }).start(PRODUCER)).toThrow('needs the endpoints');
  const web = await start(cluster, null, PRODUCER);
  await expect(web.run(declareFlows)).rejects.toThrow('runs no flows and handlers');
  await expect(web.run((orders) => orders.on(events.placed, () => 1))).rejects.toThrow('runs no flows and handlers');
});

test('a run gets one message for each key: before its start, at once, later, and at a new owner', async () => {
  const cluster = await open();
  const worker = await start(cluster, declareFlows);
  const web = await start(cluster, null, PRODUCER);
  const send = (data: string, once?: string): Promise<void> =>
    web.call((orders) => orders.send(instalments, '42', 'paid', data, { once }));
  await cluster.run(send('a', 'a'));
  await cluster.run(send('a again', 'a'));
  await web.run((orders) => orders.startRun(instalments, '42'));
  await cluster.run(Promise.all([send('b', 'b'), send('b', 'b')]));
  await cluster.advance('1s');
  await cluster.run(send('b again', 'b'));
  worker.crash();
  await cluster.run(worker.start());
  await cluster.advance('10s');
  for (const once of ['a', undefined, undefined]) await cluster.run(send('c', once));
  await expect(cluster.run(send('d', ''))).rejects.toMatchObject({ details: { option: 'once' } });
  await cluster.run(send('last'));
  expect(await web.run((orders) => orders.execute(instalments, '42'))).toEqual(['a', 'b', 'c', 'c']);
});
