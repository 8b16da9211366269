/** Nodes that all have the same options: `initialCluster` and `join`. */
import { isDeepStrictEqual } from 'node:util';
import { describe, expect, test } from 'vitest';
import { resolveOptions } from '../../../src/node/options/options.ts';
import { SimCluster, type SimNode } from '../../../src/testing/index.ts';

const FIRST = { n1: 'n1:1', n2: 'n2:1', n3: 'n3:1' };
const SAME = { initialCluster: FIRST, join: Object.values(FIRST) };

/** Cluster of nodes that are down, the first three of which are the first members. */
function clusterOf(nodes: number, seed: number): SimCluster {
  const cluster = new SimCluster({ seed });
  for (let i = 4; i <= nodes; i++) cluster.add(`n${i}`);
  for (const node of cluster.nodes) node.options = { ...node.options, ...SAME };
  return cluster;
}

const rolesAt = (node: SimNode | null): Record<string, string> =>
  Object.fromEntries(node?.node.cluster().members.map(({ name, role }) => [name, role]) ?? []);

const VOTERS = { n1: 'voter', n2: 'voter', n3: 'voter' };

describe('all nodes have the same options', () => {
  test('started at once, the first members form the cluster and the others join it', async () => {
    const cluster = clusterOf(5, 1);
    await cluster.start();
    const all = { ...VOTERS, n4: 'voter', n5: 'voter' };
    await cluster.until(() => isDeepStrictEqual(rolesAt(cluster.leader), all), 'five voters');
    const ids = cluster.nodes.map(({ node }) => node.clusterId);
    expect(new Set(ids).size).toBe(1);
    for (const node of cluster.nodes) node.crash();
    await cluster.start();
    expect(cluster.nodes.map(({ node }) => node.clusterId)).toEqual(ids);
    cluster.close();
  });

  test('a node that is not a first member waits for the cluster', async () => {
    const cluster = clusterOf(4, 2);
    void cluster.node('n4').start();
    await cluster.advance(3000);
    expect(cluster.node('n4').state).toBe('starting');
    for (const name of ['n1', 'n2', 'n3']) void cluster.node(name).start();
    await cluster.until(() => rolesAt(cluster.leader)['n4'] === 'voter', 'n4 is a voter');
    cluster.close();
  });

  test('a first member that lost its disk waits until the old member is removed, and joins as a new one', async () => {
    const cluster = clusterOf(3, 4);
    await cluster.start();
    const lost = cluster.node('n2');
    const { id } = lost.node;
    lost.crash();
    lost.wipe();
    void lost.start();
    await cluster.advance(5000);
    expect(lost.state).toBe('starting');
    expect(cluster.leader!.node.cluster().members.find(({ name }) => name === 'n2')).toMatchObject({ id });
    await cluster.run(cluster.leader!.node.members.remove('n2'));
    await cluster.until(() => rolesAt(cluster.leader)['n2'] === 'voter', 'n2 is a voter again');
    expect(lost.node.id).not.toBe(id);
    cluster.close();
  });

  describe('two first members lost their disks, and waited for the third', () => {
    /** n1 and n2 are wiped and have met n3, which has its data and no majority. */
    async function twoLost(nodes: number, seed: number): Promise<SimCluster> {
      const cluster = clusterOf(nodes, seed);
      await cluster.start();
      if (nodes > 3) await cluster.until(() => rolesAt(cluster.leader)[`n${nodes}`] === 'voter', 'all are voters');
      for (const node of cluster.nodes) node.crash();
      void cluster.node('n3').start();
      for (const name of ['n1', 'n2']) {
        cluster.node(name).wipe();
        void cluster.node(name).start();
      }
      await cluster.advance(60_000);
      expect(['n1', 'n2'].map((name) => cluster.node(name).state)).toEqual(['starting', 'starting']);
      return cluster;
    }

    test('after the third lost its disk too, they form a new cluster without a restart', async () => {
      const cluster = await twoLost(3, 5);
      const starts = cluster.nodes.map((node) => node.starts);
      const third = cluster.node('n3');
      const { clusterId } = third.node;
      third.crash();
      third.wipe();
      void third.start();
      await cluster.until(() => isDeepStrictEqual(rolesAt(cluster.leader), VOTERS), 'three voters');
      const ids = new Set(cluster.nodes.map(({ node }) => node.clusterId));
      expect(ids.size).toBe(1);
      expect(ids).not.toContain(clusterId);
      expect(cluster.nodes.map((node) => node.starts)).toEqual([starts[0], starts[1], starts[2]! + 1]);
      cluster.close();
    });

    test('the third comes back with its disk: they wait for it again, and form nothing', async () => {
      const cluster = await twoLost(3, 6);
      const third = cluster.node('n3');
      third.crash();
      await cluster.advance(60_000);
      void third.start();
      await cluster.advance(60_000);
      expect(['n1', 'n2'].map((name) => cluster.node(name).state)).toEqual(['starting', 'starting']);
      expect(third.node.cluster().leader).toBeNull();
      cluster.close();
    });

    // After 60 s alone they wait for first members again, and a member must end that.
    test.each([0, 60_000])('after %i ms alone, they form nothing while a later member has its disk', async (ms) => {
      const cluster = await twoLost(4, 7);
      const third = cluster.node('n3');
      third.crash();
      third.wipe();
      await cluster.advance(ms);
      void cluster.node('n4').start();
      await cluster.advance(5000);
      void third.start();
      await cluster.advance(120_000);
      expect(['n1', 'n2', 'n3'].map((name) => cluster.node(name).state)).toEqual(['starting', 'starting', 'starting']);
      cluster.node('n4').crash();
      await cluster.until(() => isDeepStrictEqual(rolesAt(cluster.leader), VOTERS), 'three voters');
      cluster.close();
    });
  });

  test('a first member that lost its disk joins again if it replaces itself', async () => {
    const cluster = clusterOf(3, 3);
    await cluster.start();
    const lost = cluster.node('n2');
    lost.crash();
    lost.wipe();
    lost.options = { ...lost.options, replaces: 'n2' };
    await cluster.start();
    await cluster.until(() => JSON.stringify(rolesAt(cluster.leader)) !== '{}', 'a leader');
    await cluster.until(() => rolesAt(cluster.leader)['n2'] === 'voter', 'n2 is a voter again');
    expect(lost.node.cluster().members).toHaveLength(3);
    cluster.close();
  });
});

