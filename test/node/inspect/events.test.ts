/** Events of whole clusters on virtual time, as `node.inspect.events` reports them. */
import { afterEach, describe, expect, test } from 'vitest';
import { noticeKey } from '../../../src/client/shards/drain/admission-notice.ts';
import { encodeRecord } from '../../../src/client/services/instance-encoding.ts';
import { instanceKey, SERVICES_PREFIX } from '../../../src/client/services/instance.ts';
import type { ClusterEvent, KvorumNode } from '../../../src/index.ts';
import { REGISTRY_PREFIX } from '../../../src/kv/keys.ts';
import { EventLog } from '../../../src/node/inspect/event-log.ts';
import { simCluster, type SimCluster, type SimNode } from '../../../src/testing/index.ts';

describe('a cluster', () => {
  let cluster: SimCluster;

  afterEach(() => cluster.close());

  function on<T>(node: SimNode, action: (node: KvorumNode) => Promise<T>): Promise<T> {
    return cluster.run(node.call(action));
  }

  async function eventsOf(node: SimNode, kind?: ClusterEvent['kind']): Promise<readonly ClusterEvent[]> {
    return (await on(node, (called) => called.inspect.events({ kind }))).events;
  }

  const follower = (): SimNode => cluster.nodes.find((node) => node.alive && node !== cluster.leader)!;

  test('reports the first leader, a crash, the next leader and the return', async () => {
    cluster = await simCluster({ seed: 3 });
    const observer = follower();
    const first = cluster.leader!;
    expect(await eventsOf(observer)).toMatchObject([
      { kind: 'leader', subject: first.name, node: observer.name, detail: { change: 'elected', tookMs: null } },
    ]);
    first.crash();
    await cluster.until(() => cluster.leader !== null, 'a new leader');
    await cluster.advance(15_000);
    await cluster.run(first.start());
    await cluster.advance(5000);
    const second = (await eventsOf(observer, 'leader')).at(-1)!;
    expect(second).toMatchObject({ subject: cluster.leader!.name, detail: { change: 'elected' } });
    expect(second.detail['tookMs']).toBeGreaterThan(0);
    const members = await eventsOf(observer, 'member');
    expect(members.map(({ subject, detail }) => [subject, detail.change])).toEqual([
      [first.name, 'unreachable'],
      [first.name, 'reachable'],
    ]);
  });

  test('does not take the leader that a restarted node finds for a new one', async () => {
    cluster = await simCluster({ seed: 3 });
    const restarted = follower();
    restarted.crash();
    await cluster.run(restarted.start());
    await cluster.advance(5000);
    expect(restarted.node.cluster().leader).toBe(cluster.leader!.name);
    expect(await eventsOf(restarted, 'leader')).toEqual([]);
  });

  test('names the leader that a joining node has found before it knew the members', async () => {
    cluster = await simCluster({ seed: 3 });
    const joined = cluster.add('n4');
    await cluster.run(joined.start());
    await cluster.advance(1000);
    expect((await eventsOf(joined, 'leader')).map(({ subject }) => subject)).toEqual([cluster.leader!.name]);
  });

  test('reports the loss of the majority after a second', async () => {
    cluster = await simCluster({ seed: 4 });
    const observer = follower();
    for (const node of cluster.nodes) if (node !== observer) node.crash();
    await cluster.advance(5000);
    expect((await eventsOf(observer, 'leader')).at(-1)).toMatchObject({ subject: '', detail: { change: 'lost' } });
  });

  test('reports what happens to the instances of a service', async () => {
    cluster = await simCluster({ seed: 5 });
    const node = follower();
    const key = instanceKey('pay/eu', 'a%b');
    const { id: lease } = await on(node, (called) => called.leases.grant({ ttlMs: 2000 }));
    const record = { address: 'h:1', version: '1', weight: 1, metadata: {}, status: 'passing', note: null, node: null };
    const put = (fields: object): Promise<unknown> =>
      on(node, (called) => called.put(key, encodeRecord({ ...record, ...fields } as never), { lease }));
    await put({});
    await put({ weight: 7 });
    await put({ status: 'warning', note: 'draining' });
    await put({ version: '2' });
    await put({ version: 'x'.repeat(100_000) });
    await on(node, (called) => called.put('other', 'x'));
    await on(node, (called) => called.put(noticeKey('pay', lease), '[]', { lease }));
    await cluster.advance(4000);
    const events = await eventsOf(cluster.leader!, 'service');
    const names = { service: 'pay/eu', instance: 'a%b' };
    expect(events.map(({ detail }) => detail)).toEqual([
      { change: 'registered', status: 'passing', version: '1', ...names },
      { change: 'status', status: 'warning', note: 'draining', before: 'passing', ...names },
      { change: 'updated', status: 'passing', version: '2', ...names },
      { change: 'updated', status: 'passing', version: null, ...names },
      { change: 'deregistered', ...names },
    ]);
    expect(events[0]!.subject).toBe('pay/eu/a%b');
    expect(REGISTRY_PREFIX).toBe(SERVICES_PREFIX);
  });

  test('reports each holder of a lock once, and of no semaphore', async () => {
    cluster = await simCluster({ seed: 6 });
    const node = follower();
    await on(node, (called) => called.put('a', 'x'));
    const held = await on(node, (called) => called.locks.acquire('l', { owner: 'one' }));
    const next = on(cluster.leader!, (called) => called.locks.acquire('l', { owner: 'two', waitMs: 5000 }));
    await cluster.advance(100);
    await on(node, (called) => called.locks.release('l', held));
    await next;
    await on(node, (called) => called.locks.acquire('s', { permits: 2 }));
    await on(node, (called) => called.elections.campaign('e', { value: 'v' }));
    // A follower may get the answer before it applies the entry.
    await cluster.advance(100);
    const details = (await eventsOf(node, 'lock')).map(({ subject, detail }) => [
      subject,
      detail['type'],
      detail['owner'],
    ]);
    expect(details).toEqual([
      ['l', 'lock', 'one'],
      ['l', 'lock', 'two'],
      ['e', 'election', null],
    ]);
  });

  test('gives the events of a change the same key on all nodes', async () => {
    cluster = await simCluster({ seed: 7, nodes: 4 });
    const [gone, removed] = cluster.nodes.filter((node) => node !== cluster.leader) as [SimNode, SimNode];
    const held = await on(cluster.leader!, (called) => called.locks.acquire('l'));
    const record = { address: 'h:1', version: '1', weight: 1, metadata: {}, status: 'passing', note: null, node: null };
    await on(cluster.leader!, (called) => called.put(instanceKey('pay', 'a'), encodeRecord(record as never)));
    await on(cluster.leader!, (called) => called.locks.release('l', held));
    await on(cluster.leader!, (called) => called.members.remove(removed.name));
    gone.crash();
    await cluster.advance(20_000);
    const keysOf = async (node: SimNode): Promise<string[]> =>
      (await eventsOf(node)).map(({ key, detail }) => `${detail.change} ${key}`).toSorted();
    const others = cluster.nodes.filter((node) => node !== gone && node !== removed);
    const [keys, ...rest] = await Promise.all(others.map(keysOf));
    expect(new Set(keys!.map((key) => key.split(' ')[0]))).toEqual(
      new Set(['elected', 'granted', 'registered', 'removed', 'unreachable']),
    );
    expect(new Set(keys).size).toBe(keys!.length);
    for (const each of rest) expect(each).toEqual(keys);
  });

  test('refuses wrong options', async () => {
    cluster = await simCluster({ seed: 1 });
    for (const options of [{ kind: 'x' as never }, { limit: 0 }, { after: -1 }]) {
      await expect(on(follower(), (node) => node.inspect.events(options))).rejects.toThrow(
        expect.objectContaining({ code: 'ERR_INVALID_ARGUMENT' }) as Error,
      );
    }
  });
});

test('a busy kind does not push out others, and a reader continues after an id', () => {
  const log = new EventLog('n1');
  log.add('leader', 'elected-1', 5, 'n1', () => ({ change: 'elected' }));
  for (let i = 0; i < 1000; i++)
    log.add('lock', `granted-${i}`, 5 + i / 100, `l${i}`, () => ({ change: 'granted', i }));
  const all = log.read({ after: null, kind: null, limit: 1000 });
  expect(all).toHaveLength(301);
  expect(all[0]).toMatchObject({ id: 5000, kind: 'leader', subject: 'n1' });
  expect(all.at(-1)!.detail).toEqual({ change: 'granted', i: 999 });
  const ids = all.map(({ id }) => id);
  expect(ids).toEqual([...new Set(ids)].toSorted((a, b) => a - b));
  expect(log.read({ after: ids[10]!, kind: null, limit: 3 }).map(({ id }) => id)).toEqual(ids.slice(11, 14));
  expect(log.read({ after: null, kind: 'lock', limit: 2 }).map(({ id }) => id)).toEqual(ids.slice(-2));
});
