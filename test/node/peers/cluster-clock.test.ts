/** Tests clusters with members whose clocks are days off. */
import { afterEach, expect, test } from 'vitest';

import { accessOf, type NodeAccess } from '../../../src/api/access.ts';
import { Random } from '../../../src/testing/random.ts';
import { simCluster, type SimCluster } from '../../../src/testing/sim-cluster.ts';
import type { SimNode } from '../../../src/testing/sim-node.ts';
import { TEST_SEED } from '../../support/seed.ts';

const HOUR_MS = 3_600_000;
const DAY_MS = 24 * HOUR_MS;
/** Wall clock of simulated nodes at virtual time 0. */
const START_MS = 1_700_000_000_000;
const POLICY = { enforce: true, principals: { orders: { write: ['orders/'] } } };

let cluster: SimCluster;
afterEach(() => cluster.close());

const access = ({ node }: SimNode): NodeAccess => accessOf(node)!;

function isAccepted(node: SimNode, token: string): boolean {
  const caller = access(node).authenticate(token);
  return caller !== null && access(node).ended(caller) === null;
}

/** Adds 1 to a counter, always with the same idempotency key. */
async function addOnce(node: SimNode): Promise<number> {
  const { value } = await cluster.run(node.node.counters.add('orders', 1, { once: { key: 'order-42' } }));
  return value;
}

/** Returns how far the two times that a node gives to an instance are off, in whole minutes. */
async function errorsOf(node: SimNode): Promise<number[]> {
  const { time, clockMs } = await cluster.run(node.node.shards.join('orders', { name: 'a', shards: 64 }));
  expect(Math.abs(access(node).now()! - clockMs)).toBeLessThan(60_000);
  return [time, clockMs].map((ms) => Math.abs(Math.round((ms - START_MS - cluster.now) / 60_000)));
}

test.each([1, 2, 3].map((i) => TEST_SEED * 10 + i))(
  'a minority with wrong clocks moves no time of the cluster, and misjudges no token: seed %i',
  async (seed) => {
    const random = new Random(seed);
    cluster = await simCluster({ seed });
    const [first] = cluster.nodes as [SimNode];
    await cluster.run(access(first).apply(POLICY));
    const create = (node: SimNode, ttlMs: number) => cluster.run(access(node).createToken('orders', { ttlMs }));
    const valid = [(await create(first, HOUR_MS)).token];
    const ended = [(await create(first, 1000)).token];
    await addOnce(first);
    for (let round = 0; round < 6; round++) {
      const victim = round % 2 === 0 ? cluster.leader! : random.pick(cluster.nodes);
      const errorMs = (round % 4 < 2 ? 1 : -1) * random.pick([1, 3, 40, 800]) * DAY_MS;
      victim.jumpClock(errorMs);
      if (random.chance(0.5)) {
        // It boots with the wrong clock, and leads at once.
        victim.crash();
        await cluster.start();
        await cluster.run(victim.node.transferLeadership(victim.name));
      }
      expect(await addOnce(victim)).toBe(1);
      valid.push((await create(victim, HOUR_MS)).token);
      ended.push((await create(victim, 1000)).token);
      const stolen = await create(victim, DAY_MS);
      await cluster.run(access(victim).revoke(stolen.id));
      ended.push(stolen.token);
      await cluster.advance(1500);
      for (const node of cluster.nodes) {
        expect(await errorsOf(node)).toEqual([0, 0]);
        expect([...valid, ...ended].filter((token) => isAccepted(node, token))).toEqual(valid);
      }
      victim.jumpClock(-errorMs);
      await cluster.advance(500);
    }
  },
);

test('the clock of the cluster follows its majority there and back, while state-machine time stays ahead', async () => {
  cluster = await simCluster({ seed: 2 });
  const others = cluster.nodes.filter((node) => node !== cluster.leader);
  for (const errorMs of [HOUR_MS, -HOUR_MS]) {
    for (const node of others) node.jumpClock(errorMs);
    await cluster.advance(500);
    expect(await errorsOf(cluster.leader!)).toEqual([60, errorMs > 0 ? 60 : 0]);
  }
});

test('of two voters that disagree, the voter whose clock has not jumped decides', async () => {
  cluster = await simCluster({ seed: 3, nodes: 2 });
  await addOnce(cluster.leader!);
  await cluster.advance(500);
  for (const errorMs of [3 * DAY_MS, -6 * DAY_MS]) {
    cluster.leader!.jumpClock(errorMs);
    await cluster.advance(500);
    expect(await errorsOf(cluster.leader!)).toEqual([0, 0]);
  }
});

test('of two voters that have been idle, the voter whose clock is set back does not decide', async () => {
  cluster = await simCluster({ seed: 3, nodes: 2 });
  const node = cluster.leader!;
  await cluster.run(access(node).apply(POLICY));
  const { token } = await cluster.run(access(node).createToken('orders', { ttlMs: 10_000 }));
  await cluster.advance(30_000);
  node.jumpClock(-25_000);
  await cluster.advance(500);
  expect(cluster.nodes.filter((each) => isAccepted(each, token))).toEqual([]);
});

test('two of five voters that boot days ahead do not outvote a third while the others are down', async () => {
  cluster = await simCluster({ seed: 5, nodes: 5 });
  const [first, second, third] = cluster.nodes as [SimNode, SimNode, SimNode];
  await addOnce(first);
  await cluster.advance(500);
  for (const node of cluster.nodes) node.crash({ keepUnsynced: Infinity });
  for (const node of [first, second]) node.jumpClock(3 * DAY_MS);
  await cluster.run(Promise.all([first, second, third].map((node) => node.start())));
  await cluster.advance(5000);
  expect(await errorsOf(third)).toEqual([0, 0]);
  expect(await addOnce(first)).toBe(1);
});

test('a revocation outlasts the only member being years behind or ahead', async () => {
  cluster = await simCluster({ seed: 4, nodes: 1 });
  const node = cluster.leader!;
  await cluster.run(access(node).apply(POLICY));
  const stolen = await cluster.run(access(node).createToken('orders'));
  for (const [errorMs, id] of [
    [-800 * DAY_MS, stolen.id],
    [0, '0000000000000001'],
    [800 * DAY_MS, '0000000000000002'],
  ] as const) {
    node.jumpClock(errorMs);
    await cluster.run(access(node).revoke(id));
    node.jumpClock(-errorMs);
    expect(isAccepted(node, stolen.token)).toBe(false);
  }
});
