import { describe, expect, onTestFinished, test, vi } from 'vitest';

import { accessOf } from '../../../src/api/access.ts';
import { budgetOf } from '../../../src/base/budget.ts';
import { FRAGMENT_BYTES } from '../../../src/etcd/calls/watch-responses.ts';
import { encode } from '../../../src/etcd/codec.ts';
import type { MessageInit } from '../../../src/etcd/messages.ts';
import { WatchStream } from '../../../src/node/remote/streams.ts';
import type { SimCluster } from '../../../src/testing/index.ts';
import {
  ADMINS,
  ALL,
  bytes,
  HandlerClient,
  restrictedClient,
  settle,
  startCluster,
  textOf,
  until,
  type HandlerStream,
} from './handler-client.ts';
import { fakeNodeTimers } from '../../support/fake-timers.ts';

type Stream = HandlerStream<'Watch'>;

const KIB = 1024;
const OWN = { key: bytes('app/'), rangeEnd: bytes('app0') };

/** Opens a stream with these watches. Its responses begin after their `created`. */
async function watch(cluster: SimCluster, client: HandlerClient, ...requests: MessageInit<'WatchCreateRequest'>[]) {
  const stream = client.stream('Watch');
  for (const createRequest of requests) stream.write({ createRequest });
  const created = (): number => stream.responses.filter((response) => response.created).length;
  await until(cluster, () => created() === requests.length, 'the watches are created');
  const others = stream.responses.filter((response) => !response.created || response.canceled);
  stream.responses.splice(0, Infinity, ...others);
  return stream;
}

function revisionsOf(stream: Stream, id = 0n): number[] {
  const own = stream.responses.filter(({ watchId }) => watchId === id);
  return own.flatMap(({ events }) => events.map(({ kv }) => kv!.modRevision));
}

describe('a client that does not read', () => {
  test('gets one response, and later all revisions in few responses', async () => {
    const cluster = await startCluster();
    const client = new HandlerClient(cluster);
    const stream = await watch(cluster, client, ALL, ALL);
    stream.pause();
    const revisions: number[] = [];
    for (let put = 0; put < 40; put++) revisions.push(await client.put('a', 'v'.repeat(20 * KIB)));
    expect(stream.responses).toHaveLength(1);
    stream.resume();
    await until(cluster, () => revisionsOf(stream).length + revisionsOf(stream, 1n).length === 80, 'all events');
    expect([revisionsOf(stream), revisionsOf(stream, 1n)]).toEqual([revisions, revisions]);
    expect(stream.responses.length).toBeLessThan(20);
    for (const response of stream.responses) {
      expect(encode('WatchResponse', response).length).toBeLessThan(300 * KIB);
      expect(response.header!.revision).toBe(response.events.at(-1)!.kv!.modRevision);
    }
  });

  test('learns of a compaction that has dropped its next events', async () => {
    const cluster = await startCluster();
    const client = new HandlerClient(cluster);
    const stream = await watch(cluster, client, ALL);
    stream.pause();
    // The node still has the revision that woke the watch in its cache.
    const delivered = [await client.put('a'), await client.put('a')];
    const { header } = await client.call('DeleteRange', ALL);
    await client.call('Compact', { revision: header!.revision });
    stream.resume();
    await until(cluster, () => stream.responses.some(({ canceled }) => canceled), 'the end of the watch');
    expect(revisionsOf(stream)).toEqual(delivered);
    expect(stream.responses.at(-1)).toMatchObject({ canceled: true, compactRevision: header!.revision });
  });

  test('gets requested progress only after the events before it', async () => {
    const cluster = await startCluster();
    const client = new HandlerClient(cluster);
    const stream = await watch(cluster, client, { key: bytes('a') }, { key: bytes('a') });
    stream.pause();
    for (const key of 'aab') await client.put(key);
    stream.write({ progressRequest: {} });
    await cluster.advance(10);
    stream.resume();
    await until(cluster, () => stream.responses.some(({ watchId }) => watchId === -1n), 'the progress');
    expect([revisionsOf(stream), revisionsOf(stream, 1n)]).toEqual([
      [2, 3],
      [2, 3],
    ]);
    expect(stream.responses.at(-1)).toMatchObject({ watchId: -1n, header: { revision: 4 } });
  });
});

