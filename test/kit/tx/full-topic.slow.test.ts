import { DatabaseSync } from 'node:sqlite';
import { expect, test, vi } from 'vitest';

import { sqlite, topic } from '../../../src/kit/index.ts';
import { simCluster } from '../../../src/testing/index.ts';
import { kitEnvironment, simService } from '../sim.ts';
import { publishedData } from '../topic/published.ts';

const schema = { type: 'object', required: ['order'] } as const;
const [slow, quick] = ['slow', 'quick'].map((name) => topic(name, { changed: schema }, { key: 'order' })) as [
  ReturnType<typeof topic<{ changed: typeof schema }>>,
  ReturnType<typeof topic<{ changed: typeof schema }>>,
];

test('events of a full topic wait in the outbox in their order, and other topics continue', async () => {
  const cluster = await simCluster({ seed: 3 });
  const client = cluster.client();
  let isFull = true;
  const count = client.count.bind(client);
  vi.spyOn(client, 'count').mockImplementation((range) =>
    isFull && String(range?.prefix).startsWith('kit/t/slow/') ? Promise.resolve(500_000) : count(range),
  );
  const connection = new DatabaseSync(':memory:');
  const db = sqlite(connection, { environment: kitEnvironment(cluster) });
  const orders = simService(cluster, 'orders', { cluster: client, db });
  await cluster.run(orders.start());
  const publish = (from: number): Promise<void> =>
    orders.tx((tx) => {
      for (let n = from; n < from + 150; n++) {
        tx.publish(slow.changed, { order: 'a', n });
        tx.publish(quick.changed, { order: 'a', n });
      }
    });
  const published = async (name: string): Promise<number[]> =>
    (await cluster.run(publishedData<{ n: number }>(client, name))).map(({ n }) => n);
  const all = Array.from({ length: 300 }, (_, n) => n);

  await cluster.run(publish(0));
  await cluster.advance(3000);
  expect(await published('quick')).toEqual(all.slice(0, 150));
  expect(await published('slow')).toEqual([]);
  isFull = false;
  await cluster.run(publish(150));
  await cluster.advance(3000);
  expect(await published('quick')).toEqual(all);
  expect(await published('slow')).toEqual(all);

  await cluster.run(orders.close());
  cluster.close();
  connection.close();
});

test('newest events that a topic keeps do not make it full', async () => {
  const cluster = await simCluster({ seed: 4 });
  const client = cluster.client();
  const count = client.count.bind(client);
  vi.spyOn(client, 'count').mockImplementation((range) =>
    range?.prefix === 'kit/t/states/e/' ? Promise.resolve(500_000) : count(range),
  );
  const states = topic('states', { changed: schema }, { key: 'order', retention: 'latest' });
  const connection = new DatabaseSync(':memory:');
  const db = sqlite(connection, { environment: kitEnvironment(cluster) });
  const orders = simService(cluster, 'orders', { cluster: client, db, publishes: [states] });
  await cluster.run(orders.start());
  await cluster.run(orders.publish(states.changed, { order: 'a' }));
  await cluster.advance(3000);
  expect(await cluster.run(publishedData(client, 'states'))).toHaveLength(1);
  await cluster.run(orders.close());
  cluster.close();
  connection.close();
});

test('a topic that stays full is reported once', async () => {
  const cluster = await simCluster({ seed: 5 });
  const client = cluster.client();
  vi.spyOn(client, 'count').mockResolvedValue(500_000);
  const connection = new DatabaseSync(':memory:');
  const db = sqlite(connection, { environment: kitEnvironment(cluster) });
  const reports: unknown[] = [];
  const orders = simService(cluster, 'orders', { cluster: client, db, onError: (error) => reports.push(error) });
  await cluster.run(orders.start());
  await cluster.run(orders.publish(slow.changed, { order: 'a' }));
  await cluster.advance(50_000);
  expect(reports).toEqual([]);
  await cluster.advance(80_000);
  expect(reports).toEqual([expect.objectContaining({ code: 'ERR_OVERLOADED' })]);
  await cluster.run(orders.close());
  cluster.close();
  connection.close();
});

test('events that are published again wait while their topic is far above the limit', async () => {
  const cluster = await simCluster({ seed: 6 });
  const client = cluster.client();
  const count = client.count.bind(client);
  let entries = 0;
  vi.spyOn(client, 'count').mockImplementation((range) => (entries > 0 ? Promise.resolve(entries) : count(range)));
  const connection = new DatabaseSync(':memory:');
  const db = sqlite(connection, { environment: kitEnvironment(cluster) });
  const reports: unknown[] = [];
  const orders = simService(cluster, 'orders', { cluster: client, db, onError: (error) => reports.push(error) });
  await cluster.run(orders.start());
  await cluster.run(orders.publish(slow.changed, { order: 'a' }));
  await cluster.advance(3000);
  expect(await cluster.run(publishedData(client, 'slow'))).toHaveLength(1);

  // As in a cluster that was restored from an older snapshot.
  entries = 1_100_000;
  await cluster.run(client.deleteRange({ prefix: 'kit/t/slow/e/' }));
  await cluster.run(client.delete('kit/s/orders/o'));
  await cluster.advance(10_000);
  expect(await cluster.run(publishedData(client, 'slow'))).toEqual([]);
  expect(reports).toEqual([expect.objectContaining({ code: 'ERR_OVERLOADED' })]);
  entries = 0;
  await cluster.advance(3000);
  expect(await cluster.run(publishedData(client, 'slow'))).toHaveLength(1);
  await cluster.run(orders.close());
  cluster.close();
  connection.close();
});

test('events for a topic of another service wait, and are reported once', async () => {
  const cluster = await simCluster({ seed: 7 });
  const owner = simService(cluster, 'owner', { publishes: [slow] });
  await cluster.run(owner.start());
  const connection = new DatabaseSync(':memory:');
  const db = sqlite(connection, { environment: kitEnvironment(cluster) });
  const reports: unknown[] = [];
  const orders = simService(cluster, 'orders', { db, onError: (error) => reports.push(error) });
  await cluster.run(orders.start());
  await cluster.run(orders.publish(slow.changed, { order: 'a' }));
  await cluster.run(orders.publish(quick.changed, { order: 'a' }));
  await cluster.advance(5000);
  expect(reports).toEqual([expect.objectContaining({ code: 'ERR_CONFIG' })]);
  expect(await cluster.run(publishedData(cluster.client(), 'slow'))).toEqual([]);
  expect(await cluster.run(publishedData(cluster.client(), 'quick'))).toHaveLength(1);
  await cluster.run(Promise.all([orders.close(), owner.close()]));
  cluster.close();
  connection.close();
});
