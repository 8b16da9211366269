/**
 * Cost of a step and of an event, in calls to the cluster and in transactions of the database.
 * These counts limit the speed of the kit, and no test of its behaviour would notice a further one.
 */
import { DatabaseSync } from 'node:sqlite';
import { afterEach, beforeEach, expect, test } from 'vitest';
import * as z from 'zod';

import { transportRequestOf } from '../../src/testing/processes/transport-request.ts';
import type { TxnRequest } from '../../src/api/coordination.ts';
import { createClient } from '../../src/client/client.ts';
import { text } from '../../src/client/codec.ts';
import type { Client } from '../../src/client/index.ts';
import type { Database } from '../../src/kit/database/types.ts';
import { service, sqlite, topic } from '../../src/kit/index.ts';
import type { KitEnvironment } from '../../src/kit/index.ts';
import { simCluster } from '../../src/testing/index.ts';
import type { SimCluster } from '../../src/testing/index.ts';
import { SimTransport } from '../../src/testing/sim-transport.ts';
import { kitEnvironment } from './sim.ts';

type Counts = Record<string, number>;

let cluster: SimCluster;
let counts: Counts;
/** Puts in the transactions of the cluster. */
let puts: { readonly key: string; readonly bytes: number }[];
/** Most operations of a transaction of the cluster. */
let mostOperations: number;

beforeEach(async () => {
  cluster = await simCluster({ seed: 31, nodes: 1 });
  counts = {};
  puts = [];
  mostOperations = 0;
});

afterEach(() => cluster.close());

/** Counts the calls of methods by their names. */
function counted<T extends object>(target: T): T {
  return new Proxy(target, {
    get: (_, name) => {
      const member: unknown = Reflect.get(target, name, target);
      if (typeof member !== 'function') return member;
      return (...args: unknown[]): unknown => {
        const { method, request } = transportRequestOf(String(name), args);
        if (method === 'txn') {
          puts.push(...putsOf(request as TxnRequest));
          mostOperations = Math.max(mostOperations, (request as TxnRequest).then?.length ?? 0);
        }
        counts[method] = (counts[method] ?? 0) + 1;
        return Reflect.apply(member, target, args);
      };
    },
  });
}

function putsOf({ then = [] }: TxnRequest): typeof puts {
  return then.flatMap((step) => ('put' in step ? { key: String(step.put.key), bytes: step.put.value.length } : []));
}

function countedClient(): Client {
  const transports = cluster.nodes.map((node) => counted(new SimTransport(node)));
  return createClient(transports, text, { environment: kitEnvironment(cluster) });
}

test('a step takes one commit and no read, its run two more commits and one read', async () => {
  const orders = service('orders', { cluster: countedClient(), environment: kitEnvironment(cluster) });
  const steps = orders.flow('steps', async (run, count: number) => {
    for (let i = 0; i < count; i++) await run.step(`step-${i}`, () => i);
  });
  await cluster.run(orders.start());
  await cluster.advance(5000);
  const execute = async (count: number): Promise<Counts> => {
    counts = {};
    await cluster.run(orders.execute(steps, `of-${count}`, count));
    return counts;
  };
  // The first run opens the watch for results and their lease.
  await execute(1);
  expect(await execute(2)).toEqual({ txn: 4, list: 1 });
  expect(await execute(12)).toEqual({ txn: 14, list: 1 });
  await cluster.run(orders.close());
});

test('no timer of a run fires between its steps', async () => {
  const base = kitEnvironment(cluster);
  let fired = 0;
  const after: KitEnvironment['after'] = (delayMs, task) =>
    base.after(delayMs, () => {
      if (delayMs === 0) fired++;
      task();
    });
  const orders = service('orders', { cluster: countedClient(), environment: { ...base, after } });
  const steps = orders.flow('steps', async (run) => {
    const seen = new Set<number>();
    for (let i = 0; i < 10; i++) seen.add(await run.step(`step-${i}`, () => fired));
    return seen.size;
  });
  await cluster.run(orders.start());
  await cluster.advance(5000);
  expect(await cluster.run(orders.execute(steps, 'first'))).toBe(1);
  await cluster.run(orders.close());
});

test.each([false, true])('a run of 20 steps takes 22 commits of small puts (database: %s)', async (hasDatabase) => {
  const connection = new DatabaseSync(':memory:');
  const db = hasDatabase ? counted(sqlite(connection, { environment: kitEnvironment(cluster) })) : undefined;
  const orders = service('orders', { cluster: countedClient(), environment: kitEnvironment(cluster), db });
  const steps = orders.flow('steps', async (run) => {
    for (let i = 0; i < 20; i++) await run.step(`step-${i}`, () => i);
  });
  await cluster.run(orders.start());
  await cluster.advance(5000);
  await cluster.run(orders.execute(steps, 'first'));
  [counts, puts] = [{}, []];
  await cluster.run(orders.execute(steps, 'second'));
  // The relay polls the outbox. The others are 20 copies, the row of kit_runs, and the deletion.
  const { query: _, ...calls } = counts;
  expect(calls).toEqual({ txn: 22, list: 1, ...(hasDatabase && { transaction: 22 }) });
  const stamps = puts.filter(({ key }) => key.endsWith('/n'));
  // Quick steps keep the stamp, once they only add entries.
  expect(stamps.map(({ bytes }) => bytes <= 30)).toEqual(hasDatabase ? [true, true] : []);
  const [start, timer, begin, ...others] = puts.filter((each) => !stamps.includes(each));
  expect(begin!.bytes).toBeLessThan(200);
  puts = [start!, timer!, ...others];
  // The number of the last end is part of the last commit.
  if (hasDatabase) expect(puts.pop()!.key).toMatch(/\/copies\/ends\/\d+\/0$/u);
  // The run and its timer, all steps except the last, and the record.
  expect(puts.map(({ key }) => key.split('/')[3]).join('')).toBe(`fw${'f'.repeat(19)}d`);
  expect(puts.at(-1)!.bytes).toBeLessThan(500);
  expect(puts.reduce((sum, { bytes }) => sum + bytes, 0)).toBeLessThan(3040);
  await cluster.run(orders.close());
  connection.close();
});

