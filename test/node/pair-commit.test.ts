/** Tests on virtual time that a call at a follower of three voters takes one round trip. */
import { afterEach, expect, test, vi } from 'vitest';
import type { NodePlatform } from '../../src/node/joined-node.ts';
import type { Replica } from '../../src/node/replica/replica.ts';
import { simCluster, type SimCluster, type SimClusterOptions, type SimNode } from '../../src/testing/index.ts';

const ROUND_TRIP_MS = 20;

let cluster: SimCluster;
const replicas = new Map<string, Replica>();

afterEach(() => cluster.close());

interface Setup extends SimClusterOptions {
  readonly roundTripMs?: number;
}

/** Returns the leader n1 and its followers. */
async function start({ roundTripMs = ROUND_TRIP_MS, ...options }: Setup = {}): Promise<[SimNode, SimNode, SimNode]> {
  const delayMs = (): number => roundTripMs / 2;
  const platform = ({ name }: SimNode, real: NodePlatform): NodePlatform => ({
    ...real,
    joined: ({ replica }) => void replicas.set(name, replica),
  });
  cluster = await simCluster({ network: { delayMs }, writeMs: () => 0.1, platform, ...options });
  await cluster.run(cluster.node('n1').node.transferLeadership('n1'));
  await cluster.advance(3000);
  return cluster.nodes as [SimNode, SimNode, SimNode];
}

async function roundTripsOf(call: () => Promise<unknown>): Promise<number> {
  await cluster.advance(137);
  const startMs = cluster.now;
  await cluster.run(call());
  return Math.round((2 * (cluster.now - startMs)) / ROUND_TRIP_MS) / 2;
}

const put = (at: SimNode) => () => at.node.put('key', 'value');

test('a put, a read and a lock take one round trip at every voter', async () => {
  for (const at of await start()) {
    const calls = [put(at), () => at.node.get('key'), () => at.node.locks.acquire(at.name, {})];
    for (const call of calls) expect(await roundTripsOf(call)).toBe(1);
  }
});

test('a release at one follower reaches a waiter at the other in one round trip', async () => {
  const [, holder, waiter] = await start();
  const held = await cluster.run(holder.node.locks.acquire('door', {}));
  const waiting = waiter.node.locks.acquire('door', { waitMs: 5000 });
  expect(
    await roundTripsOf(() => Promise.race([holder.node.locks.release('door', held).then(() => waiting), waiting])),
  ).toBe(1);
});

test('every member reads a write as soon as a follower has acknowledged it', async () => {
  const nodes = await start();
  const { revision } = await cluster.run(put(nodes[1])());
  expect(replicas.get('n1')!.machine.appliedIndex).toBeLessThan(replicas.get('n2')!.machine.appliedIndex);
  const reads = await cluster.run(Promise.all(nodes.map(({ node }) => node.get('key'))));
  expect(reads.map(({ entry }) => entry?.modRevision)).toEqual([revision, revision, revision]);
});

test('a follower of five voters waits for the answer of the leader', async () => {
  const [, follower] = await start({ nodes: 5 });
  expect(await roundTripsOf(put(follower))).toBe(2);
});

test('members without distance send no further frames', async () => {
  const [, follower] = await start({ roundTripMs: 0.4 });
  const places = vi.spyOn(replicas.get(follower.name)!, 'placesFrame');
  for (let i = 0; i < 100; i++) await cluster.run(put(follower)());
  expect(places).not.toHaveBeenCalled();
});

test('a follower whose state is damaged passes on the answer of the leader', async () => {
  const [, follower] = await start();
  await cluster.advance(137);
  const startMs = cluster.now;
  const written = put(follower)();
  await cluster.advance(ROUND_TRIP_MS / 2);
  const { trust } = replicas.get('n2')!;
  vi.spyOn(trust, 'mark', 'get').mockReturnValue({ reason: 'a test' } as typeof trust.mark);
  await cluster.run(written);
  expect(cluster.now - startMs).toBeGreaterThan(2 * ROUND_TRIP_MS);
});

test('every member serves reads while the disks of both followers hang', async () => {
  let isStalled = false;
  const nodes = await start({ writeMs: (name) => (isStalled && name !== 'n1' ? 900 : 0.1) });
  isStalled = true;
  const written = put(nodes[1])();
  await cluster.advance(ROUND_TRIP_MS);
  const readEverywhere = (): Promise<unknown> => Promise.all(nodes.map(({ node }) => node.get('other')));
  const startMs = cluster.now;
  await cluster.run(readEverywhere());
  expect(cluster.now - startMs).toBeLessThan(4 * ROUND_TRIP_MS);
  expect(await roundTripsOf(readEverywhere)).toBe(2);
  await cluster.run(written);
});

test('the leader serves reads while one follower is silent and the disk of the other hangs', async () => {
  let isStalled = false;
  const [leader, follower] = await start({ writeMs: (name) => (isStalled && name === 'n2' ? 900 : 0.1) });
  cluster.partition(['n1', 'n2'], ['n3']);
  await cluster.advance(300);
  isStalled = true;
  const written = put(follower)();
  expect(await roundTripsOf(() => leader.node.get('other'))).toBe(1);
  await cluster.run(written);
});

test('reads notice that the disks hang at the second of two writes in flight', async () => {
  let isStalled = false;
  const [, follower, other] = await start({ writeMs: (name) => (isStalled && name !== 'n1' ? 900 : 0.1) });
  const writes = [put(other)()];
  await cluster.advance(5);
  writes.push(put(follower)());
  await cluster.advance(ROUND_TRIP_MS - 3);
  isStalled = true;
  for (let i = 0; i < 3; i++) expect(await roundTripsOf(() => other.node.get('other'))).toBe(2);
  await cluster.run(Promise.all(writes));
});

test('a read that has timed out causes no further heartbeats', async () => {
  let isStalled = false;
  const [leader, follower] = await start({ writeMs: (name) => (isStalled && name === 'n2' ? 900 : 0.1) });
  cluster.partition(['n1', 'n2'], ['n3']);
  isStalled = true;
  const written = put(follower)();
  await cluster.advance(137);
  await expect(cluster.run(leader.node.get('other', { timeoutMs: 100 }))).rejects.toMatchObject({
    code: 'ERR_TIMEOUT',
  });
  const { core } = replicas.get('n1')!;
  const { round } = core.status();
  await cluster.advance(300);
  expect(core.status().round - round).toBeLessThan(5);
  await cluster.run(written);
});

test('a follower with a stalled disk passes on the answer of the leader', async () => {
  let isStalled = false;
  const [, follower] = await start({ writeMs: (name) => (isStalled && name === 'n2' ? 900 : 0.1) });
  isStalled = true;
  expect(await roundTripsOf(put(follower))).toBe(2);
});
