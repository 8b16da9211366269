/** Outbox of a service without a database, with more events than fit a page. */
import { DatabaseSync } from 'node:sqlite';
import { afterEach, beforeEach, expect, test, vi } from 'vitest';

import type { Client } from '../../../src/client/index.ts';
import { KitMetrics } from '../../../src/kit/health/metrics.ts';
import { sqlite, topic } from '../../../src/kit/index.ts';
import { ServiceKeys } from '../../../src/kit/keys.ts';
import { ClusterPublisher } from '../../../src/kit/topic/publisher/cluster-outbox.ts';
import { outgoingEvent } from '../../../src/kit/topic/topic.ts';
import { simCluster } from '../../../src/testing/index.ts';
import type { SimCluster } from '../../../src/testing/index.ts';
import { SimProcess } from '../sim-process.ts';
import { kitEnvironment, simService } from '../sim.ts';
import { publishedData } from './published.ts';

const schema = { type: 'object', required: ['sensor'] } as const;
const slow = topic('slow', { changed: schema }, { key: 'sensor' });
const quick = topic('quick', { changed: schema }, { key: 'sensor' });

let cluster: SimCluster;
let client: Client;
const errors: unknown[] = [];
const onError = (error: unknown): void => void errors.push(error);

beforeEach(async () => {
  errors.length = 0;
  cluster = await simCluster({ seed: 71 });
  client = cluster.client();
});

afterEach(() => {
  cluster.close();
  if (errors.length > 0) throw new AggregateError(errors, 'the service has reported errors');
});

/** An instance whose clock differs from that of the cluster. */
function publisher(skewMs: number): (type: typeof slow.changed, n: number) => Promise<void> {
  const environment = kitEnvironment(cluster);
  const instance = new ClusterPublisher({
    service: 'sensors',
    database: null,
    keys: new ServiceKeys('sensors'),
    client,
    instance: null,
    environment: { ...environment, wallNow: () => environment.wallNow() + skewMs },
    metrics: new KitMetrics(),
    report: (error) => {
      throw error;
    },
  });
  return (type, n) => instance.publish(outgoingEvent(type, { sensor: 'a', n }));
}

async function published(name: string): Promise<number[]> {
  return (await cluster.run(publishedData<{ n: number }>(client, name))).map(({ n }) => n);
}

test('events that waited for the relay keep the order of their commits if clocks differ', async () => {
  const [ahead, behind] = [publisher(10_000), publisher(0)];
  await cluster.run(ahead(quick.changed, 0));
  const rest = Array.from({ length: 1100 }, (_, i) => i + 1);
  await cluster.run(behind(quick.changed, 1));
  await cluster.run(Promise.all(rest.slice(1).map((n) => behind(quick.changed, n))));
  await cluster.run(simService(cluster, 'sensors', { onError }).start());
  await cluster.advance(5000);
  const numbers = await published('quick');
  expect(numbers.slice(0, 2)).toEqual([0, 1]);
  expect(numbers.toSorted((a, b) => a - b)).toEqual([0, ...rest]);
});

test('a topic that is full does not stop the others, however many of its events wait', async () => {
  let isFull = true;
  const relayClient = cluster.client();
  const count = relayClient.count.bind(relayClient);
  vi.spyOn(relayClient, 'count').mockImplementation((range) =>
    isFull && String(range?.prefix).startsWith('kit/t/slow/') ? Promise.resolve(500_000) : count(range),
  );
  const publish = publisher(0);
  const all = Array.from({ length: 1050 }, (_, n) => n);
  await cluster.run(Promise.all(all.map((n) => publish(slow.changed, n))));
  await cluster.run(simService(cluster, 'sensors', { cluster: relayClient, onError }).start());
  await cluster.advance(3000);
  await cluster.run(publish(quick.changed, 1));
  await cluster.advance(3000);
  expect(await published('quick')).toEqual([1]);
  expect(await published('slow')).toEqual([]);
  isFull = false;
  await cluster.advance(5000);
  expect((await published('slow')).toSorted((a, b) => a - b)).toEqual(all);
});

test('the accepted events of a service that gets a database are published once, before its later ones', async () => {
  const publish = publisher(0);
  const all = Array.from({ length: 200 }, (_, n) => n);
  for (const n of all) await cluster.run(publish(quick.changed, n));
  const connection = new DatabaseSync(':memory:');
  const db = sqlite(connection, { environment: kitEnvironment(cluster) });
  // The first instance dies before it has deleted the keys of the first events.
  const process = new SimProcess(cluster);
  const transaction = process.client.txn.bind(process.client);
  const isDead = Promise.withResolvers<void>();
  vi.spyOn(process.client, 'txn').mockImplementation((request, options) => {
    const isDeletion = request.then?.every((one) => one.type === 'delete' && String(one.key).includes('/i/'));
    if (isDeletion !== true) return transaction(request, options) as never;
    isDead.resolve();
    return process.kill();
  });
  void process.service('sensors', { db, onError }).start();
  await cluster.run(isDead.promise);
  const sensors = simService(cluster, 'sensors', { db, onError });
  await cluster.run(sensors.start());
  await cluster.run(sensors.publish(quick.changed, { sensor: 'a', n: 200 }));
  await cluster.advance(5000);
  expect(await published('quick')).toEqual([...all, 200]);
  expect(await cluster.run(client.count({ prefix: new ServiceKeys('sensors').outbox }))).toBe(0);
  await cluster.run(sensors.close());
  connection.close();
});