describe('join also names n4, which is no first member', () => {
  const FIRST_NAMES = Object.keys(FIRST);

  function start(cluster: SimCluster, ...names: string[]): void {
    for (const name of names) void cluster.node(name).start();
  }

  const statesOf = (cluster: SimCluster): string[] => FIRST_NAMES.map((name) => cluster.node(name).state);

  /** `join`: addresses that the first members have besides that of n4. */
  function withFourth(seed: number, join: readonly string[] = []): SimCluster {
    const cluster = new SimCluster({ seed });
    cluster.add('n4');
    for (const node of cluster.nodes) node.options = { ...node.options, ...SAME, join: [...join, 'n4:1'] };
    return cluster;
  }

  /** n4 has a cluster of its own, as after a restore, and is down. */
  async function withRestored(seed: number, join?: readonly string[]): Promise<SimCluster> {
    const cluster = withFourth(seed, join);
    const n4 = cluster.node('n4');
    const { initialCluster: _, join: __, ...alone } = n4.options;
    n4.options = alone;
    await cluster.run(n4.start());
    await cluster.run(n4.node.put('restored', 'yes'));
    await cluster.run(n4.close());
    return cluster;
  }

  async function expectAllInRestored(cluster: SimCluster): Promise<void> {
    const hasAll = (): boolean => ['n1', 'n2', 'n3', 'n4'].every((name) => rolesAt(cluster.leader)[name] === 'voter');
    await cluster.until(hasAll, 'all are voters');
    for (const { node } of cluster.nodes) {
      expect((await cluster.run(node.list({ prefix: 'restored' }))).entries).toHaveLength(1);
    }
    cluster.close();
  }

  test.each([1, 2, 3])('they join the cluster of n4, seed %i', async (seed) => {
    const cluster = await withRestored(seed);
    start(cluster, 'n4', ...FIRST_NAMES);
    await expectAllInRestored(cluster);
  });

  test.each([500, 25_000])('they wait for n4, which is down for %i ms', async (ms) => {
    const cluster = await withRestored(4);
    start(cluster, ...FIRST_NAMES);
    await cluster.advance(ms);
    expect(statesOf(cluster)).toEqual(['starting', 'starting', 'starting']);
    start(cluster, 'n4');
    await expectAllInRestored(cluster);
  });

  test('the time that they wait begins when all first members have met', async () => {
    const cluster = await withRestored(5);
    start(cluster, 'n1', 'n2');
    await cluster.advance(60_000);
    start(cluster, 'n3');
    await cluster.advance(20_000);
    start(cluster, 'n4');
    await expectAllInRestored(cluster);
  });

  test.each([[[]], [SAME.join]])('a first member that does not reach n4 forms nothing, join has %j', async (join) => {
    const cluster = await withRestored(6, join);
    cluster.network.cut('n1:1', 'n4:1');
    start(cluster, 'n4', ...FIRST_NAMES);
    await cluster.advance(100_000);
    cluster.heal();
    await expectAllInRestored(cluster);
  });

  test.each([1, 2, 3])('n4 is new as well: they form a cluster at once, and n4 joins it, seed %i', async (seed) => {
    const cluster = withFourth(seed, SAME.join);
    start(cluster, 'n4', ...FIRST_NAMES);
    await cluster.until(() => cluster.nodes.every(({ state }) => state === 'running'), 'all have joined', 10_000);
    expect(new Set(cluster.nodes.map(({ node }) => node.clusterId)).size).toBe(1);
    cluster.close();
  });

  test('one that loses its disk later joins again, although n4 was replaced', async () => {
    const cluster = await withRestored(8);
    start(cluster, 'n4', ...FIRST_NAMES);
    await cluster.until(() => FIRST_NAMES.every((name) => rolesAt(cluster.leader)[name] === 'voter'), 'all are voters');
    await cluster.run(cluster.node('n1').node.members.remove('n4'));
    cluster.node('n4').crash();
    const lost = cluster.node('n2');
    lost.crash();
    lost.wipe();
    start(cluster, 'n2');
    await cluster.until(() => cluster.leader !== null, 'a leader');
    await cluster.run(cluster.leader!.node.members.remove('n2'));
    await cluster.until(() => rolesAt(cluster.leader)['n2'] === 'voter', 'n2 is a voter again', 120_000);
    cluster.close();
  });

  test('n4 never answers: they form a cluster after half a minute', async () => {
    const cluster = withFourth(7);
    start(cluster, ...FIRST_NAMES);
    await cluster.advance(35_000);
    expect(statesOf(cluster)).toEqual(['running', 'running', 'running']);
    cluster.close();
  });
});

