import { expect, test, vi } from 'vitest';

import type { SimCluster } from '../../../src/testing/index.ts';
import { bytes, HandlerClient, startCluster, textOf, until } from './handler-client.ts';

const name = bytes('x');

/** Returns a client with the leases 1, 2 and 3. Lease 1 holds the name. */
async function holding(cluster: SimCluster, member = 'n1'): Promise<HandlerClient> {
  const client = new HandlerClient(cluster, member);
  for (const ID of [1n, 2n, 3n]) await client.call('LeaseGrant', { ID, TTL: 60 });
  await client.call('Campaign', { name, lease: 1n, value: bytes('first') });
  return client;
}

test('waiters get the lock in their order, also after the leader has crashed', async () => {
  const cluster = await startCluster({ nodes: 3 });
  const leader = cluster.leader!;
  const client = await holding(cluster, cluster.nodes.find((node) => node !== leader)!.name);
  const holders: string[] = [];
  for (const lease of [3n, 2n]) {
    void client.begin('Lock', { name, lease }).then(({ key }) => holders.push(textOf(key)));
    await cluster.advance(100);
  }
  leader.crash();
  await cluster.advance('5s');
  for (const [key, expected] of Object.entries({ 'x/1': ['x/3'], 'x/3': ['x/3', 'x/2'] })) {
    await client.call('Unlock', { key: bytes(key) });
    await cluster.advance(100);
    expect(holders).toEqual(expected);
  }
});

test('a cancelled waiter leaves the queue, and a cancelled repetition leaves the lock held', async () => {
  const cluster = await startCluster();
  const client = await holding(cluster);
  const abort = new AbortController();
  const waiter = client.begin('Lock', { name, lease: 2n }, abort.signal);
  await cluster.advance(100);
  expect(await client.keys()).toEqual(['x/1', 'x/2']);
  abort.abort();
  await cluster.run(Promise.allSettled([waiter, client.begin('Lock', { name, lease: 1n }, abort.signal)]));
  expect(await client.keys()).toEqual(['x/1']);
});

test('a waiter whose lease has ended does not get the lock', async () => {
  const cluster = await startCluster();
  const client = await holding(cluster);
  const outcome = client.begin('Lock', { name, lease: 2n }).catch((error: Error) => error.message);
  await cluster.advance(100);
  for (const ID of [2n, 1n]) await client.call('LeaseRevoke', { ID });
  expect(await cluster.run(outcome)).toBe('mutex: session is expired');
});

test('an observer that lags behind a compaction continues with the present leader', async () => {
  const cluster = await startCluster();
  const client = await holding(cluster);
  const observer = client.stream('Observe', { name });
  observer.pause();
  await until(cluster, () => observer.responses.length === 1, 'the first leader');
  await client.call('LeaseRevoke', { ID: 1n });
  const { header } = await client.call('Campaign', { name, lease: 2n, value: bytes('second') });
  await client.call('Compact', { revision: header!.revision });
  observer.resume();
  await until(cluster, () => observer.responses.length === 2, 'the second leader');
  expect(observer.responses.map(({ kv }) => textOf(kv!.value))).toEqual(['first', 'second']);
});

test('Resign needs no transaction, and deletes only the key of its own campaign', async () => {
  const cluster = await startCluster();
  const client = await holding(cluster);
  const { leader } = await client.call('Campaign', { name, lease: 1n, value: bytes('first') });
  await client.call('Resign', { leader: { ...leader!, rev: leader!.rev + 1 } });
  expect(await client.keys()).toEqual(['x/1']);
  const txn = vi.spyOn(cluster.node('n1').node, 'txn');
  await client.call('Resign', { leader });
  expect([await client.keys(), txn.mock.calls.length]).toEqual([[], 0]);
});

test('Resign deletes a key that has changed since this member has read it', async () => {
  const cluster = await startCluster();
  const client = await holding(cluster);
  const { leader } = await client.call('Campaign', { name, lease: 1n, value: bytes('first') });
  const { node } = cluster.node('n1');
  const before = await cluster.run(node.get('x/1'));
  await client.call('Proclaim', { leader, value: bytes('second') });
  const get = vi.spyOn(node, 'get').mockResolvedValueOnce(before);
  await client.call('Resign', { leader });
  expect([get.mock.calls.length, await client.keys()]).toEqual([1, []]);
});