test('a large revision is one response, or fragments in a row', async () => {
  const cluster = await startCluster();
  const client = new HandlerClient(cluster);
  for (const key of 'abcde') await client.put(key, 'v'.repeat(800 * KIB));
  const stream = await watch(cluster, client, { ...ALL, prevKv: true, fragment: true }, { ...ALL, prevKv: true });
  await client.call('DeleteRange', ALL);
  await until(cluster, () => stream.responses.length === 4, 'the responses');
  const shapes = stream.responses.map(({ watchId, events, fragment }) => `${watchId}: ${events.length} ${fragment}`);
  expect(shapes).toEqual(['0: 2 true', '0: 2 true', '0: 1 false', '1: 5 false']);
  expect(encode('WatchResponse', stream.responses[0]!).length).toBeLessThan(FRAGMENT_BYTES);
});

test('each of 3,000 watches of a stream gets its own events, and all end with the stream', async () => {
  const cluster = await startCluster();
  const client = new HandlerClient(cluster);
  const requests = Array.from({ length: 3000 }, (_, at) => ({ key: bytes(`k${at % 3}`), startRevision: 2 }));
  const stream = await watch(cluster, client, ...requests);
  await client.put('k1');
  await until(cluster, () => stream.responses.length === 1000, 'the events');
  expect(new Set(stream.responses.map(({ watchId }) => watchId % 3n))).toEqual(new Set([1n]));
  const registry = client.node.registry as { getSingleMetricAsString(name: string): Promise<string> };
  expect(await registry.getSingleMetricAsString('kvorum_watches')).toMatch(/ 3000$/);
  stream.cancel();
  await until(cluster, () => stream.status === '', 'the end of the stream');
  expect(await registry.getSingleMetricAsString('kvorum_watches')).toMatch(/ 0$/);
});

test('60 watches of the same keys get an event in two writes, and share its encoding', async () => {
  const cluster = await startCluster();
  const client = new HandlerClient(cluster);
  const stream = await watch(cluster, client, ...Array.from({ length: 60 }, () => ALL));
  stream.sends.length = 0;
  await client.put('a', 'v'.repeat(2 * KIB));
  await until(cluster, () => stream.responses.length === 60, 'all events');
  expect(stream.sends).toHaveLength(2);
  expect(new Set(stream.sends.flat().map(({ events }) => events)).size).toBe(2);
});

test('a watch beyond the limit of streams is refused, and a cancellation makes room', async () => {
  const cluster = await startCluster();
  const client = new HandlerClient(cluster);
  client.freeStreams = 1;
  const stream = await watch(cluster, client, ALL, ALL);
  stream.write({ cancelRequest: { watchId: 0n } });
  stream.write({ createRequest: ALL });
  await until(cluster, () => stream.responses.length === 3, 'the answers');
  expect(stream.responses).toMatchObject([
    { canceled: true, cancelReason: 'rpc error: code = ResourceExhausted desc = etcdserver: too many requests' },
    { watchId: 0n, canceled: true },
    { created: true, canceled: false },
  ]);
  stream.cancel();
  expect(client.freeStreams).toBe(1);
});

test('progress_notify reports only for watches without events in the last interval', async () => {
  const cluster = await startCluster();
  const client = new HandlerClient(cluster);
  fakeNodeTimers('setInterval', 'clearInterval');
  const [a, b, progressNotify] = [bytes('a'), bytes('b'), true];
  const stream = await watch(
    cluster,
    client,
    { key: a, progressNotify },
    { key: b, progressNotify },
    { key: b },
    {
      key: b,
      progressNotify,
      startRevision: 100,
    },
  );
  const revision = await client.put('a');
  await until(cluster, () => stream.responses.length === 1, 'the event');
  const nextProgress = async (): Promise<unknown[]> => {
    stream.responses.length = 0;
    vi.advanceTimersByTime(5000);
    await until(cluster, () => stream.responses.length > 0, 'the progress');
    return stream.responses.map(({ watchId, header }) => `${watchId} at ${header!.revision}`);
  };
  expect(await nextProgress()).toEqual([`1 at ${revision}`]);
  expect(await nextProgress()).toEqual([`0 at ${revision}`, `1 at ${revision}`]);
  stream.cancel();
  expect(vi.getTimerCount()).toBe(0);
});

test('a watch needs no leader, and continues when its member is back', async () => {
  const cluster = await startCluster({ nodes: 3 });
  cluster.partition(['n1'], ['n2', 'n3']);
  await cluster.advance('5s');
  const stream = await watch(cluster, new HandlerClient(cluster), ALL);
  const revision = await new HandlerClient(cluster, 'n2').put('a');
  cluster.heal();
  await until(cluster, () => stream.responses.length > 0, 'the event');
  expect(revisionsOf(stream)).toEqual([revision]);
});

