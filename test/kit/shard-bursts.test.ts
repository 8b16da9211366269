/** Tests how much an instance asks for at once when it gets, scans and releases 256 shards. */
import { DatabaseSync } from 'node:sqlite';
import { afterEach, beforeEach, expect, test } from 'vitest';

import { createClient } from '../../src/client/client.ts';
import { text } from '../../src/client/codec.ts';
import { put } from '../../src/client/index.ts';
import { forwardingTransport } from '../../src/client/transport/forwarding-transport.ts';
import { KvorumError } from '../../src/errors.ts';
import { service, sqlite } from '../../src/kit/index.ts';
import type { Service } from '../../src/kit/index.ts';
import { ServiceKeys } from '../../src/kit/keys.ts';
import { simCluster } from '../../src/testing/index.ts';
import type { SimCluster } from '../../src/testing/index.ts';
import { SimTransport } from '../../src/testing/sim-transport.ts';
import { kitEnvironment } from './sim.ts';
import { Publisher } from './topic/publisher.ts';
import { orderEvents } from './topic/sqlite-subscriber.ts';

let cluster: SimCluster;

beforeEach(async () => {
  cluster = await simCluster({ nodes: 1 });
});

afterEach(() => cluster.close());

/** An instance with a flow and a handler, whose calls to the cluster take 5 ms. */
class Instance {
  readonly service: Service;
  readonly errors: string[] = [];
  lists = 0;
  mostCalls = 0;
  handled = 0;
  refusesLists = false;
  #calls = 0;

  constructor(hasDatabase: boolean) {
    const environment = kitEnvironment(cluster);
    const real = new SimTransport(cluster.nodes[0]!);
    const transport = forwardingTransport({
      endpoint: real.endpoint,
      close: () => real.close(),
      servedBy: () => null,
      call: async (name, forward) => {
        if (name === 'list') this.lists++;
        this.mostCalls = Math.max(this.mostCalls, ++this.#calls);
        try {
          await new Promise<void>((resolve) => void cluster.time.schedule(5, resolve));
          if (name === 'list' && this.refusesLists) throw new KvorumError('ERR_FORBIDDEN', 'no reads');
          return await forward(real);
        } finally {
          this.#calls--;
        }
      },
    });
    this.service = service('billing', {
      cluster: createClient([transport], text, { environment }),
      environment,
      ...(hasDatabase && { db: sqlite(new DatabaseSync(':memory:'), { environment }) }),
      onError: (_, { part }) => void this.errors.push(part),
    });
    this.service.flow('remind', () => Promise.resolve());
    this.service.on(orderEvents.paid, () => void this.handled++);
  }
}

const batches = (count: number): string[][] =>
  Array.from({ length: count / 100 }, (_, batch) => Array.from({ length: 100 }, (__, at) => `k${batch}-${at}`));

test.each([false, true])('empty shards share the reads of a start (database: %s)', async (hasDatabase) => {
  const instance = new Instance(hasDatabase);
  await cluster.run(instance.service.start());
  await cluster.advance('4s');
  // Each of the 256 shards needs several, such as for its timers, its position and its events.
  expect(instance.lists).toBeLessThan(128);
  await cluster.run(instance.service.close());
  expect(instance.errors).toEqual([]);
  expect(instance.mostCalls).toBeLessThanOrEqual(16);
});

test('shards with more timers and events than a page read them a few at a time', async () => {
  const first = new Instance(false);
  await cluster.run(first.service.start());
  await cluster.run(first.service.close());
  const client = cluster.client();
  const publisher = new Publisher(client);
  const keys = new ServiceKeys('billing');
  for (const ids of batches(1500)) {
    await cluster.run(publisher.publish(orderEvents.paid, ...ids.map((order) => ({ order }))));
    await cluster.run(client.txn({ then: ids.map((id) => put(keys.timer(2e12, 'remind', id, ''), '')) }));
  }
  const instance = new Instance(false);
  await cluster.run(instance.service.start());
  await cluster.until(() => instance.handled === 1500, 'all events');
  // Each shard then scans its timers.
  instance.service.flow('late', () => Promise.resolve());
  await cluster.advance('2s');
  await cluster.run(instance.service.close());
  expect(instance.errors).toEqual([]);
  expect(instance.mostCalls).toBeLessThanOrEqual(32);
});

test('one failure of all shards is reported once for each part', async () => {
  const instance = new Instance(false);
  await cluster.run(instance.service.start());
  instance.refusesLists = true;
  await cluster.advance('8s');
  // Only the first shard has a relay, which begins again with each attempt.
  const parts = instance.errors.filter((part) => part !== 'relay').map((part) => part.replace(/\d+/u, 'N'));
  expect(parts).toContain('shard N: onAcquire');
  expect(parts).toEqual([...new Set(parts)]);
  instance.refusesLists = false;
  await cluster.run(instance.service.close());
});
