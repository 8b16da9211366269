/** Handlers that need another service, while its circuit breaker is open. */
import { DatabaseSync } from 'node:sqlite';
import { afterEach, beforeEach, expect, test } from 'vitest';

import { KvorumError } from '../../../src/errors.ts';
import { sqlite } from '../../../src/kit/index.ts';
import { shardOf } from '../../../src/kit/keys.ts';
import { listParked, replayDead } from '../../../src/kit/topic/inspection.ts';
import { simCluster } from '../../../src/testing/index.ts';
import type { SimCluster } from '../../../src/testing/index.ts';
import { kitEnvironment, simService } from '../sim.ts';
import { Publisher } from './publisher.ts';
import { keysOfOneShard, orderEvents } from './sqlite-subscriber.ts';

/** With counted attempts, an event has failed 7 times by then. */
const OUTAGE_MS = 150_000;

let cluster: SimCluster;
let connection: DatabaseSync;

beforeEach(async () => {
  cluster = await simCluster({ seed: 53, nodes: 1 });
  connection = new DatabaseSync(':memory:');
});

afterEach(() => {
  cluster.close();
  connection.close();
});

/** Starts a subscriber that calls `handler`, and publishes an event for each key. */
async function begin(
  variant: string,
  keys: readonly string[],
  handler: (key: string) => void,
  environment = kitEnvironment(cluster),
): Promise<void> {
  const db = variant === 'with' ? sqlite(connection, { environment: kitEnvironment(cluster) }) : undefined;
  const billing = simService(cluster, 'billing', { db, environment, onError: () => undefined });
  billing.on(orderEvents.paid, ({ key }) => handler(key));
  await cluster.run(billing.start());
  const publisher = new Publisher(cluster.client(), kitEnvironment(cluster).wallNow());
  await cluster.run(publisher.publish(orderEvents.paid, ...keys.map((order) => ({ order }))));
}

test.each(['with', 'without'])(
  'events outlast an open circuit breaker, and other keys continue, %s a database',
  async (variant) => {
    const [blocked, free] = keysOfOneShard(2) as [string, string];
    const handled: string[] = [];
    let isOpen = true;
    let calls = 0;
    await begin(variant, [blocked, free], (key) => {
      if (key === blocked) calls++;
      if (key === blocked && isOpen) throw new KvorumError('ERR_BREAKER_OPEN', 'the breaker of "bank" is open');
      handled.push(key);
    });
    await cluster.until(() => handled.length === 1, 'the other key', 10_000);
    await cluster.advance(OUTAGE_MS);
    expect(handled).toEqual([free]);
    const parked = await cluster.run(listParked(cluster.client(), 'billing'));
    expect(parked).toMatchObject([{ key: blocked, attempts: 0, error: 'the breaker of "bank" is open' }]);
    expect(calls).toBeLessThan(50);
    isOpen = false;
    await cluster.until(() => handled.length === 2, 'the blocked key', 20_000);
  },
);

test('during an outage, only one of the events that wait for a service is tried at a time', async () => {
  const keys = keysOfOneShard(21);
  const [free] = keys;
  const handled: string[] = [];
  let isOpen = true;
  let calls = 0;
  let hasFailed = false;
  await begin('with', keys, (key) => {
    calls++;
    if (key === free && !hasFailed) {
      hasFailed = true;
      throw new Error('this event needs no other service');
    }
    if (key !== free && isOpen) {
      throw new KvorumError('ERR_BREAKER_OPEN', `call ${calls}: no`, { details: { refusedBy: 'breaker bank' } });
    }
    handled.push(key);
  });
  const changes = connection.prepare('select total_changes() as count');
  await cluster.advance(30_000);
  expect(handled).toEqual([free]);
  const before = { calls, changes: Number(changes.get()!['count']) };
  await cluster.advance(OUTAGE_MS);
  expect(calls - before.calls).toBeLessThan(15);
  expect(Number(changes.get()!['count']) - before.changes).toBeLessThan(50);
  isOpen = false;
  await cluster.until(() => handled.length === keys.length, 'all events', 70_000);
});

test('an event that keeps a circuit breaker open takes no second trial before the others', async () => {
  const keys = keysOfOneShard(5);
  const [bad] = keys;
  // The events take turns. With random pauses, any of them could be next when the breaker closes.
  const environment = { ...kitEnvironment(cluster), random: () => 0.9 };
  const trials: string[] = [];
  // By then, the pauses between two attempts are long.
  let openUntil = environment.now() + 60_000;
  await begin(
    'with',
    keys,
    (key) => {
      const isOpen = environment.now() < openUntil;
      if (!isOpen) trials.push(key);
      if (!isOpen && key === bad) openUntil = environment.now() + 10_000;
      if (isOpen || key === bad) throw new KvorumError('ERR_BREAKER_OPEN', 'the breaker of "bank" is open');
    },
    environment,
  );
  await cluster.until(() => keys.every((key) => key === bad || trials.includes(key)), 'the other events', 600_000);
  expect(trials.filter((key) => key === bad).length).toBeLessThan(2);
});

test('all dead events of a topic are replayed together', async () => {
  const keys = keysOfOneShard(3);
  const db = sqlite(connection, { environment: kitEnvironment(cluster) });
  await db.createTables();
  const insert = connection.prepare(`insert into kit_parked
    (service, topic, shard, position, key, body, attempts) values ('billing', 'orders', ?, ?, ?, ?, 10)`);
  for (const [i, key] of keys.entries()) {
    insert.run(shardOf(key), i + 1, key, JSON.stringify({ event: 'paid', key, data: { order: key }, at: 0 }));
  }
  const handled: string[] = [];
  await begin('with', [], (key) => handled.push(key));
  await cluster.advance(10_000);
  const replay = (topic: string): Promise<unknown> =>
    cluster.run(replayDead(cluster.client(), { service: 'billing', topic }, 10_000));
  expect(await replay('payments')).toEqual({ requested: 0, replayed: 0 });
  expect(handled).toEqual([]);
  expect(await replay('orders')).toEqual({ requested: 3, replayed: 3 });
  await cluster.until(() => handled.length === 3, 'the dead events', 10_000);
});
