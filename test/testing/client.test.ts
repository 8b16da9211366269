/** Tests the client library on a simulated cluster. */
import { afterEach, expect, test } from 'vitest';
import { KvorumError } from '../../src/index.ts';
import { simCluster, type SimCluster } from '../../src/testing/index.ts';

let cluster: SimCluster;

afterEach(() => cluster.close());

test('a write is applied once, with any node dying meanwhile', async () => {
  cluster = await simCluster({ seed: 1 });
  const client = cluster.client();
  await cluster.run(client.counter('sales').add(1));
  const adding = Promise.all(Array.from({ length: 20 }, () => client.counter('sales').add(1)));
  await cluster.advance(1);
  cluster.leader?.crash();
  await cluster.run(adding);
  expect(await cluster.run(client.counter('sales').get())).toBe(21);
  await cluster.run(client.close());
});

test('a watch continues on another node, without a gap', async () => {
  cluster = await simCluster({ seed: 2 });
  const client = cluster.client();
  const watch = client.watch({ prefix: 'a' });
  const seen: string[] = [];
  const reading = (async () => {
    for await (const batch of watch) for (const event of batch.events) if (event.type === 'put') seen.push(event.value);
  })();
  await cluster.advance(100);
  for (let i = 0; i < 12; i++) {
    await cluster.run(client.put('a', String(i)));
    if (i % 4 === 1) cluster.nodes[i % 3]?.crash();
    if (i % 4 === 3) await cluster.start();
  }
  await cluster.until(() => seen.length === 12, 'all is seen');
  expect(seen).toEqual(Array.from({ length: 12 }, (_, i) => String(i)));
  await cluster.run(client.close());
  await cluster.run(reading.catch(() => {}));
});

test('a client that reaches no node loses its lock in time', async () => {
  cluster = await simCluster({ seed: 3 });
  const client = cluster.client();
  const lock = await cluster.run(client.lock('orders/42', { ttl: '5s' }));
  lock.guard();
  await cluster.advance(20_000);
  // The lease was renewed.
  lock.guard();
  for (const node of cluster.nodes) node.pause();
  await cluster.advance(6000);
  expect(lock.signal.aborted).toBe(true);
  expect(() => lock.guard()).toThrow(KvorumError);
  for (const node of cluster.nodes) node.resume();
  const other = cluster.client();
  const next = await cluster.run(other.lock('orders/42', { ttl: '5s', wait: '20s' }));
  expect(next.token).toBeGreaterThan(lock.token);
  await cluster.run(Promise.allSettled([client.close(), other.close()]));
});

test('a shard map continues on another node after a crash', async () => {
  cluster = await simCluster({ seed: 4 });
  const client = cluster.client();
  const orders = client.shards('orders');
  await cluster.run(orders.create());
  const versions: number[] = [];
  const reading = (async () => {
    for await (const { version } of orders.watch()) versions.push(version);
  })();
  await cluster.advance(100);
  for (const node of cluster.nodes) {
    node.crash();
    await cluster.run(orders.pause());
    await cluster.run(orders.resume());
    await cluster.start();
  }
  const { version } = await cluster.run(orders.get());
  await cluster.until(() => versions.at(-1) === version, 'the newest map is seen', 5000);
  await cluster.run(client.close());
  await cluster.run(reading);
});

test('a slow link to a node delays the request and the answer', async () => {
  cluster = await simCluster({ seed: 5 });
  const node = cluster.node('n1');
  node.clientDelayMs = () => 150;
  const sentAt = cluster.now;
  const arrivedAt = await cluster.run(node.call(() => Promise.resolve(cluster.now)));
  expect([arrivedAt - sentAt, cluster.now - sentAt].map(Math.round)).toEqual([150, 300]);
});

test('a silent link reports no crash until it works again, and its streams can be closed', async () => {
  cluster = await simCluster({ seed: 6, nodes: 1 });
  const node = cluster.node('n1');
  const client = cluster.client();
  const watch = client.watch({ prefix: 'a' });
  await cluster.run(watch.ready());
  const errors: unknown[] = [];
  node.call(() => new Promise(() => {})).catch((error: unknown) => errors.push(error));
  node.clientDelayMs = () => Infinity;
  node.crash();
  await cluster.advance(2000);
  await cluster.run(watch.close(), 1);
  expect(errors).toEqual([]);
  node.clientDelayMs = () => 0;
  await cluster.advance(2000);
  expect(errors).toMatchObject([{ code: 'ERR_CLOSED', outcome: 'unknown' }]);
});
