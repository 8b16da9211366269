/** Topics that no service has declared in its option `publishes`. */
import { DatabaseSync } from 'node:sqlite';
import { afterEach, beforeEach, expect, test } from 'vitest';

import { json } from '../../../src/client/index.ts';
import { sqlite, topic } from '../../../src/kit/index.ts';
import type { Service, ServiceOptions } from '../../../src/kit/index.ts';
import { TopicKeys } from '../../../src/kit/keys.ts';
import { transferTopic } from '../../../src/kit/topic/publisher/topic-registration.ts';
import { listTopics } from '../../../src/kit/topic/topic-list.ts';
import { simCluster } from '../../../src/testing/index.ts';
import type { SimCluster } from '../../../src/testing/index.ts';
import { kitEnvironment, simService } from '../sim.ts';
import { publishedData } from './published.ts';

const schema = { type: 'object', required: ['item'] } as const;
const stock = topic('stock', { counted: schema }, { key: 'item', retention: 'latest' });
const audit = topic('audit', { added: schema }, { key: 'item' });

let cluster: SimCluster;
let connections: DatabaseSync[];
let errors: string[];

beforeEach(async () => {
  cluster = await simCluster({ seed: 83, nodes: 1 });
  connections = [];
  errors = [];
});

afterEach(() => {
  cluster.close();
  for (const connection of connections) connection.close();
});

async function start(name: string, variant: string, options: ServiceOptions = {}): Promise<Service> {
  const environment = kitEnvironment(cluster);
  const connection = new DatabaseSync(':memory:');
  connections.push(connection);
  const db = variant === 'with' ? sqlite(connection, { environment }) : undefined;
  const onError = (error: unknown): void => void errors.push((error as Error).message);
  const service = simService(cluster, name, { db, onError, ...options });
  await cluster.run(service.start());
  return service;
}

const add = (service: Service, n: number): Promise<void> =>
  cluster.run(service.publish(audit.added, { item: 'cup', n }));

async function added(): Promise<number[]> {
  return (await cluster.run(publishedData<{ n: number }>(cluster.client(), 'audit'))).map(({ n }) => n);
}

async function publisherOf(name: string): Promise<string | undefined> {
  const topics = await cluster.run(listTopics(cluster.client()));
  return topics.find((found) => found.name === name)?.registration?.service;
}

test.each(['with', 'without'])('the newest event of each key is kept, %s a database', async (variant) => {
  const warehouse = await start('warehouse', variant);
  for (let n = 1; n <= 3; n++) {
    for (const item of ['cup', 'pot']) await cluster.run(warehouse.publish(stock.counted, { item, n }));
  }
  await cluster.advance(12_000);
  const kept = await cluster.run(publishedData<{ item: string; n: number }>(cluster.client(), 'stock'));
  expect(kept.toSorted((a, b) => (a.item < b.item ? -1 : 1))).toEqual([
    { item: 'cup', n: 3 },
    { item: 'pot', n: 3 },
  ]);
  expect(errors).toEqual([]);
});

test('a topic that begins to keep its newest events loses none of them', async () => {
  const warehouse = await start('warehouse', 'with');
  const earlier = topic('stock', { counted: schema }, { key: 'item' });
  await cluster.run(warehouse.publish(earlier.counted, { item: 'cup', n: 1 }));
  await cluster.advance(7000);
  await cluster.run(warehouse.publish(stock.counted, { item: 'cup', n: 2 }));
  await cluster.advance(7000);
  expect(await cluster.run(publishedData(cluster.client(), 'stock'))).toEqual([{ item: 'cup', n: 2 }]);
});

test('a topic that was declared without its newest events begins to keep them', async () => {
  const earlier = topic('stock', { counted: schema }, { key: 'item' });
  const before = await start('warehouse', 'with', { publishes: [earlier] });
  await cluster.run(before.close());
  const warehouse = await start('warehouse', 'with');
  for (let n = 1; n <= 2; n++) await cluster.run(warehouse.publish(stock.counted, { item: 'cup', n }));
  await cluster.advance(12_000);
  expect(await cluster.run(publishedData(cluster.client(), 'stock'))).toEqual([{ item: 'cup', n: 2 }]);
});

