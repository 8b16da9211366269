/** Decisions that rest on an absent key, while watch events are late and local reads are old. */
import { afterEach, beforeEach, expect, test } from 'vitest';

import type { Run } from '../../../src/kit/index.ts';
import { ServiceKeys } from '../../../src/kit/keys.ts';
import { simCluster, type SimCluster } from '../../../src/testing/index.ts';
import { SimProcess } from '../sim-process.ts';
import { delayEvents, divertLocalReads, holdLists, loseEvents } from './late-client.ts';

let cluster: SimCluster;
let process: SimProcess;
let eventDelayMs: number;

beforeEach(async () => {
  cluster = await simCluster({ nodes: 1 });
  process = new SimProcess(cluster);
  eventDelayMs = 0;
  divertLocalReads(process.client, 'oldest');
  delayEvents(process.client, process.environment, () => eventDelayMs);
});

afterEach(() => cluster.close());

test('a message that was accepted before the timeout wins, although its event comes after it', async () => {
  const orders = process.service('orders');
  const results: unknown[] = [];
  const flow = orders.flow('order', async (run) => void results.push(await run.waitFor('paid', { timeout: '1s' })));
  await cluster.run(orders.start());
  await cluster.advance('1s');
  await cluster.run(orders.startRun(flow, '1', null));
  await cluster.advance(500);
  eventDelayMs = 3000;
  await cluster.run(orders.send(flow, '1', 'paid', 900));
  await cluster.advance('5s');
  expect(results).toEqual([{ data: 900 }]);
});

test('a run that begins between a gap of the watch and its scan gets the message of the gap', async () => {
  const [slot, scan] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
  const { allTimers } = new ServiceKeys('orders');
  let phase: 'before' | 'gap' | 'after' = 'before';
  loseEvents(process.client, () => phase === 'gap');
  holdLists(process.client, ({ start }) =>
    phase !== 'before' && String(start).startsWith(allTimers) ? scan.promise : undefined,
  );
  const orders = process.service('orders', { onError: () => undefined });
  // So many messages that the run gets a further message by its id, instead of listing them.
  const items = Array.from({ length: 10 }, (_, n) => n);
  const taken: unknown[] = [];
  const work = async (run: Run): Promise<void> => {
    if (run.id === 'first') return await run.step('take the slot', () => slot.promise);
    await run.waitFor('last');
    while (taken.length < items.length) taken.push((await run.waitFor('item'))?.data);
  };
  const flow = orders.flow('order', work, { concurrency: 1 });
  await cluster.run(orders.start());
  for (const id of ['first', 'queued']) {
    await cluster.advance('1s');
    await cluster.run(orders.startRun(flow, id, null));
  }
  for (const item of items) {
    await cluster.advance(50);
    if (item === items.at(-1)) phase = 'gap';
    await cluster.run(orders.send(flow, 'queued', 'item', item));
  }
  await cluster.advance('2s');
  phase = 'after';
  slot.resolve();
  await cluster.advance('1s');
  await cluster.run(orders.send(flow, 'queued', 'last', null));
  await cluster.advance('1s');
  scan.resolve();
  await cluster.advance('5s');
  expect(taken).toEqual(items);
});
