import { describe, expect, test } from 'vitest';

import { accessOf } from '../../../src/api/access.ts';
import { budgetOf } from '../../../src/base/budget.ts';
import type { MessageInit } from '../../../src/etcd/messages.ts';
import { ADMINS, ALL, bytes, HandlerClient, restrictedClient, settle, startCluster, textOf } from './handler-client.ts';

const [a, b] = [bytes('a'), bytes('b')];
const DENIED = { status: 'PERMISSION_DENIED', message: 'etcdserver: permission denied' };

async function putNumbers(client: HandlerClient, count: number): Promise<void> {
  for (let from = 0; from < count; from += 100) {
    const success = Array.from({ length: 100 }, (_, at) => ({
      requestPut: { key: bytes(`k${10_000 + from + at}`), value: bytes(String(20_000 - from - at)) },
    }));
    await client.call('Txn', { success });
  }
}

describe('a range of several pages', () => {
  test('shows one revision while its keys are deleted', async () => {
    const cluster = await startCluster();
    const client = new HandlerClient(cluster);
    await putNumbers(client, 4100);
    const before = client.node.head().revision;
    // The read waits for memory after its first page: other ranges have all that it could take.
    const budget = budgetOf(client.node);
    const reserved = await settle(cluster, budget.reserve(budget.capacity));
    const passing = await settle(cluster, budget.reserve(Math.floor(budget.capacity / 16)));
    const read = client.begin('Range', ALL);
    const deletion = client.begin('DeleteRange', ALL);
    const first = await settle(cluster, Promise.race([read.then(() => 'read'), deletion.then(() => 'deletion')]));
    for (const hold of [reserved, passing]) hold.release();
    const { header, kvs, count, more } = await settle(cluster, read);
    expect(first).toBe('deletion');
    expect([header!.revision, kvs.length, count, more]).toEqual([before, 4100, 4100, false]);
  });

  test('is sorted and filtered as a whole before the limit applies', async () => {
    const client = new HandlerClient(await startCluster());
    await putNumbers(client, 2100);
    const newest = await client.put('k11500', 'z');
    const keys = async (options: MessageInit<'RangeRequest'>): Promise<unknown> => {
      const { kvs, more } = await client.call('Range', { ...ALL, limit: 2, ...options });
      return [...kvs.map(({ key }) => textOf(key)), more];
    };
    expect(await keys({ sortTarget: 'VALUE', sortOrder: 'ASCEND', keysOnly: true })).toEqual([
      'k12099',
      'k12098',
      true,
    ]);
    expect(await keys({ sortTarget: 'VERSION', sortOrder: 'DESCEND' })).toEqual(['k11500', 'k10000', true]);
    expect(await keys({ minModRevision: newest })).toEqual(['k11500', false]);
  });
});

test('an unknown sort option is refused', async () => {
  const client = new HandlerClient(await startCluster());
  await expect(client.call('Range', { ...ALL, sortTarget: 9 })).rejects.toThrow('etcdserver: invalid sort option');
});

test('a serializable read at a follower shows the write that the follower has answered', async () => {
  const cluster = await startCluster({ nodes: 3, writeMs: (name) => (name === 'n1' ? 50 : 0.3) });
  await cluster.run(cluster.leader!.node.transferLeadership('n2'));
  const client = new HandlerClient(cluster);
  const stale = { ...ALL, serializable: true };
  const reads = [
    () => client.begin('Range', stale),
    () => client.begin('Range', { key: a, serializable: true }),
    () => client.begin('Txn', { success: [{ requestRange: stale }] }),
  ];
  for (const read of reads) {
    const written = await cluster.run(client.begin('Put', { key: a }));
    expect(client.node.head().revision).toBeLessThan(written.header!.revision);
    expect((await cluster.run<{ header: unknown }>(read())).header).toEqual(written.header);
  }
});

test('without a leader, only serializable reads are answered', async () => {
  const cluster = await startCluster({ nodes: 3 });
  const client = new HandlerClient(cluster);
  await client.put('a');
  cluster.partition(['n1'], ['n2', 'n3']);
  await cluster.advance('5s');
  const stale = { ...ALL, serializable: true };
  expect(await client.call('Range', stale)).toMatchObject({ count: 1 });
  expect(await client.call('Txn', { success: [{ requestRange: stale }] })).toMatchObject({ succeeded: true });
  await expect(client.call('Range', ALL)).rejects.toThrow('etcdserver: no leader');
  await expect(client.call('Txn', { compare: [{ key: a }] })).rejects.toThrow('etcdserver: no leader');
});

