/** Tests on simulated time when a draining owner writes the notice that senders of 0.10.0 read. */
import { expect, onTestFinished, test, vi } from 'vitest';

import { shardOfKey } from '../../../src/base/key-hash.ts';
import { utf8 } from '../../../src/base/utf8.ts';
import { fails } from '../fake-transport.ts';
import { SHARDS } from './fake-cluster.ts';
import { owner } from './forwarding-owner.ts';

/** Returns an owner with a request of `ms` for each of two shards. The first shard drains. */
async function draining(ms: number) {
  const made = await owner();
  const { send, rebalance, time, cluster, instance } = made;
  cluster.grant(shardOfKey('43', SHARDS), instance.lease);
  await time.pass(1);
  for (const key of ['42', '43']) send({ ms, key });
  await time.pass(0);
  rebalance();
  const drainSecond = (): void => cluster.drain(shardOfKey('43', SHARDS));
  return { ...made, drainSecond, key: `_kvorum/services/orders.draining/${instance.lease}/admitting` };
}

test('slow drains write one empty notice, before a sender reads it', async () => {
  const { time, node, cluster, instance, key, drainSecond } = await draining(8000);
  await time.pass(300);
  expect(cluster.keys.get(key)).toMatchObject({ value: utf8('[]'), lease: instance.lease });
  drainSecond();
  await time.pass(10_000);
  expect(node.of('put')).toHaveLength(1);
});

test('a short drain writes no notice, but a later slow drain does', async () => {
  const { send, time, node, drainSecond } = await draining(200);
  await time.pass(5000);
  expect(node.of('put')).toEqual([]);
  send({ ms: 1000, key: '43' });
  await time.pass(0);
  drainSecond();
  await time.pass(300);
  expect(node.of('put')).toHaveLength(1);
});

test('an owner that may not write its notice warns once, and tries once for each drain', async () => {
  const warn = vi.spyOn(process, 'emitWarning').mockReturnValue();
  onTestFinished(() => warn.mockRestore());
  const { time, node, drainSecond } = await draining(8000);
  node.always('put', fails('ERR_FORBIDDEN'));
  await time.pass(3000);
  drainSecond();
  await time.pass(3000);
  expect(node.of('put')).toHaveLength(2);
  expect(warn.mock.calls.map(([message]) => message)).toEqual([expect.stringContaining('orders.draining')]);
});
