/** Decisions that rest on an absent key, while watch events are late and local reads are old. */
import { afterEach, beforeEach, expect, test } from 'vitest';

import { simCluster, type SimCluster } from '../../../src/testing/index.ts';
import { SimProcess } from '../sim-process.ts';
import { delayEvents, divertLocalReads } from './late-client.ts';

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
