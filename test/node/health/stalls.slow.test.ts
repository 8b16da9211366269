/** Whole nodes on virtual time whose disks pause or hang, or that wait for a snapshot. */
import type { Registry } from 'prom-client';
import { afterEach, expect, test } from 'vitest';
import type { KvorumNode } from '../../../src/api/kvorum-node.ts';
import type { Replica } from '../../../src/node/replica/replica.ts';
import { simCluster, type SimCluster, type SimClusterOptions } from '../../../src/testing/sim-cluster.ts';
import type { SimNode } from '../../../src/testing/sim-node.ts';
import { consume } from '../outcomes.ts';

let cluster: SimCluster;
let warnings: string[];
const replicas = new Map<string, Replica>();

afterEach(() => cluster.close());

async function start(options: SimClusterOptions = {}): Promise<{ leader: SimNode; follower: SimNode }> {
  warnings = [];
  const warn = (_: unknown, message: string): void => void warnings.push(message);
  cluster = await simCluster({
    ...options,
    platform: (node, platform) => ({
      ...(options.platform?.(node, platform) ?? platform),
      joined: ({ replica }) => void replicas.set(node.name, replica),
    }),
  });
  for (const node of cluster.nodes) {
    node.crash({ keepUnsynced: Infinity });
    node.options = { ...node.options, logger: { debug() {}, info() {}, warn, error: warn } };
  }
  await cluster.start();
  const leader = cluster.leader!;
  await cluster.run(leader.node.put('first', 'x'));
  return { leader, follower: cluster.nodes.find((node) => node !== leader)! };
}

/** Writes once, with any outcome. */
function write({ node }: SimNode): void {
  node.put('key', 'value').catch(() => undefined);
}

async function reasonsOf({ registry }: KvorumNode): Promise<string[]> {
  const text = await (registry as Registry).getSingleMetricAsString('kvorum_replica_stalled');
  return Array.from(text.matchAll(/reason="(\w+)"\} 1/g), ([, reason]) => reason!);
}

test.each([1, 3])('a pause of the disks of all %i members costs no leader, watch or lease', async (nodes) => {
  const { leader } = await start({ nodes });
  const { term } = leader.node.cluster();
  const lease = await cluster.run(leader.node.leases.grant({ ttlMs: 5000 }));
  const watches = await cluster.run(Promise.all(cluster.nodes.map(({ node }) => node.watch({ key: 'key' }))));
  const streams = watches.map(consume<unknown>);
  for (const { disk } of cluster.nodes) disk.hold();
  write(leader);
  await cluster.advance('20s');
  expect(await cluster.run(leader.node.get('first'))).toMatchObject({ entry: { key: 'first' } });
  expect(cluster.nodes.filter(({ node }) => !node.readiness().ready)).toEqual([]);
  for (const node of cluster.nodes.filter((other) => other !== leader)) node.disk.release();
  await cluster.advance(100);
  leader.disk.release();
  await cluster.advance('1s');
  expect(leader.node.cluster()).toMatchObject({ leader: leader.name, term });
  expect(streams).toMatchObject(streams.map(() => ({ items: [{}], error: null })));
  await cluster.run(leader.node.leases.renew(lease.id));
  expect(new Set(warnings.map((line) => line.replace(/ \d+ s.*/, '')))).toEqual(
    new Set(['the disk has not finished a write for', 'the disk finished a write after']),
  );
});

test('a sole member whose disk hangs is stalled after a minute', async () => {
  const { leader } = await start({ nodes: 1 });
  leader.disk.hold();
  write(leader);
  await cluster.advance('59s');
  expect(await reasonsOf(leader.node)).toEqual([]);
  await cluster.advance('2s');
  expect(await reasonsOf(leader.node)).toEqual(['disk']);
});

test.each(['leader', 'follower'] as const)('a %s whose disk hangs ends its streams, and recovers', async (role) => {
  const hung = (await start())[role];
  const other = cluster.nodes.find((node) => node !== hung)!;
  const { node } = hung;
  await cluster.run(other.node.locks.acquire('lock', { ttlMs: 60_000 }));
  const wait = node.locks.acquire('lock', { ttlMs: 60_000, waitMs: 60_000 }).catch((error: unknown) => error);
  const streams = [await cluster.run(node.watch()), node.elections.observe('e'), node.shards.watch('s')].map(
    consume<unknown>,
  );
  await cluster.advance(100);
  hung.disk.hold();
  write(other);
  await cluster.advance('8s');
  const error = { code: 'ERR_UNAVAILABLE', message: expect.stringContaining('its disk') as unknown };
  expect(streams).toMatchObject([{ error }, { error }, { error }]);
  expect(await wait).toMatchObject({ ...error, outcome: 'unknown' });
  await expect(node.watch({ from: 1 })).rejects.toMatchObject(error);
  await expect(node.get('key')).rejects.toMatchObject(error);
  expect(node.readiness().checks.find(({ name }) => name === 'applying')).toMatchObject({ ok: false });
  expect(warnings.filter((line) => line.includes(`${hung.name} is stalled`))).toHaveLength(1);
  expect([await reasonsOf(node), await reasonsOf(other.node)]).toEqual([['disk'], []]);

  hung.disk.release();
  await cluster.until(() => node.readiness().ready, 'the member is ready');
  const watch = await cluster.run(node.watch({ key: 'key', from: 1 }));
  expect(await cluster.run(watch.next())).toMatchObject({ done: false });
});

