import { DatabaseSync } from 'node:sqlite';
import { afterEach, beforeEach, expect, onTestFinished, test, vi } from 'vitest';
import * as z from 'zod';

import { Client } from '../../../src/client/client.ts';
import { KvorumError } from '../../../src/errors.ts';
import { sqlite, topic } from '../../../src/kit/index.ts';
import type { Database, Service } from '../../../src/kit/index.ts';
import { dropEvents, listParked, requestParked } from '../../../src/kit/topic/inspection.ts';
import { simCluster } from '../../../src/testing/index.ts';
import type { SimCluster } from '../../../src/testing/index.ts';
import { ShardSubscriber } from '../../../src/kit/topic/subscriber/shard-subscriber.ts';
import { SimProcess } from '../sim-process.ts';
import { kitEnvironment, simService } from '../sim.ts';
import { Publisher } from './publisher.ts';

const orderEvents = topic(
  'orders',
  {
    placed: z.object({ order: z.string(), n: z.int() }),
    paid: z.object({ order: z.string(), n: z.int() }),
  },
  { key: 'order' },
);

let cluster: SimCluster;
let publisher: Publisher;
/** Processed events of each key. */
let processed: Map<string, number[]>;
let errors: string[];

beforeEach(async () => {
  cluster = await simCluster({ seed: 21 });
  publisher = new Publisher(cluster.client());
  processed = new Map();
  errors = [];
});

afterEach(() => cluster.close());

interface Subscriber {
  readonly process: SimProcess;
  readonly service: Service;
}

/** Starts an instance in its own process. `before` runs before an event counts as processed. */
async function subscribe(
  before?: (event: { key: string; data: { n: number } }, process: SimProcess) => unknown,
): Promise<Subscriber> {
  const process = new SimProcess(cluster);
  const service = process.service('billing', { onError: (error) => errors.push((error as Error).message) });
  service.on(orderEvents.placed, async (event) => {
    await before?.(event, process);
    processed.set(event.key, [...(processed.get(event.key) ?? []), event.data.n]);
  });
  await cluster.run(service.start());
  return { process, service };
}

const KEYS = ['a', 'b', 'c', 'd'];
const publish = (n: number, keys = KEYS): Promise<void> =>
  cluster.run(publisher.publish(orderEvents.placed, ...keys.map((order) => ({ order, n }))));
/** Waits until each key has processed the event `n`. */
const reached = (n: number, keys = KEYS): Promise<void> =>
  cluster.until(
    () => keys.every((key) => processed.get(key)?.includes(n)),
    `event ${n} of ${keys.join(', ')}`,
    200_000,
  );
const expected = (last: number): Record<string, number[]> =>
  Object.fromEntries(KEYS.map((key) => [key, Array.from({ length: last }, (_, i) => i + 1)]));

/** Events may repeat after a crash, but none is skipped. */
function expectNoGap(last: number): void {
  for (const [key, numbers] of processed) {
    expect([...new Set(numbers)], key).toEqual(expected(last)[key]);
    for (const [i, n] of numbers.entries()) expect(n, key).toBeLessThanOrEqual((numbers[i - 1] ?? 0) + 1);
  }
}

test('a subscriber gets the events after its start, in the order of each key', async () => {
  await publish(0);
  const { service: first } = await subscribe();
  const { service: second } = await subscribe();
  for (let n = 1; n <= 5; n++) {
    await publish(n);
    await cluster.run(publisher.publish(orderEvents.paid, { order: 'a', n }));
  }
  await reached(5);
  expect(Object.fromEntries(processed)).toEqual(expected(5));
  await cluster.run(Promise.all([first.close(), second.close()]));
  expect(errors).toEqual([]);
});

test('events that were published while all instances were down are processed after the restart', async () => {
  const { service } = await subscribe();
  await publish(1);
  await reached(1);
  await cluster.run(service.close());
  for (let n = 2; n <= 4; n++) await publish(n);
  await subscribe();
  await reached(4);
  expect(Object.fromEntries(processed)).toEqual(expected(4));
});

test('no event is skipped and each key keeps its order when instances crash, pause and hand over', async () => {
  const instances = [await subscribe(), await subscribe()];
  let n = 0;
  for (let round = 0; round < 6; round++) {
    for (let i = 0; i < 5; i++) {
      await publish(++n);
      await cluster.advance(cluster.random.float() * 20);
    }
    const { process, service } = instances.shift()!;
    if (round % 3 === 0) void process.kill();
    else if (round % 3 === 1) process.pause();
    else await cluster.run(service.close());
    instances.push(await subscribe());
    if (round % 3 === 1) {
      await cluster.advance(12_000);
      process.resume();
    }
  }
  await reached(n);
  expectNoGap(n);
});