test('a start and a message of a transaction share the commit of the outbox', async () => {
  const connection = new DatabaseSync(':memory:');
  const db = sqlite(connection, { environment: kitEnvironment(cluster) });
  const orders = service('orders', { cluster: countedClient(), environment: kitEnvironment(cluster), db });
  const checkout = orders.flow('checkout', async (run) => await run.waitFor('packed'));
  await cluster.run(orders.start());
  await cluster.advance(5000);
  const play = async (id: string): Promise<Counts> => {
    counts = {};
    await cluster.run(orders.tx((tx) => tx.start(checkout, id, null)));
    await cluster.advance(1000);
    await cluster.run(orders.tx((tx) => tx.send(checkout, id, 'packed')));
    await cluster.advance(1000);
    return counts;
  };
  // The first run opens the lease of results.
  await play('first');
  // The start, the wait, the message and the end.
  expect(await play('second')).toMatchObject({ txn: 4 });
  await cluster.run(orders.close());
  connection.close();
});

test('many starts of a transaction take one commit for each 55, also large ones', async () => {
  const connection = new DatabaseSync(':memory:');
  const db = sqlite(connection, { environment: kitEnvironment(cluster) });
  const orders = service('orders', { cluster: countedClient(), environment: kitEnvironment(cluster), db });
  // No instance has this flow, so the runs add no commits of their own.
  const checkout = { name: 'checkout' };
  await cluster.run(orders.start());
  await cluster.advance(5000);
  const startAll = async (ids: readonly string[], input: string): Promise<Counts> => {
    counts = {};
    await cluster.run(
      orders.tx((tx) => {
        for (const id of ids) tx.start(checkout, id, input);
      }),
    );
    await cluster.advance(1000);
    return counts;
  };
  const ids = Array.from({ length: 110 }, (_, i) => `${i}`);
  expect(await startAll(ids, '')).toMatchObject({ txn: 2 });
  expect(await startAll(['a', 'b'], 'x'.repeat(500_000))).toMatchObject({ txn: 1 });
  const { entries } = await cluster.run(cluster.client().keys({ prefix: 'kit/s/orders/f/', limit: 1000 }));
  expect(entries).toHaveLength(112);
  await cluster.run(orders.close());
  connection.close();
});

test('events of one transaction and one shard take one commit and three transactions', async () => {
  const events = topic('orders', { paid: z.object({ order: z.string() }) }, { key: 'order' });
  const connection = new DatabaseSync(':memory:');
  const db: Database = counted(sqlite(connection, { environment: kitEnvironment(cluster) }));
  const orders = service('orders', { cluster: countedClient(), environment: kitEnvironment(cluster), db });
  let handled = 0;
  orders.on(events.paid, () => void handled++);
  await cluster.run(orders.start());
  await cluster.advance(5000);
  const publish = async (count: number): Promise<Counts> => {
    const before = handled;
    counts = {};
    const publishAll = orders.tx((tx) => {
      for (let i = 0; i < count; i++) tx.publish(events.paid, { order: 'a' });
    });
    await cluster.run(publishAll);
    await cluster.until(() => handled === before + count, 'the events', 5000);
    return counts;
  };
  // The first event also counts the start of this owner.
  await publish(1);
  for (const count of [1, 20]) {
    const { query, ...writes } = await publish(count);
    // The transactions publish, place and handle the events.
    expect(writes).toEqual({ transaction: 3, txn: 1 });
    // The relay looks for rows of other instances every 10 ms.
    expect(query ?? 0).toBeLessThan(2);
  }
  // They share three entries.
  expect(await publish(250)).toMatchObject({ txn: 1 });
  await cluster.run(orders.close());
  connection.close();
});

test('steady events wait neither for a renewal of their topic nor for a large report of positions', async () => {
  const events = topic('orders', { paid: z.object({ order: z.int() }) }, { key: 'order' });
  const connection = new DatabaseSync(':memory:');
  const db: Database = counted(sqlite(connection, { environment: kitEnvironment(cluster) }));
  const orders = service('orders', { cluster: countedClient(), environment: kitEnvironment(cluster), db });
  let handled = 0;
  orders.on(events.paid, () => void handled++);
  await cluster.run(orders.start());
  // After the first report, which has all shards.
  await cluster.advance(6000);
  const publishAll = orders.tx((tx) => {
    for (let order = 0; order < 100; order++) tx.publish(events.paid, { order });
  });
  await cluster.run(publishAll);
  await cluster.until(() => handled === 100, 'the events', 5000);
  [puts, mostOperations] = [[], 0];
  // The first round of the cleaner stores the subscriber in the database.
  await cluster.advance(6000);
  expect(puts.filter(({ key }) => key.includes('/c/')).length).toBeGreaterThan(64);
  expect(mostOperations).toBe(32);
  const publish = async (): Promise<void> => {
    await cluster.run(orders.publish(events.paid, { order: 0 }));
    await cluster.advance(1000);
  };
  // The relay counts the entries of the topic before this event, and then within every 10 s.
  await publish();
  counts = {};
  for (let i = 0; i < 12; i++) await publish();
  expect(handled).toBe(113);
  // A count in front of an event would end the transaction that places it, and need another one.
  expect(counts['transaction']).toBe(12 * 3);
  await cluster.run(orders.close());
  connection.close();
});