test('a member whose disk hangs at a new term is stalled, although it gets no entry', async () => {
  const { leader, follower } = await start();
  follower.disk.hold();
  const successor = cluster.nodes.find((node) => node !== leader && node !== follower)!;
  await cluster.run(leader.node.transferLeadership(successor.name));
  await cluster.advance('8s');
  expect(await reasonsOf(follower.node)).toEqual(['disk']);
});

test('a member whose disk hangs at its own campaign is stalled, although it knows no leader', async () => {
  const { leader, follower } = await start();
  follower.disk.hold();
  await cluster.run(leader.node.transferLeadership(follower.name).catch(() => undefined));
  await cluster.advance('8s');
  expect(follower.node.cluster().leader).toBeNull();
  expect(await reasonsOf(follower.node)).toEqual(['disk']);
});

test('the watch of a client continues at another member, whichever disk hangs', async () => {
  await start();
  const client = cluster.client();
  const watch = client.watch({ key: 'key' });
  await cluster.run(watch.ready());
  const stream = consume(watch);
  for (const [at, { disk }] of cluster.nodes.entries()) {
    disk.hold();
    await cluster.run(client.put('key', 'value', { timeout: '30s' }));
    await cluster.until(() => stream.items.length > at, 'the event arrives', 10_000);
    disk.release();
    await cluster.advance('1s');
  }
  expect(stream.error).toBeNull();
});

test('an agent leaves a stalled member', async () => {
  await start();
  const agent = cluster.add('a1', { role: 'agent' });
  await cluster.run(agent.start());
  const observation = consume(agent.node.elections.observe('e'));
  await cluster.advance(100);
  for (const hung of cluster.nodes.filter((node) => node !== agent)) {
    hung.disk.hold();
    write(cluster.leader!);
    await cluster.advance('8s');
    // The first call finds out.
    await cluster.run(agent.node.get('first').catch(() => undefined));
    await cluster.run(agent.node.get('first'));
    hung.disk.release();
    await cluster.advance('4s');
  }
  expect(observation.error).toMatchObject({ code: 'ERR_UNAVAILABLE' });
});

test.each([
  { snapshot: 'whose transfer stops', absentMs: 0, frames: 1 },
  { snapshot: 'that is not sent', absentMs: 3000, frames: 0 },
])('a member that waits for a snapshot $snapshot ends its watches', async ({ absentMs, frames }) => {
  const { leader, follower } = await start({ limits: { logKeepBytes: 4096 } });
  const stream = consume(await cluster.run(follower.node.watch()));
  cluster.partition(
    [follower.name],
    cluster.nodes.filter((node) => node !== follower).map(({ name }) => name),
  );
  const replica = replicas.get(leader.name)!;
  while (replica.core.status().firstIndex < 10) {
    await cluster.run(leader.node.put('key', 'x'.repeat(2000)));
    await cluster.advance(100);
  }
  const late = replicas.get(follower.name)!;
  const take = late.snapshotFrame.bind(late);
  let left = frames;
  late.snapshotFrame = (from, frame) => (left-- > 0 ? take(from, frame) : undefined);
  await cluster.advance(absentMs);
  cluster.heal();
  await cluster.until(() => stream.error !== null, 'the watch ends', 20_000);
  expect(await reasonsOf(follower.node)).toEqual(['snapshot']);
  left = Infinity;
  await cluster.until(() => follower.node.readiness().ready, 'the member is ready');
});

test('a member whose process pauses during a write blames neither disk nor clock', async () => {
  const { leader, follower } = await start({ writeMs: () => 10 });
  const stream = consume(await cluster.run(follower.node.watch()));
  write(leader);
  await cluster.until(() => follower.disk.writing, 'the follower writes');
  follower.pause();
  await cluster.advance('70s');
  follower.resume();
  await cluster.advance('70s');
  expect(stream).toMatchObject({ items: [{}], error: null });
  expect(warnings.filter((line) => /disk|clock|stalled/.test(line))).toEqual([]);
});

test('a member that applies one entry for 9 s is not stalled, even beside a slow write', async () => {
  const slicing = { stepWork: 1, sliceMs: 1000 };
  const { leader, follower } = await start({
    timing: { tickMs: 100 },
    platform: (_, platform) => ({ ...platform, slicing }),
  });
  const long = { timeoutMs: 60_000 };
  for (let from = 0; from < 2560; from += 128) {
    const then = Array.from({ length: 128 }, (_, at) => ({ put: { key: `k/${from + at}`, value: 'v' } }));
    await cluster.run(leader.node.txn({ then }, long));
  }
  const stream = consume(await cluster.run(follower.node.watch(long)));
  const { machine } = replicas.get(follower.name)!;
  leader.node.deleteRange({ prefix: 'k/' }, long).catch(() => undefined);
  await cluster.until(() => machine.isApplying, 'the deletion begins');
  const beganAt = cluster.now;
  follower.disk.hold();
  write(leader);
  await cluster.until(() => !machine.isApplying, 'the deletion ends');
  // A member that waits for its disk is stalled after 7 s.
  expect(cluster.now - beganAt).toBeGreaterThan(8000);
  expect(stream.error).toBeNull();
});

test('a member whose clock is wrong says so', async () => {
  const { follower } = await start();
  follower.jumpClock(3_600_000);
  await cluster.advance('61s');
  expect(warnings.filter((line) => line.includes('the time of the cluster'))).toEqual([
    expect.stringContaining('3600 s ahead'),
  ]);
});
