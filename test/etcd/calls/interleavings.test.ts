/** Calls of etcd's API that meet a compaction, a lagging member or a lost link. */
import { describe, expect, test } from 'vitest';

import { KvorumError } from '../../../src/errors.ts';
import { toEtcdError } from '../../../src/etcd/errors.ts';
import { ALL, bytes, HandlerClient, settle, startCluster, until } from './handler-client.ts';

describe('a compaction between the pages of a range', () => {
  /** Reads 2,100 keys. The history is compacted after the first page. */
  async function readBesideCompaction(isPinned: boolean) {
    const cluster = await startCluster();
    const client = new HandlerClient(cluster);
    for (let from = 0; from < 2100; from += 100) {
      const success = Array.from({ length: 100 }, (_, at) => ({ requestPut: { key: bytes(`k${from + at}`) } }));
      await client.call('Txn', { success });
    }
    const { node } = cluster.node('n1');
    const before = node.head().revision;
    const list = node.list.bind(node);
    node.list = async (options) => {
      const page = await list(options);
      if (page.revision === before) await node.compact((await node.put('later', '')).revision);
      return page;
    };
    return { before, read: settle(cluster, client.begin('Range', { ...ALL, revision: isPinned ? before : 0 })) };
  }

  test('does not fail a read of the current revision', async () => {
    const { before, read } = await readBesideCompaction(false);
    const { header, kvs, count } = await read;
    expect([header!.revision, kvs.length, count]).toEqual([before + 1, 2101, 2101]);
  });

  test('fails a read of the compacted revision', async () => {
    const { read } = await readBesideCompaction(true);
    await expect(read).rejects.toThrow('required revision has been compacted');
  });
});

test.each([
  ['is confirmed once', null, 1],
  ['waits for a member that lacks its revision', 'ERR_FUTURE_REVISION', 5],
  ['waits for a member that loads a snapshot', 'ERR_OVERLOADED', 5],
] as const)('a range of several pages %s', async (_, staleError, confirmations) => {
  const cluster = await startCluster();
  const client = new HandlerClient(cluster);
  for (let from = 0; from < 1100; from += 100) {
    const success = Array.from({ length: 100 }, (_, at) => ({ requestPut: { key: bytes(`k${from + at}`) } }));
    await client.call('Txn', { success });
  }
  const { node } = cluster.node('n1');
  const list = node.list.bind(node);
  let confirmed = 0;
  node.list = async (options) => {
    if (options?.consistency !== 'stale') confirmed++;
    else if (staleError !== null) throw new KvorumError(staleError, 'not yet');
    return await list(options);
  };

  const { kvs } = await settle(cluster, client.begin('Range', ALL));
  expect([kvs.length, confirmed]).toEqual([1100, confirmations]);
});

test('progress at a lagging member is not below the revision from which a watch has resumed', async () => {
  const cluster = await startCluster({ nodes: 3 });
  cluster.partition(['n1'], ['n2', 'n3']);
  await cluster.advance('5s');
  const other = new HandlerClient(cluster, 'n2');
  await other.put('a');
  const received = await other.put('a');
  const stream = new HandlerClient(cluster).stream('Watch');
  stream.write({ createRequest: { ...ALL, startRevision: received + 1 } });
  stream.write({ progressRequest: {} });
  await until(cluster, () => stream.responses.length > 0, 'the creation');
  cluster.heal();
  await until(cluster, () => stream.responses.length === 2, 'the progress');
  expect(stream.responses[1]).toMatchObject({ watchId: -1n, header: { revision: received } });
});

describe('an agent that loses its member', () => {
  const LOST = 'etcdserver: request timed out, possibly due to connection lost';

  async function startAgent() {
    const cluster = await startCluster();
    cluster.add('agent', { role: 'agent' });
    await cluster.start();
    return { cluster, client: new HandlerClient(cluster, 'agent') };
  }

  test('does not answer an applied write with "no leader", which means that nothing was written', async () => {
    const { cluster, client } = await startAgent();
    const member = cluster.node('n1');
    const put = member.node.put.bind(member.node);
    member.node.put = async (key, value, options) => {
      const answer = await put(key, value, options);
      member.crash();
      return answer;
    };
    await expect(client.put('a')).rejects.toThrow(LOST);
  });

  test('does not end a watch with "no leader", after which the Go client does not resume it', async () => {
    const { cluster, client } = await startAgent();
    const [open, next] = [client.stream('Watch'), client.stream('Watch')];
    open.write({ createRequest: ALL });
    await until(cluster, () => open.responses.length > 0, 'the creation');
    cluster.node('n1').crash();
    await until(cluster, () => open.status !== null, 'the end of the open stream');
    next.write({ createRequest: ALL });
    await until(cluster, () => next.status !== null, 'the end of the next stream');
    expect([open.status, next.status]).toEqual([
      'kvorum: the link to n1 was lost',
      'kvorum: no member of the cluster can be reached',
    ]);
  });

  test('does not report a dropped answer as a refusal', () => {
    const dropped = new KvorumError('ERR_OVERLOADED', 'too many answers wait', { outcome: 'unknown' });
    expect(toEtcdError(dropped)).toMatchObject({ status: 'UNAVAILABLE', message: 'etcdserver: request timed out' });
  });
});
