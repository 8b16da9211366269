/** Tests the conditions of `cluster.until` and `VirtualTime.run`. */
import { afterEach, beforeEach, expect, test } from 'vitest';

import { simCluster, VirtualTime } from '../../src/testing/index.ts';
import type { SimCluster } from '../../src/testing/index.ts';

let cluster: SimCluster;

beforeEach(async () => {
  cluster = await simCluster({ seed: 1, nodes: 1 });
});

afterEach(() => cluster.close());

test.for([
  ['is never true', () => Promise.resolve(false)],
  ['never settles', () => new Promise<boolean>(() => undefined)],
] as const)('an asynchronous condition that %s fails at the limit', async ([, condition]) => {
  const began = cluster.now;
  await expect(cluster.until(condition, 'paid', 1000)).rejects.toThrow('paid: not reached within 1000 virtual');
  expect(cluster.now - began).toBeLessThanOrEqual(1000.001);
});

test.for(['awaits a call', 'advances time itself'])('time passes while a condition %s', async (kind) => {
  const client = cluster.client();
  const began = cluster.now;
  cluster.time.schedule(500, () => void client.put('order', 'paid'));
  const read = () => (kind === 'awaits a call' ? client.get('order') : cluster.run(client.get('order')));
  await cluster.until(async () => (await read()) !== null, 'paid');
  expect(cluster.now - began).toBeGreaterThanOrEqual(500);
  expect(cluster.now - began).toBeLessThan(1000);
});

test('the rejection of a condition fails the wait', async () => {
  await expect(cluster.until(() => Promise.reject(new Error('no table')), 'paid')).rejects.toThrow('paid: no table');
});

test('a synchronous condition ends the wait at the event that makes it true', async () => {
  const time = new VirtualTime();
  for (const ms of [1, 2, 3]) time.schedule(ms, () => undefined);
  await time.run(() => time.executed === 2, 10);
  expect([time.now, time.executed]).toEqual([2, 2]);
});

test('VirtualTime.run awaits a condition, also if only a later call returns a promise', async () => {
  const time = new VirtualTime();
  time.schedule(5, () => undefined);
  await time.run(() => time.now > 0 && Promise.resolve(time.now > 30), 100);
  expect(time.now).toBe(35);
});
