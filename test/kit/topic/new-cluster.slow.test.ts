/** A cluster is made anew while the databases of the services stay. */
import { DatabaseSync } from 'node:sqlite';
import { afterEach, beforeEach, expect, test } from 'vitest';

import { sqlite, topic } from '../../../src/kit/index.ts';
import type { Service } from '../../../src/kit/index.ts';
import { countEvents, listSubscribers, unsubscribe } from '../../../src/kit/topic/inspection.ts';
import { simCluster } from '../../../src/testing/index.ts';
import type { SimCluster } from '../../../src/testing/index.ts';
import { kitEnvironment, simService } from '../sim.ts';

const orderEvents = topic('orders', { paid: { type: 'object', required: ['order'] } as const }, { key: 'order' });
const ORDERS = Array.from({ length: 20 }, (_, n) => `o${n}`);

let cluster: SimCluster;
let connections: Readonly<Record<'orders' | 'billing', DatabaseSync>>;
let delivered: string[];
let errors: unknown[];

beforeEach(async () => {
  cluster = await simCluster({ seed: 61 });
  connections = { orders: new DatabaseSync(':memory:'), billing: new DatabaseSync(':memory:') };
  delivered = [];
  errors = [];
});

afterEach(() => {
  cluster.close();
  for (const connection of Object.values(connections)) connection.close();
  if (errors.length > 0) throw new AggregateError(errors, 'a service has reported errors');
});

async function start(name: 'orders' | 'billing'): Promise<Service> {
  const service = simService(cluster, name, {
    db: sqlite(connections[name], { environment: kitEnvironment(cluster) }),
    publishes: name === 'orders' ? [orderEvents] : [],
    onError: (error) => errors.push(error),
  });
  if (name === 'billing') service.on(orderEvents.paid, ({ key }) => void delivered.push(key));
  await cluster.run(service.start());
  return service;
}

async function publish(orders: Service): Promise<void> {
  await cluster.run(
    orders.tx((tx) => {
      for (const order of ORDERS) tx.publish(orderEvents.paid, { order });
    }),
  );
  await cluster.advance(1000);
}

/** The subscriber stops, events are published, and then everything in the cluster is lost. */
async function loseCluster(): Promise<void> {
  const orders = await start('orders');
  const billing = await start('billing');
  // The publisher learns its subscribers.
  await cluster.advance(6000);
  await cluster.run(billing.close());
  await publish(orders);
  await cluster.run(orders.close());
  cluster.close();
  cluster = await simCluster({ seed: 62 });
  // The clocks of the new nodes are not behind those of the old ones.
  await cluster.advance(60_000);
}

test.each([
  ['long after', 15_000],
  ['shortly after', 4000],
])('a subscriber that starts %s the publisher in a new cluster gets the events that waited', async (_, delayMs) => {
  await loseCluster();
  await start('orders');
  await cluster.advance(delayMs);
  await start('billing');
  await cluster.advance(15_000);
  expect(delivered.toSorted()).toEqual(ORDERS.toSorted());
  // Processed events stay for 2 minutes.
  await cluster.advance(130_000);
  expect(await cluster.run(countEvents(cluster.client(), 'orders'))).toBe(0);
});

test('a subscriber that was removed in a new cluster does not return', async () => {
  await loseCluster();
  const orders = await start('orders');
  await cluster.advance(15_000);
  const client = cluster.client();
  expect(await cluster.run(listSubscribers(client, 'orders'))).toEqual([
    { topic: 'orders', service: 'billing', waiting: ORDERS.length },
  ]);
  await cluster.run(unsubscribe(client, 'orders', 'billing'));
  await cluster.advance(12_000);
  await cluster.run(orders.close());
  await start('orders');
  await cluster.advance(12_000);
  expect(await cluster.run(listSubscribers(client, 'orders'))).toEqual([]);
  expect(await cluster.run(countEvents(client, 'orders'))).toBe(0);
});
