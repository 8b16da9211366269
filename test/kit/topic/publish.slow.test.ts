import { afterEach, beforeEach, expect, test } from 'vitest';
import * as z from 'zod';

import { topic } from '../../../src/kit/index.ts';
import type { Service } from '../../../src/kit/index.ts';
import {
  countEvents,
  listParked,
  listSubscribers,
  requestParked,
  unsubscribe,
} from '../../../src/kit/topic/inspection.ts';
import { TopicKeys } from '../../../src/kit/keys.ts';
import { entryOf } from '../../../src/kit/topic/event-entry.ts';
import { listTopics } from '../../../src/kit/topic/topic-list.ts';
import type { Client } from '../../../src/client/index.ts';
import { simCluster } from '../../../src/testing/index.ts';
import type { SimCluster } from '../../../src/testing/index.ts';
import { simService } from '../sim.ts';

const event = z.object({ sensor: z.string(), n: z.int() });
const measured = topic('measurements', { added: event }, { key: 'sensor' });
const states = topic('states', { changed: event }, { key: 'sensor', retention: 'latest' });
const SENSORS = ['a', 'b', 'c'];

let cluster: SimCluster;
let client: Client;
const errors: unknown[] = [];

beforeEach(async () => {
  cluster = await simCluster({ seed: 41 });
  client = cluster.client();
  errors.length = 0;
});

afterEach(() => {
  cluster.close();
  if (errors.length > 0) throw new AggregateError(errors, 'a service has reported errors');
});

async function publisher(): Promise<Service> {
  const service = simService(cluster, 'sensors', {
    publishes: [measured, states],
    onError: (error) => errors.push(error),
  });
  await cluster.run(service.start());
  return service;
}

/** Starts a subscriber of all events of both topics, and returns what it gets. */
async function subscribe(name: string, check?: (n: number) => void): Promise<Record<string, number[]>> {
  const got: Record<string, number[]> = {};
  const service = simService(cluster, name, {
    onError: (error) => check === undefined && errors.push(error),
  });
  for (const type of [measured.added, states.changed]) {
    service.on(type, ({ key, data }) => {
      check?.(data.n);
      (got[key] ??= []).push(data.n);
    });
  }
  await cluster.run(service.start());
  return got;
}

const all = (last: number): Record<string, number[]> =>
  Object.fromEntries(SENSORS.map((sensor) => [sensor, Array.from({ length: last }, (_, i) => i + 1)]));
const sizeOf = (got: Record<string, number[]>): number => Object.values(got).flat().length;

test('a service without a database publishes events in order, to every subscriber', async () => {
  const service = await publisher();
  const subscribers = [await subscribe('heating'), await subscribe('billing')];
  for (let n = 1; n <= 10; n++) {
    await cluster.run(Promise.all(SENSORS.map((sensor) => service.publish(measured.added, { sensor, n }))));
  }
  await cluster.until(() => subscribers.every((got) => sizeOf(got) >= 30), 'all events');
  expect(subscribers).toEqual([all(10), all(10)]);
  // Nothing is left in the outbox, and processed events are deleted.
  expect(await cluster.run(client.count({ prefix: 'kit/s/sensors/i/' }))).toBe(0);
  await cluster.advance(12_000);
  expect(await cluster.run(countEvents(client, 'measurements'))).toBe(0);
});

test('a topic with retention latest keeps the newest event of each key for new subscribers', async () => {
  const service = await publisher();
  await subscribe('heating');
  for (let n = 1; n <= 5; n++) {
    await cluster.run(Promise.all(SENSORS.map((sensor) => service.publish(states.changed, { sensor, n }))));
  }
  await cluster.advance(12_000);
  expect(await cluster.run(countEvents(client, 'states'))).toBe(3);
  const late = await subscribe('dashboard');
  await cluster.until(() => sizeOf(late) >= 3, 'the kept events');
  expect(late).toEqual({ a: [5], b: [5], c: [5] });
});

test('an entry with several events is deleted when all its keys have newer events', async () => {
  // Both sensors are in shard 2. The events were published before the topic had its retention.
  const sensors = ['s21', 's166'];
  const events = sensors.map((key, i) => ({
    topic: 'states',
    shard: 2,
    position: i + 1,
    body: JSON.stringify({ event: 'changed', key, data: { sensor: key, n: 1 }, at: 0 }),
  }));
  const [old, value] = entryOf(new TopicKeys('states'), events);
  await cluster.run(client.put(old, value));
  const service = await publisher();
  await subscribe('heating');
  const isKept: boolean[] = [];
  for (const sensor of sensors) {
    await cluster.run(service.publish(states.changed, { sensor, n: 2 }));
    await cluster.advance(12_000);
    isKept.push((await cluster.run(client.get(old))) !== null);
  }
  expect(isKept).toEqual([true, false]);
});

