/** Tests on virtual time that calls and catching up pay the distance between members once. */
import { afterEach, describe, expect, test } from 'vitest';
import type { KvorumNode } from '../../src/api/kvorum-node.ts';
import { Random } from '../../src/testing/random.ts';
import { SimCluster, type SimClusterOptions } from '../../src/testing/sim-cluster.ts';
import type { SimNode } from '../../src/testing/sim-node.ts';
import { TEST_SEED } from '../support/seed.ts';

let cluster: SimCluster;
/** Round trip of a link, by the addresses of its ends. */
let roundTripMs: (from: string, to: string) => number;
/** Frames of Raft that were sent. */
let frames = 0;

afterEach(() => cluster.close());

async function start(distanceMs: number, options: SimClusterOptions = {}, mbit = Infinity): Promise<void> {
  roundTripMs = () => distanceMs;
  const busyUntil = new Map<string, number>();
  const delayMs = (from: string, to: string, traffic: string, bytes: number): number => {
    if (traffic === 'raft') frames++;
    const sentAt = Math.max(cluster.now, busyUntil.get(from + to) ?? 0) + (bytes * 8) / (mbit * 1000);
    busyUntil.set(from + to, sentAt);
    return sentAt - cluster.now + roundTripMs(from, to) / 2;
  };
  cluster = new SimCluster({ seed: TEST_SEED, network: { delayMs }, ...options });
  await cluster.start();
  await cluster.advance(500);
}

const follower = (): SimNode => cluster.nodes.find((node) => node !== cluster.leader)!;
const put = (node: KvorumNode): Promise<unknown> => node.put('key', Buffer.of(1));
const get = (node: KvorumNode): Promise<unknown> => node.get('key');

/** Makes 100 calls at random times within 200 ms at each node. Returns the longest time. */
async function longestMs(call: typeof put, ...nodes: SimNode[]): Promise<number> {
  const random = new Random(TEST_SEED);
  const timed = async ({ node }: SimNode): Promise<number> => {
    await new Promise<void>((resolve) => cluster.time.schedule(200 * random.float(), resolve));
    const startMs = cluster.now;
    await call(node);
    return cluster.now - startMs;
  };
  const calls = nodes.flatMap((node) => Array.from({ length: 100 }, () => timed(node)));
  return Math.max(...(await cluster.run(Promise.all(calls))));
}

async function framesOf(call: typeof put): Promise<number> {
  const before = frames;
  await longestMs(call, cluster.leader!);
  return frames - before;
}

describe.each([3, 5])('%i members', (nodes) => {
  test.each([20, 40, 60])('need the fewest round trips of %i ms for each call', async (distanceMs) => {
    await start(distanceMs, { nodes });
    const followers = cluster.nodes.filter((node) => node !== cluster.leader);
    expect(await longestMs(put, cluster.leader!)).toBeLessThan(1.2 * distanceMs);
    expect(await longestMs(put, follower())).toBeLessThan(2.2 * distanceMs);
    expect(await longestMs(get, cluster.leader!)).toBeLessThan(1.2 * distanceMs);
    // Of five members, the leader and one follower are no quorum.
    expect(await longestMs(get, ...followers)).toBeLessThan((nodes === 3 ? 1.2 : 2.4) * distanceMs);
  });
});

test('a slow disk without distance has one batch in flight', async () => {
  await start(1, { writeMs: () => 40 });
  // Six batches, each with two Appends, their answers and notices of the commit; and heartbeats.
  expect(await framesOf(put)).toBeLessThanOrEqual(6 * 6 + 3 * 4);
});

test('the batches and rounds in flight follow the distance in both directions', async () => {
  await start(6);
  const near = [await framesOf(put), await framesOf(get)];
  const move = async (distanceMs: number): Promise<void> => {
    roundTripMs = () => distanceMs;
    for (let i = 0; i < 10; i++) {
      await cluster.run(get(cluster.leader!.node));
      await cluster.advance(200);
    }
  };
  await move(40);
  expect(await longestMs(put, cluster.leader!)).toBeLessThan(48);
  expect(await longestMs(get, cluster.leader!)).toBeLessThan(48);
  await move(6);
  expect(await framesOf(put)).toBeLessThan(1.15 * near[0]!);
  expect(await framesOf(get)).toBeLessThan(1.15 * near[1]!);
});

test('a new leader measures its own distance', async () => {
  await start(1);
  const [near, far] = [cluster.leader!, follower()];
  roundTripMs = (from, to) => (from === far.address || to === far.address ? 40 : 1);
  await longestMs(get, near);
  await cluster.run(near.node.transferLeadership(far.name));
  await cluster.advance(300);
  expect(cluster.leader).toBe(far);
  expect(await longestMs(put, far)).toBeLessThan(48);
  expect(await longestMs(get, near, far)).toBeLessThan(48);
});

test.each([
  { way: 'the log', logKeepBytes: 64 << 20, nodes: 3 },
  { way: 'a snapshot', logKeepBytes: 1 << 20, nodes: 3 },
  { way: 'a snapshot', logKeepBytes: 1 << 20, nodes: 5 },
])('one of $nodes members catches up by $way at the rate of its link', async ({ logKeepBytes, nodes }) => {
  await start(60, { nodes, limits: { logKeepBytes } }, 50);
  const [leader, away] = [cluster.leader!, follower()];
  away.crash();
  // The link needs 2.1 s for these values.
  for (let i = 0; i < 100; i++) await cluster.run(leader.node.put(`large/${i}`, Buffer.alloc(128 * 1024)));
  const startMs = cluster.now;
  await cluster.start();
  await cluster.run(get(away.node));
  expect(cluster.now - startMs).toBeLessThan(3300);
  expect(cluster.leader).toBe(leader);
});