test('an event that fails waits with the later events of its key, and all others continue', async () => {
  let failures = 0;
  await subscribe(({ key, data }) => {
    if (key === 'a' && data.n === 2 && failures < 3) {
      failures++;
      throw new Error('the bank is closed');
    }
  });
  for (let n = 1; n <= 4; n++) await publish(n);
  await reached(4, ['b', 'c', 'd']);
  expect(processed.get('a')).toEqual([1]);
  await reached(4);
  expect(Object.fromEntries(processed)).toEqual(expected(4));
  expect(errors).toEqual(Array.from({ length: 3 }, () => 'the bank is closed'));
});

test('an event that ends its process is parked after three processes, and the others continue', async () => {
  let deaths = 0;
  const deadly = async (event: { key: string; data: { n: number } }, process: SimProcess): Promise<void> => {
    if (event.key !== 'a' || event.data.n !== 3) return;
    deaths++;
    await process.kill();
  };
  await subscribe(deadly);
  await publish(1);
  await publish(2);
  await reached(2);
  await publish(3);
  await publish(4);
  for (let i = 0; i < 3; i++) {
    await cluster.until(() => deaths === i + 1, `death ${i + 1}`);
    await subscribe(deadly);
  }
  await reached(4, ['b', 'c', 'd']);
  expect(deaths).toBe(3);
  // Its last attempts. Something else could have ended the processes.
  for (let i = 4; i <= 6; i++) {
    await cluster.until(() => deaths === i, `death ${i}`, 120_000);
    await subscribe(deadly);
  }
  await publish(5);
  await reached(5, ['b', 'c', 'd']);
  // Longer than the pause before another attempt would be.
  await cluster.advance(100_000);
  expect([deaths, processed.get('a')]).toEqual([6, [1, 2]]);
});

test('events continue after a minute without a majority', async () => {
  await subscribe();
  await publish(1);
  await reached(1);
  const [, ...others] = cluster.nodes;
  for (const node of others) node.pause();
  await cluster.advance(60_000);
  for (const node of others) node.resume();
  await cluster.until(() => cluster.leader !== null, 'a leader');
  await publish(2);
  await reached(2);
  expectNoGap(2);
});

test('a subscriber that was paused while the history was compacted misses nothing', async () => {
  const { process } = await subscribe();
  await publish(1);
  await reached(1);
  process.pause();
  await publish(2);
  const client = cluster.client();
  const { revision } = await cluster.run(client.put('x', 'y'));
  await cluster.run(client.compact(revision));
  process.resume();
  await publish(3);
  await reached(3);
  expectNoGap(3);
});

/** Starts an instance of a version that handles these events. */
async function startVersion(
  names: readonly ('placed' | 'paid')[],
  handler: (event: string, key: string) => void,
  db?: Database,
): Promise<Service> {
  const service = simService(cluster, 'billing', { db, onError: (error) => errors.push((error as Error).message) });
  for (const name of names) service.on(orderEvents[name], ({ key }) => handler(name, key));
  await cluster.run(service.start());
  return service;
}

const ORDERS = Array.from({ length: 20 }, (_, i) => `o${i}`);

test('an older version leaves the events of a new handler to the newer version', async () => {
  const handled: string[] = [];
  const handler = (event: string, key: string): void => void handled.push(`${event} ${key}`);
  const old = [await startVersion(['placed'], handler), await startVersion(['placed'], handler)];
  await cluster.advance(10_000);
  await startVersion(['placed', 'paid'], handler);
  for (const type of [orderEvents.paid, orderEvents.placed]) {
    await cluster.run(publisher.publish(type, ...ORDERS.map((order) => ({ order, n: 1 }))));
  }
  await cluster.advance(2000);
  for (const service of old) await cluster.run(service.close());
  await cluster.until(() => handled.length >= 40, 'all events', 30_000);
  expect(handled.toSorted()).toEqual(ORDERS.flatMap((key) => [`paid ${key}`, `placed ${key}`]).toSorted());
  for (const key of ORDERS) expect(handled.indexOf(`paid ${key}`)).toBeLessThan(handled.indexOf(`placed ${key}`));
  expect(errors).toEqual([]);
});

