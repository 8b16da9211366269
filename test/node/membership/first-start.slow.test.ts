/**
 * First start of three first members whose `join` leads to a node outside the initial cluster, such
 * as the first node of a restored cluster.
 */
import { afterEach, describe, expect, test } from 'vitest';
import { SimCluster, type SimNode } from '../../../src/testing/index.ts';
import { Random } from '../../../src/testing/random.ts';

const FIRST = { n1: 'n1:1', n2: 'n2:1', n3: 'n3:1' };
const FIRST_NAMES = Object.keys(FIRST);

let cluster: SimCluster;

afterEach(() => cluster.close());

function addFirstMembers(join: readonly string[], seed: number, rates: readonly number[] = [], writeMs = 0.3): void {
  const writes = new Random(seed);
  cluster = new SimCluster({
    seed,
    clockRate: (name) => rates[FIRST_NAMES.indexOf(name)] ?? 1,
    writeMs: () => writes.float() * writeMs,
  });
  for (const node of cluster.nodes) node.options = { ...node.options, initialCluster: FIRST, join };
}

/** Adds a node that has a cluster of its own, and is down. */
async function addRestored(name: string): Promise<SimNode> {
  const node = cluster.add(name);
  const { join: _, ...options } = node.options;
  node.options = options;
  await cluster.run(node.start());
  await cluster.run(node.node.put('restored', name));
  await cluster.run(node.close());
  return node;
}

function startFirstMembers(): void {
  for (const name of FIRST_NAMES) void cluster.node(name).start();
}

/** Cluster id or failure of each node. */
function outcomes(): string[] {
  return cluster.nodes.map((node) =>
    node.state === 'running' ? node.node.clusterId : (node.failure?.message ?? node.state),
  );
}

describe('the restored node starts while the first members stop waiting for it', () => {
  // The clock of n1 is 10 % fast, and that of n3 is 5 % slow: they stop waiting at 27, 30 and 32 s.
  const RATES = [1.1, 1, 0.95];

  test.each([26_500, 27_500, 28_500, 29_500, 29_900])('after %i ms: all join its cluster', async (ms) => {
    addFirstMembers(['n4:1'], 1, RATES);
    const n4 = await addRestored('n4');
    startFirstMembers();
    await cluster.advance(ms);
    void n4.start();
    await cluster.until(() => cluster.nodes.every(({ state }) => state !== 'starting'), 'all have an outcome');
    expect(outcomes()).toEqual(Array(4).fill(n4.node.clusterId));
    expect(cluster.nodes.map(({ starts }) => starts)).toEqual([1, 1, 1, 2]);
  });

  // Without `MapProposal.withdraw`, the first three fail; without a new connection to a member that
  // refuses the join request, the last one.
  test.each([4, 10, 11, 185])(
    'no first member stops or is left alone, whatever fails meanwhile: seed %i',
    async (seed) => {
      const random = new Random(seed);
      const join = random.chance(0.5) ? ['n4:1'] : [...Object.values(FIRST), 'n4:1'];
      const rates = FIRST_NAMES.map(() => 0.9 + random.float() / 5);
      addFirstMembers(join, seed, rates, random.chance(0.8) ? 600 : 1);
      await addRestored('n4');
      startFirstMembers();
      await cluster.advance(random.between(25_000, 30_000));
      for (let faults = random.between(2, 10); faults > 0; faults--) {
        const node = random.pick(cluster.nodes);
        const fault = random.between(1, 5);
        if (fault === 1) cluster.network.cut(node.address, random.pick(cluster.nodes).address);
        else if (fault === 2) cluster.heal();
        else if (node.alive) node.crash();
        else void node.start();
        await cluster.advance(random.chance(0.5) ? random.between(1, 20) : random.between(1, 4000));
      }
      cluster.heal();
      for (const node of cluster.nodes) if (node.state === 'down') void node.start();
      const isReady = (node: SimNode): boolean => node.state === 'running' && node.node.readiness().ready;
      await cluster.until(
        () => cluster.nodes.every((node) => node.failure !== null || isReady(node)),
        'all are ready',
        90_000,
      );
      const [first, ...others] = outcomes();
      // The first members may have formed a cluster before they met n4.
      expect(others.slice(0, 2)).toEqual([first, first]);
      expect(cluster.nodes.map(({ failure }) => failure)).toEqual([null, null, null, null]);
    },
  );
});

describe('the addresses in join belong to two clusters', () => {
  async function startWithTwo(seed: number): Promise<SimNode[]> {
    addFirstMembers(['n4:1', 'y1:1'], seed);
    const others = [await addRestored('n4'), await addRestored('y1')];
    for (const node of others) void node.start();
    await cluster.until(() => others.every(({ state }) => state === 'running'), 'both clusters are up');
    return others;
  }

  test.each([1, 2, 3])('each first member stops, and names the clusters: seed %i', async (seed) => {
    const others = await startWithTwo(seed);
    startFirstMembers();
    await cluster.until(() => FIRST_NAMES.every((name) => cluster.node(name).failure !== null), 'all have stopped');
    const found = others.map(({ address, node }) => `${address} belongs to cluster ${node.clusterId}`);
    for (const name of FIRST_NAMES) {
      expect(cluster.node(name).failure).toMatchObject({
        code: 'ERR_WRONG_CLUSTER',
        message: expect.stringContaining(found.join(', ')),
      });
    }
    expect(others.map(({ node }) => node.cluster().members.length)).toEqual([1, 1]);
  });

  test('a first member that reaches only one of them sees the other through a first member', async () => {
    const [n4, y1] = (await startWithTwo(1)) as [SimNode, SimNode];
    for (const name of ['n1', 'n2']) cluster.network.cut(`${name}:1`, y1.address);
    cluster.network.cut('n3:1', n4.address);
    void cluster.node('n1').start();
    await cluster.until(() => cluster.node('n1').state === 'running', 'n1 has joined n4');
    void cluster.node('n3').start();
    await cluster.until(() => cluster.node('n3').failure !== null, 'n3 has stopped');
    expect(cluster.node('n3').failure?.message).toContain(`n1:1 belongs to cluster ${n4.node.clusterId}`);
  });
});

test('join names each first member by another name: they form a cluster at once', async () => {
  addFirstMembers(['host1:1', 'host2:1', 'host3:1'], 1);
  for (const i of [1, 2, 3]) cluster.network.addAlias(`host${i}:1`, `n${i}:1`);
  startFirstMembers();
  await cluster.until(() => cluster.nodes.every(({ state }) => state === 'running'), 'all have joined', 5000);
  expect(new Set(outcomes()).size).toBe(1);
});