describe('with an access policy', () => {
  test('each key of a request needs its permission', async () => {
    const client = await restrictedClient(await startCluster());
    const own = { key: bytes('app/'), rangeEnd: bytes('app0') };
    await client.put('app/1');
    expect(await client.call('Range', own)).toMatchObject({ count: 1 });
    const refused = [
      () => client.put('a'),
      () => client.call('Range', { key: a }),
      () => client.call('Range', ALL),
      () => client.call('DeleteRange', { ...ALL, prevKv: true }),
      () => client.call('Txn', { compare: [{ key: a, version: -1 }], success: [{ requestDeleteRange: own }] }),
      () => client.call('Txn', { failure: [{ requestTxn: { success: [{ requestRange: ALL }] } }] }),
      () => client.call('Compact', { revision: 2 }),
    ];
    for (const call of refused) await expect(call()).rejects.toMatchObject(DENIED);
  });

  test('the key of the policy can be neither read nor written', async () => {
    const cluster = await startCluster();
    const client = new HandlerClient(cluster);
    await cluster.run(accessOf(client.node)!.apply({ enforce: false, principals: ADMINS }));
    const key = bytes('_kvorum/access');
    expect(await client.keys()).toEqual([]);
    expect(await client.call('Range', { key })).toMatchObject({ count: 0 });
    const { responses } = await client.call('Txn', {
      success: [{ requestPut: { key: a } }, { requestRange: { key } }],
    });
    expect(responses[1]!.responseRange).toMatchObject({ count: 0 });
    await expect(client.call('Put', { key })).rejects.toMatchObject(DENIED);
    await expect(client.call('DeleteRange', { key })).rejects.toMatchObject(DENIED);
    expect(await client.call('DeleteRange', { key, rangeEnd: bytes('_kvorum/access\0') })).toMatchObject({
      deleted: 0,
    });
  });
});

describe('before the upgrade to feature level 5', () => {
  const start = async (): Promise<HandlerClient> =>
    new HandlerClient(await startCluster({ platform: (_, platform) => ({ ...platform, featureLevel: 4 }) }));

  test('the calls that older commands can express work', async () => {
    const client = await start();
    const { ID } = await client.call('LeaseGrant', { TTL: 60 });
    const revision = await client.put('a', '1', ID);
    const { succeeded, responses } = await client.call('Txn', {
      compare: [
        { key: a, target: 'LEASE', result: 'GREATER', lease: 0n },
        { key: a, target: 'VALUE', result: 'NOT_EQUAL', value: b },
      ],
      success: [
        { requestRange: { key: a } },
        { requestPut: { key: b } },
        { requestRange: { ...ALL, limit: 1 } },
        { requestRange: { ...ALL, countOnly: true } },
      ],
    });
    expect(succeeded).toBe(true);
    expect(responses).toMatchObject([
      { responseRange: { header: { revision }, kvs: [{ lease: ID }] } },
      { responsePut: { header: { revision: revision + 1 } } },
      { responseRange: { kvs: [{ key: a }], more: true, count: 2 } },
      { responseRange: { kvs: [], more: false, count: 2 } },
    ]);
    const sorted = await client.call('Txn', { success: [{ requestRange: { ...ALL, sortOrder: 'DESCEND' } }] });
    expect(sorted.responses[0]!.responseRange!.kvs).toMatchObject([{ key: b }, { key: a }]);
    const { key } = await client.call('Lock', { name: a, lease: ID });
    await client.call('Unlock', { key });
    expect(await client.call('DeleteRange', ALL)).toMatchObject({ deleted: 2 });
  });

  test('the other calls say that they need the upgrade, and have no effect', async () => {
    const client = await start();
    await client.put('a');
    const calls = [
      () => client.call('Put', { key: a, ignoreValue: true }),
      () => client.call('DeleteRange', { ...ALL, prevKv: true }),
      () => client.call('Txn', { success: [{ requestPut: { key: b } }, { requestRange: ALL }] }),
      () => client.call('LeaseGrant', { ID: 7n, TTL: 60 }),
    ];
    for (const call of calls) {
      await expect(call()).rejects.toMatchObject({
        status: 'FAILED_PRECONDITION',
        message: expect.stringContaining('feature level 5'),
      });
    }
    expect(await client.keys()).toEqual(['a']);
  });
});

test('writes whose calls have ended at a member without a leader do not overwrite later ones', async () => {
  const cluster = await startCluster({ nodes: 3 });
  const leader = cluster.node('n1').node.cluster().leader!;
  const [lost, other] = ['n1', 'n2', 'n3'].filter((name) => name !== leader) as [string, string];
  const [client, majority] = [new HandlerClient(cluster, lost), new HandlerClient(cluster, leader)];
  await majority.put('a', 'first');
  cluster.partition([lost], [leader, other]);
  await cluster.until(() => client.node.cluster().leader === null, 'the loss of the leader');
  client.timeoutMs = 60_000;
  const ended = new AbortController();
  const requestPut = { key: a, value: bytes('old') };
  const writes = Promise.allSettled([
    client.begin('Put', requestPut, ended.signal),
    client.begin('DeleteRange', { key: a }, ended.signal),
    client.begin('DeleteRange', ALL, ended.signal),
    client.begin('Txn', { success: [{ requestPut }] }, ended.signal),
    client.begin('Txn', { success: [{ requestTxn: { success: [{ requestPut }] } }] }, ended.signal),
  ]);
  const waiting = client.begin('Put', { key: b });
  await cluster.advance(5000);
  ended.abort();
  await majority.put('a', 'new');
  cluster.heal();
  await settle(cluster, waiting);
  expect((await settle(cluster, writes)).map(({ status }) => status)).not.toContain('fulfilled');
  expect(textOf((await majority.call('Range', { key: a })).kvs[0]!.value)).toBe('new');
});