test('the events of a removed handler block their keys until an operator drops them', async () => {
  const handled: string[] = [];
  const handler = (event: string, key: string): void => void handled.push(`${event} ${key}`);
  const old = await startVersion(['placed', 'paid'], handler);
  await cluster.advance(10_000);
  await startVersion(['placed'], handler);
  await cluster.advance(70_000);
  for (const type of [orderEvents.paid, orderEvents.placed]) {
    await cluster.run(publisher.publish(type, ...ORDERS.map((order) => ({ order, n: 1 }))));
  }
  await cluster.advance(2000);
  await cluster.run(old.close());
  await cluster.run(publisher.publish(orderEvents.paid, ...ORDERS.map((order) => ({ order, n: 2 }))));
  await cluster.advance(10_000);
  expect(await cluster.run(listParked(cluster.client(), 'billing'))).toHaveLength(20);
  await cluster.run(dropEvents(cluster.client(), { service: 'billing', topic: 'orders', event: 'paid' }, 10_000));
  await cluster.advance(10_000);
  expect(handled.filter((event) => event.startsWith('placed'))).toHaveLength(20);
  expect(await cluster.run(listParked(cluster.client(), 'billing'))).toEqual([]);
});

test('an instance that cannot store its list of events while it starts reports the cluster', async () => {
  const { put } = Client.prototype;
  const spy = vi.spyOn(Client.prototype, 'put').mockImplementation(function (this: Client, key, ...rest) {
    return String(key).startsWith('kit/s/billing/h/')
      ? Promise.reject(new KvorumError('ERR_UNAVAILABLE', 'no majority'))
      : put.call(this, key, ...rest);
  });
  onTestFinished(() => spy.mockRestore());
  const service = simService(cluster, 'billing', {
    onError: (error) => errors.push((error as Error).message),
  });
  service.on(orderEvents.placed, () => undefined);
  await cluster.run(service.start());
  expect(errors).toEqual([expect.stringContaining('the cluster does not answer')]);
});

test.each(['with', 'without'])(
  'parked events outlive a version without their handler, %s a database',
  async (variant) => {
    const connection = new DatabaseSync(':memory:');
    const db = variant === 'with' ? sqlite(connection, { environment: kitEnvironment(cluster) }) : undefined;
    const handled: string[] = [];
    const newer = await startVersion(
      ['placed', 'paid'],
      () => {
        throw new Error('the bank is closed');
      },
      db,
    );
    await cluster.run(publisher.publish(orderEvents.paid, ...ORDERS.map((order) => ({ order, n: 1 }))));
    await cluster.advance(10_000);
    await cluster.run(newer.close());
    const older = await startVersion(['placed'], (_, key) => handled.push(key), db);
    await cluster.advance(60_000);
    const parked = await cluster.run(listParked(cluster.client(), 'billing'));
    expect(parked.map(({ key }) => key).toSorted()).toEqual(ORDERS.toSorted());
    const request = { service: 'billing', topic: 'orders', key: 'o0' };
    expect(await cluster.run(requestParked(cluster.client(), 'drop', request, 10_000))).toBe(true);
    await cluster.run(older.close());
    await startVersion(['placed', 'paid'], (_, key) => handled.push(key), db);
    await cluster.until(() => handled.length === 19, 'the parked events', 60_000);
    expect(handled.toSorted()).toEqual(ORDERS.slice(1).toSorted());
    connection.close();
  },
);

test.each(['with', 'without'])(
  'the parked events of a removed handler are dropped together, %s a database',
  async (variant) => {
    const connection = new DatabaseSync(':memory:');
    const db = variant === 'with' ? sqlite(connection, { environment: kitEnvironment(cluster) }) : undefined;
    const fail = (): never => {
      throw new Error('the bank is closed');
    };
    const broken = await startVersion(['placed', 'paid'], fail, db);
    const { paid, placed } = orderEvents;
    for (const type of [paid, paid, paid, placed, paid]) {
      await cluster.run(publisher.publish(type, ...ORDERS.map((order) => ({ order, n: 1 }))));
    }
    await cluster.advance(10_000);
    await cluster.run(broken.close());
    const handled: string[] = [];
    const drop = (): Promise<unknown> =>
      dropEvents(cluster.client(), { service: 'billing', topic: 'orders', event: 'paid' }, 10_000);
    // The requests wait for the service.
    const dropped = drop();
    await cluster.advance(1000);
    const request = vi.spyOn(ShardSubscriber.prototype, 'request');
    await startVersion(['placed'], (_, key) => handled.push(key), db);
    await cluster.advance(10_000);
    // Each request is performed once, not for every shard that opens.
    expect(request).toHaveBeenCalledTimes(20);
    request.mockRestore();
    expect(await cluster.run(dropped)).toEqual({ requested: 20, dropped: 20 });
    expect(handled.toSorted()).toEqual(ORDERS.toSorted());
    // That includes the last event of each key, after one with another name.
    expect(await cluster.run(drop())).toEqual({ requested: 0, dropped: 0 });
    connection.close();
  },
);