test('an agent serves watches and their progress', async () => {
  const cluster = await startCluster();
  cluster.add('agent', { role: 'agent' });
  await cluster.start();
  const client = new HandlerClient(cluster, 'agent');
  const stream = await watch(cluster, client, { key: bytes('a') });
  const [first, last] = [await client.put('a'), await client.put('b')];
  stream.write({ progressRequest: {} });
  await until(cluster, () => stream.responses.length === 2, 'the event and the progress');
  expect(revisionsOf(stream)).toEqual([first]);
  expect(stream.responses[1]).toMatchObject({ watchId: -1n, header: { revision: last } });
});

test('an agent leaves a large revision at its member, and reads it as its clients do', async () => {
  const cluster = await startCluster();
  cluster.add('agent', { role: 'agent' });
  await cluster.start();
  const client = new HandlerClient(cluster, 'agent');
  for (const key of 'abcdefgh') await client.put(key, key.repeat(800 * KIB));
  const stream = await watch(cluster, client, { ...ALL, prevKv: true, fragment: true }, { ...ALL, prevKv: true });
  const embedded = await cluster.run(client.node.watch({ prev: true }));
  const parts = vi.spyOn(WatchStream.prototype, 'readPart');
  onTestFinished(() => parts.mockRestore());
  stream.pause();
  await client.call('DeleteRange', ALL);
  const last = await client.put('z');
  await until(cluster, () => stream.responses.length === 1, 'the first fragment');
  await cluster.advance(100);
  // The third part has not fitted into the fragment.
  expect(parts.mock.calls.map(([, position]) => position)).toEqual([0, 1, 2]);
  stream.resume();
  await until(cluster, () => [0n, 1n].every((id) => revisionsOf(stream, id).includes(last)), 'all events');
  const shapesOf = (id: bigint): string[] =>
    stream.responses
      .filter(({ watchId }) => watchId === id)
      .map(({ events }) => events.map(({ prevKv }) => (prevKv ? textOf(prevKv.value).at(-1) : '-')).join(''));
  expect([shapesOf(0n), shapesOf(1n)]).toEqual([
    ['ab', 'cd', 'ef', 'gh', '-'],
    ['abcdefgh', '-'],
  ]);
  expect(await cluster.run(embedded.next())).toMatchObject({ value: { events: { length: 8 } } });
});

test('an agent without room answers small reads, and large ones when it has room again', async () => {
  const cluster = await startCluster();
  cluster.add('agent', { role: 'agent' });
  await cluster.start();
  const client = new HandlerClient(cluster, 'agent');
  await client.put('large', 'v'.repeat(20 * KIB));
  const budget = budgetOf(client.node);
  const full = budget.hold(budget.capacity);
  const large = client.begin('Range', { key: bytes('large') });
  expect((await client.call('Range', { ...ALL, keysOnly: true })).count).toBe(1);
  await until(cluster, () => budget.waiting === 1, 'the wait');
  full.release();
  expect((await settle(cluster, large)).kvs[0]!.value).toHaveLength(20 * KIB);
});

test('the stream ends with a text of Kvorum when its node closes, so that it is resumed', async () => {
  const cluster = await startCluster();
  const client = new HandlerClient(cluster);
  const stream = await watch(cluster, client, ALL);
  await cluster.run(client.node.close());
  expect(stream.status).toBe('kvorum: the node is closed');
});

describe('with an access policy', () => {
  const cancelReason = 'rpc error: code = PermissionDenied desc = etcdserver: permission denied';

  test('a watch is refused without the permission, and cancelled when it loses it', async () => {
    const cluster = await startCluster();
    const stream = await watch(cluster, await restrictedClient(cluster), ALL, OWN);
    expect(stream.responses.splice(0)).toMatchObject([{ watchId: -1n, created: true, canceled: true, cancelReason }]);
    const root = new HandlerClient(cluster);
    await cluster.run(accessOf(root.node)!.apply({ enforce: true, principals: { ...ADMINS, app: {} } }));
    await root.put('app/1');
    await until(cluster, () => stream.responses.length > 0, 'the end of the watch');
    expect(stream.responses).toMatchObject([{ watchId: 0n, canceled: true, cancelReason, events: [] }]);
    expect(stream.status).toBeNull();
  });

  test('an expired token ends the whole stream, so that the client can resume with a new token', async () => {
    const cluster = await startCluster();
    const stream = await watch(cluster, await restrictedClient(cluster, 5000), OWN);
    await cluster.advance('6s');
    await new HandlerClient(cluster).put('app/1');
    await until(cluster, () => stream.status !== null, 'the end of the stream');
    expect([stream.status, stream.responses]).toEqual([
      expect.stringMatching(/^kvorum: the token \w+ of app has expired$/),
      [],
    ]);
  });
});