describe('n1 is the only first member, and join names all nodes', () => {
  function clusterOfSole(seed: number): SimCluster {
    const cluster = new SimCluster({ seed });
    const options = { initialCluster: { n1: 'n1:1' }, join: SAME.join };
    for (const node of cluster.nodes) node.options = { ...node.options, ...options };
    return cluster;
  }

  test('it forms the cluster before the others are started', async () => {
    const cluster = clusterOfSole(1);
    const [n1, n2, n3] = cluster.nodes as [SimNode, SimNode, SimNode];
    void n1.start();
    await cluster.until(() => n1.state === 'running' && n1.node.readiness().ready, 'n1 is ready', 6500);
    expect(cluster.now, 'it has listened for members first').toBeGreaterThan(6000);
    for (const node of [n2, n3]) void node.start();
    await cluster.until(() => isDeepStrictEqual(rolesAt(n1), VOTERS), 'three voters');
    cluster.close();
  });

  test.each([2, 3, 4])('after the loss of its disk it forms no second cluster, seed %i', async (seed) => {
    const cluster = clusterOfSole(seed);
    await cluster.start();
    await cluster.until(() => isDeepStrictEqual(rolesAt(cluster.leader), VOTERS), 'three voters');
    // The others must have the last change of the members, too.
    await cluster.advance(1000);
    const n1 = cluster.node('n1');
    const { clusterId } = n1.node;
    n1.crash();
    n1.wipe();
    void n1.start();
    await cluster.advance(60_000);
    expect(n1.state).toBe('starting');
    await cluster.run(cluster.leader!.node.members.remove('n1'));
    await cluster.until(() => rolesAt(cluster.leader)['n1'] === 'voter', 'n1 is a voter again');
    expect(n1.node.clusterId).toBe(clusterId);
    cluster.close();
  });
});

test('a sole first member that lost its disk forms no second cluster while it is cut off', async () => {
  const cluster = new SimCluster({ seed: 5 });
  const options = { initialCluster: { n1: 'n1:1' }, join: SAME.join };
  for (const node of cluster.nodes) node.options = { ...node.options, ...options };
  await cluster.start();
  await cluster.until(
    () => Object.keys(FIRST).every((name) => rolesAt(cluster.leader)[name] === 'voter'),
    'three voters',
  );
  await cluster.advance(1000);
  const n1 = cluster.node('n1');
  n1.crash();
  n1.wipe();
  void n1.start();
  await cluster.advance(10_000);
  for (const other of ['n2:1', 'n3:1']) cluster.network.cut('n1:1', other);
  await cluster.advance(120_000);
  expect(n1.state).toBe('starting');
  cluster.heal();
  await cluster.run(cluster.leader!.node.members.remove('n1'));
  await cluster.until(() => rolesAt(cluster.leader)['n1'] === 'voter', 'n1 is a voter again', 120_000);
  cluster.close();
});

describe('options', () => {
  const secret = 'a secret of sixteen bytes';

  test('only first members form the cluster', () => {
    expect(resolveOptions({ ...SAME, name: 'n2', secret })).toMatchObject({ joins: false, initialCluster: FIRST });
    const joining = resolveOptions({ ...SAME, name: 'n4', listen: 'n4:1' });
    expect(joining).toMatchObject({ joins: true, initialCluster: { n4: 'n4:1' }, join: SAME.join });
    expect(resolveOptions({ ...SAME, name: 'n2', replaces: 'n2' })).toMatchObject({ joins: true, listen: 'n2:1' });
  });

  test('a first member is a voter', () => {
    for (const role of ['learner', 'agent'] as const) {
      expect(() => resolveOptions({ ...SAME, name: 'n1', secret, role })).toThrow(/names n1 as a first member/);
      expect(resolveOptions({ ...SAME, name: 'n4', role })).toMatchObject({ joins: true, role });
    }
  });
});
