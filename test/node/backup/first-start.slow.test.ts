/** One restore gives one cluster, whatever an operator restores and starts. */
import { describe, expect, onTestFinished, test } from 'vitest';
import type { SimCluster, SimNode } from '../../../src/testing/index.ts';
import { clusterOfToday, originOf, restoreDisk, save } from '../../support/simulated-backup.ts';

const NAMES = ['n1', 'n2', 'n3'];

/** Stops and empties all members but those of `stays`, and restores on those of `restored`. */
async function afterDisaster(
  seed: number,
  restored: readonly string[],
  stays: readonly string[] = [],
): Promise<SimCluster> {
  const cluster = await clusterOfToday(seed);
  onTestFinished(() => cluster.close());
  await cluster.run(cluster.node('n1').call((node) => node.put('kept', 'yes')));
  const file = await save(cluster, 'n1');
  for (const node of cluster.nodes.filter(({ name }) => !stays.includes(name))) {
    node.crash();
    node.wipe();
    node.options = { ...node.options, join: NAMES.map((name) => `${name}:1`) };
    if (restored.includes(node.name)) node.copyFrom(await restoreDisk(cluster, node.name, await originOf(file)));
  }
  return cluster;
}

const running = (cluster: SimCluster): SimNode[] => cluster.nodes.filter(({ state }) => state === 'running');

function start(cluster: SimCluster, ...names: readonly string[]): void {
  for (const name of names) void cluster.node(name).start();
}

async function expectOneCluster(cluster: SimCluster): Promise<void> {
  const voters = (): number =>
    cluster.leader?.node.cluster().members.filter(({ role }) => role === 'voter').length ?? 0;
  await cluster.until(() => voters() === 3 && running(cluster).length === 3, 'all are voters');
  for (const node of cluster.nodes)
    expect((await cluster.run(node.call((one) => one.get('kept')))).entry).not.toBeNull();
}

test.each(NAMES)('after a restore on %s, the others join it with unchanged options', async (name) => {
  const cluster = await afterDisaster(1, [name]);
  start(cluster, ...NAMES);
  await expectOneCluster(cluster);
});

describe('with `voters`, when all members are ready after a restore on n1', () => {
  async function ready(cluster: SimCluster, ...names: readonly string[]): Promise<void> {
    start(cluster, ...names);
    const isReady = (node: SimNode): boolean => node.state === 'running' && node.node.readiness().ready;
    await cluster.until(() => cluster.nodes.every(isReady), 'all are ready');
  }

  async function restored(seed: number): Promise<SimCluster> {
    const cluster = await afterDisaster(seed, ['n1']);
    for (const node of cluster.nodes) node.options = { ...node.options, voters: 5 };
    await ready(cluster, ...NAMES);
    return cluster;
  }

  async function expectWrites(cluster: SimCluster): Promise<void> {
    for (const node of running(cluster))
      await expect(
        cluster.run(node.call((one) => one.put('later', 'yes', { timeoutMs: 2000 }))),
      ).resolves.toBeDefined();
  }

  test.each(['n1 n2 n3', 'n3 n2 n1', 'n2 n1 n3'])('a rollout in the order %s keeps a majority', async (order) => {
    const cluster = await restored(1);
    for (const name of order.split(' ')) {
      await cluster.run(cluster.node(name).close());
      await expectWrites(cluster);
      await ready(cluster, name);
    }
    await expectOneCluster(cluster);
  });

  test('n1 survives the crash of both newcomers', async () => {
    const cluster = await restored(2);
    for (const name of ['n2', 'n3']) cluster.node(name).crash();
    await expectWrites(cluster);
  });
});

test.each([1, 2, 3, 4, 5, 6, 7, 8])('of several restored members, only one ever serves (seed %i)', async (seed) => {
  const restored = NAMES.filter((_, at) => at !== seed % 4);
  const cluster = await afterDisaster(seed, restored);
  const { random, time } = cluster;
  for (const name of NAMES) time.schedule(random.float() * [1, 30, 3000][seed % 3]!, () => start(cluster, name));
  const served = new Set<string>();
  await cluster.until(() => {
    for (const { node } of running(cluster)) served.add(node.clusterId);
    return cluster.nodes.filter(({ failure }) => failure !== null).length >= restored.length - 1;
  }, 'all but one have refused');
  await cluster.advance(2000);
  for (const node of cluster.nodes.filter(({ failure }) => failure !== null)) {
    expect(node.failure).toMatchObject({ code: 'ERR_WRONG_CLUSTER' });
    node.wipe();
    start(cluster, node.name);
  }
  await expectOneCluster(cluster);
  expect([...served.add(cluster.leader!.node.clusterId)]).toHaveLength(1);
});

test('restored members that cannot reach each other do not all serve', async () => {
  const cluster = await afterDisaster(9, NAMES);
  cluster.partition(['n1'], ['n2'], ['n3']);
  start(cluster, ...NAMES);
  await cluster.advance(60_000);
  expect(cluster.nodes.map(({ state }) => state)).toEqual(['running', 'starting', 'starting']);
  cluster.heal();
  await cluster.until(() => cluster.nodes.filter(({ failure }) => failure !== null).length === 2, 'two refuse');
  expect(running(cluster).map(({ name }) => name)).toEqual(['n1']);
});

test('a restored member refuses to start beside the old cluster, even if that is silent later', async () => {
  const cluster = await afterDisaster(10, ['n1'], ['n2', 'n3']);
  const n1 = cluster.node('n1');
  for (let attempt = 0; attempt < 2; attempt++) {
    await cluster.run(n1.start());
    expect(n1.failure).toMatchObject({ code: 'ERR_WRONG_CLUSTER', message: expect.stringContaining('stop all other') });
  }
  cluster.partition(['n1'], ['n2', 'n3']);
  // Some other node without data does not show that the old cluster was given up.
  const stranger = cluster.add('n4');
  cluster.partition(['n4'], ['n2', 'n3']);
  start(cluster, 'n1', 'n4');
  await cluster.advance(20_000);
  expect(n1.state).toBe('starting');
  stranger.crash();
  cluster.nodes.pop();
  for (const node of cluster.nodes.slice(1)) {
    node.crash();
    node.wipe();
    node.options = { ...node.options, join: ['n1:1'] };
  }
  cluster.heal();
  start(cluster, 'n2', 'n3');
  await expectOneCluster(cluster);
});

test('a restored member finds the old cluster behind a DNS name that has its own address', async () => {
  const cluster = await afterDisaster(12, ['n1'], ['n2', 'n3']);
  const n1 = cluster.node('n1');
  cluster.network.addAlias('all:1', 'n1:1', 'n2:1', 'n3:1');
  n1.options = { ...n1.options, initialCluster: { n1: 'n1:1' }, join: ['all:1'] };
  await cluster.run(n1.start());
  expect(n1.failure).toMatchObject({ code: 'ERR_WRONG_CLUSTER' });
});

test('a restored member that has served starts again without waiting for others', async () => {
  const cluster = await afterDisaster(11, ['n2']);
  start(cluster, ...NAMES);
  await expectOneCluster(cluster);
  for (const node of cluster.nodes) node.crash();
  await cluster.run(cluster.node('n2').start());
  expect(cluster.node('n2').state).toBe('running');
});