test('the progress of many watches is sent in steps, and is not queued for a client that does not read', async () => {
  const cluster = await startCluster();
  fakeNodeTimers('setInterval', 'clearInterval');
  const requests = Array.from({ length: 300 }, () => ({ key: bytes('a'), progressNotify: true }));
  const stream = await watch(cluster, new HandlerClient(cluster), ...requests);
  await cluster.advance(10);
  stream.pause();
  vi.advanceTimersByTime(3 * 5000);
  await until(cluster, () => stream.responses.length > 0, 'the first progress');
  expect(stream.responses).toHaveLength(1);
  const turns = vi.spyOn(budgetOf(cluster.node('n1').node), 'turn');
  stream.resume();
  await until(cluster, () => stream.responses.length === 300, 'all progress');
  expect(turns.mock.calls.length).toBeGreaterThan(2);
});

describe('a watch that starts at the compacted revision', () => {
  const SHOP = { key: bytes('shop/'), rangeEnd: bytes('shop0') };

  /** Compacts at a revision that deletes `count` keys of the shop and another key, and puts one. */
  async function compactAtDeletion(client: HandlerClient, count: number): Promise<number> {
    const keys = Array.from({ length: count }, (_, at) => `shop/a${at}`).concat('other');
    for (let at = 0; at < keys.length; at += 128) {
      await client.call('Txn', {
        success: keys.slice(at, at + 128).map((key) => ({ requestPut: { key: bytes(key) } })),
      });
    }
    const requestDeleteRange = { key: bytes('other'), rangeEnd: bytes('shop/b') };
    const { header } = await client.call('Txn', {
      success: [{ requestDeleteRange }, { requestPut: { key: bytes('shop/b') } }],
    });
    await client.call('Compact', { revision: header!.revision });
    return header!.revision;
  }

  async function firstResponse(cluster: SimCluster, client: HandlerClient, request: MessageInit<'WatchCreateRequest'>) {
    const stream = await watch(cluster, client, { ...SHOP, ...request });
    await until(cluster, () => stream.responses.length > 0, 'a response');
    const { events, canceled, compactRevision } = stream.responses[0]!;
    return canceled ? compactRevision : events.map(({ type, kv }) => `${type} ${textOf(kv!.key)} ${kv!.modRevision}`);
  }

  test('gets the deletions and puts of that revision', async () => {
    const cluster = await startCluster();
    const client = new HandlerClient(cluster);
    const at = await compactAtDeletion(client, 2);
    const events = [`DELETE shop/a0 ${at}`, `DELETE shop/a1 ${at}`, `PUT shop/b ${at}`];
    expect(await firstResponse(cluster, client, { startRevision: at })).toEqual(events);
    await client.put('shop/a0');
    expect(await firstResponse(cluster, client, { startRevision: at })).toEqual(events);
    expect(await firstResponse(cluster, client, { startRevision: at, filters: ['NOPUT'] })).toEqual(events.slice(0, 2));
  });

  test('is refused with the next revision if there are too many deletions', async () => {
    const cluster = await startCluster();
    const client = new HandlerClient(cluster);
    const at = await compactAtDeletion(client, 1000);
    expect(await firstResponse(cluster, client, { startRevision: at })).toBe(at + 1);
    const puts = await firstResponse(cluster, client, { startRevision: at, filters: ['NODELETE'] });
    expect(puts).toEqual([`PUT shop/b ${at}`]);
  });

  test('is refused by an agent, and by a member that has restarted since', async () => {
    const cluster = await startCluster();
    cluster.add('agent', { role: 'agent' });
    await cluster.start();
    const at = await compactAtDeletion(new HandlerClient(cluster), 1);
    expect(await firstResponse(cluster, new HandlerClient(cluster, 'agent'), { startRevision: at })).toBe(at + 1);
    // The state is stored by then, so the restart does not apply the compaction again.
    await cluster.advance(5000);
    cluster.node('n1').crash();
    await cluster.start();
    expect(await firstResponse(cluster, new HandlerClient(cluster), { startRevision: at })).toBe(at + 1);
  });
});