test.each(['with', 'without'])(
  'events of a second publisher wait until the topic is transferred, %s a database',
  async (variant) => {
    const [orders, payments] = [await start('orders', variant), await start('payments', variant)];
    await add(orders, 1);
    await cluster.advance(3000);
    await add(payments, 2);
    await add(orders, 3);
    await cluster.advance(3000);
    expect(await added()).toEqual([1, 3]);
    expect(errors).toEqual([expect.stringMatching(/belongs to the service orders.*transfer audit payments/u)]);

    const transfer = transferTopic(cluster.client(), { topic: 'audit', service: 'payments' }, kitEnvironment(cluster));
    expect(await cluster.run(transfer)).toBe(true);
    await cluster.advance(2000);
    await add(orders, 4);
    await cluster.advance(2000);
    expect((await added()).filter((n) => n !== 1 && n !== 3)).toEqual([2]);
    expect(await publisherOf('audit')).toBe('payments');
  },
);

test('a topic without registration belongs to the publisher of its last event', async () => {
  // As versions without registrations have left it.
  const { last, publisher } = new TopicKeys('audit');
  await cluster.run(cluster.client().with(json()).put(last, { service: 'payments', position: 1000 }));
  const [orders, payments] = [await start('orders', 'with'), await start('payments', 'with')];
  await add(orders, 1);
  await cluster.advance(3000);
  expect(await added()).toEqual([]);
  expect(errors).toEqual([expect.stringContaining('belongs to the service payments')]);
  await expect(start('orders', 'with', { publishes: [audit] })).rejects.toThrow('is published by payments');
  await add(payments, 2);
  await cluster.advance(3000);
  expect(await added()).toEqual([2]);
  const entry = await cluster.run(cluster.client().with(json()).get(publisher));
  expect(entry?.value).toEqual({ service: 'payments', retention: 'processed' });
});

test('a new cluster gives a topic to its publisher, not to a service whose events wait', async () => {
  const payments = await start('payments', 'with');
  const orders = await start('orders', 'with');
  await add(orders, 1);
  await cluster.advance(3000);
  await add(payments, 2);
  await cluster.advance(3000);
  for (const prefix of ['kit/t/', 'kit/s/']) await cluster.run(cluster.client().deleteRange({ prefix }));
  await cluster.advance(20_000);
  expect(await added()).toEqual([1]);
  expect(await publisherOf('audit')).toBe('orders');
});

test('a new cluster keeps a topic free for its publisher, however long that is down', async () => {
  const payments = await start('payments', 'with');
  const orders = await start('orders', 'with');
  await add(orders, 1);
  await cluster.advance(3000);
  await add(payments, 2);
  await cluster.advance(3000);
  await cluster.run(orders.close());
  for (const prefix of ['kit/t/', 'kit/s/']) await cluster.run(cluster.client().deleteRange({ prefix }));
  await cluster.advance(80_000);
  expect(await publisherOf('audit')).toBeUndefined();
  expect(errors.slice(1)).toEqual([expect.stringContaining('has lost the publisher of the topic audit')]);
  await start('payments', 'with', { publishes: [audit] });
  await cluster.advance(3000);
  expect(await added()).toEqual([2]);
});

test('only the publisher of a topic can declare it later', async () => {
  const orders = await start('orders', 'with');
  await add(orders, 1);
  await cluster.advance(3000);
  await expect(start('payments', 'with', { publishes: [audit] })).rejects.toThrow('is published by orders');
  const declaring = await start('orders', 'without', { publishes: [audit] });
  await cluster.run(declaring.close());
  await add(orders, 2);
  await cluster.advance(3000);
  expect(await added()).toEqual([1, 2]);
  expect(errors).toEqual([]);
});