test('operators see the lag, replay and drop parked events, and remove a subscriber', async () => {
  const service = await publisher();
  let isBroken = true;
  const got = await subscribe('heating', (n) => {
    if (isBroken && n === 2) throw new Error('valve is stuck');
  });
  for (let n = 1; n <= 4; n++) {
    await cluster.run(Promise.all(SENSORS.map((sensor) => service.publish(measured.added, { sensor, n }))));
  }
  await cluster.advance(30_000);
  const parked = await cluster.run(listParked(client, 'heating'));
  expect(parked).toHaveLength(3);
  expect(parked.find(({ key }) => key === 'a')).toMatchObject({
    topic: 'measurements',
    event: 'added',
    error: 'valve is stuck',
    waiting: 2,
  });
  isBroken = false;
  const request = (action: 'replay' | 'drop', key: string): Promise<boolean> =>
    cluster.run(requestParked(client, action, { service: 'heating', topic: 'measurements', key }, 60_000));
  expect([await request('replay', 'a'), await request('drop', 'b')]).toEqual([true, true]);
  await cluster.until(() => got['a']!.length === 4 && got['b']!.length === 3, 'the replayed events');
  expect(got).toMatchObject({ a: [1, 2, 3, 4], b: [1, 3, 4] });
  // A handler runs before the service removes its event.
  await cluster.advance(100);
  await expect(request('replay', 'a')).rejects.toMatchObject({ code: 'ERR_NOT_FOUND' });

  const topics = await cluster.run(listTopics(client));
  expect(topics.map(({ name, schema }) => [name, schema?.service, schema?.retention])).toEqual([
    ['measurements', 'sensors', 'processed'],
    ['states', 'sensors', 'latest'],
  ]);
  await cluster.advance(6000);
  expect(await cluster.run(listSubscribers(client, 'measurements'))).toEqual([
    { topic: 'measurements', service: 'heating', waiting: 0 },
  ]);
  await expect(cluster.run(unsubscribe(client, 'measurements', 'heating'))).rejects.toMatchObject({
    code: 'ERR_SHARDS_IN_USE',
  });
});

test('a service that no longer subscribes to a topic can be removed while it runs', async () => {
  const service = await publisher();
  const heating = simService(cluster, 'heating', { onError: () => undefined });
  heating.on(measured.added, () => {
    throw new Error('valve is stuck');
  });
  await cluster.run(heating.start());
  await cluster.run(service.publish(measured.added, { sensor: 'a', n: 0 }));
  await cluster.advance(5000);
  const next = simService(cluster, 'heating');
  next.on(states.changed, () => undefined);
  await cluster.run(next.start());
  const remove = (): Promise<number> => cluster.run(unsubscribe(client, 'measurements', 'heating'));
  await expect(remove()).rejects.toMatchObject({ code: 'ERR_SHARDS_IN_USE' });
  await cluster.run(heating.close());
  for (const sensor of SENSORS) await cluster.run(service.publish(measured.added, { sensor, n: 1 }));
  expect(await cluster.run(listParked(client, 'heating'))).toHaveLength(1);
  expect(await remove()).toBe(256);
  expect(await cluster.run(listParked(client, 'heating'))).toEqual([]);
  await cluster.advance(12_000);
  expect(await cluster.run(countEvents(client, 'measurements'))).toBe(0);
});

test('events wait for a subscriber that is down, until it is removed', async () => {
  const service = await publisher();
  const heating = simService(cluster, 'heating');
  heating.on(measured.added, () => undefined);
  await cluster.run(heating.start());
  await cluster.run(heating.close());
  for (const sensor of SENSORS) await cluster.run(service.publish(measured.added, { sensor, n: 1 }));
  await cluster.advance(12_000);
  expect(await cluster.run(listSubscribers(client, 'measurements'))).toMatchObject([
    { service: 'heating', waiting: 3 },
  ]);
  expect(await cluster.run(unsubscribe(client, 'measurements', 'heating'))).toBe(256);
  await cluster.advance(12_000);
  expect(await cluster.run(countEvents(client, 'measurements'))).toBe(0);
});

test('a new version of a schema may only add optional fields, and an earlier version still starts', async () => {
  const start = async (paid: z.ZodType<{ order: string }, { order: string }>, name = 'orders'): Promise<void> => {
    const orders = topic('orders', { paid }, { key: 'order' });
    const service = simService(cluster, name, { publishes: [orders] });
    await cluster.run(service.start());
    await cluster.run(service.close());
  };
  const first = z.object({ order: z.string(), total: z.int() });
  await start(first);
  await start(first.extend({ coupon: z.string().optional() }));
  await start(first);
  const refused = async (
    schema: z.ZodType<{ order: string }, { order: string }>,
    changes: readonly string[],
  ): Promise<void> => {
    await expect(start(schema)).rejects.toMatchObject({ code: 'ERR_CONFIG', details: { changes } });
  };
  await refused(z.object({ order: z.string(), total: z.string(), tax: z.int() }), [
    'paid.total: type was "integer", is "string"',
    'paid.total: minimum was -9007199254740991, is absent',
    'paid.total: maximum was 9007199254740991, is absent',
    'paid.coupon: was removed',
    'paid.tax: must be optional',
  ]);
  await expect(start(first, 'billing')).rejects.toThrow('is published by orders');
  // A date has no JSON Schema, so only its presence is compared.
  await refused(first.extend({ at: z.date() }), ['paid.coupon: was removed', 'paid.at: must be optional']);
});
