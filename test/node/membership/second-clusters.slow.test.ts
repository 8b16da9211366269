/** Nodes that would be a second cluster, and their neighbours that must go on. On virtual time. */
import { peerIdFromPrivateKey } from '@libp2p/peer-id';
import { afterEach, describe, expect, test } from 'vitest';
import type { FindingSource } from '../../../src/api/findings.ts';
import { commit } from '../../../src/node/identity/identity.ts';
import { stageResumption } from '../../../src/node/records/stop-mark.ts';
import { openMemoryStore } from '../../../src/storage/memory/memory-store.ts';
import { seededKey } from '../../../src/testing/seeded-key.ts';
import { simCluster, SimCluster } from '../../../src/testing/sim-cluster.ts';
import type { SimNode } from '../../../src/testing/sim-node.ts';
import type { Transport } from '../../../src/transport/types.ts';
import { addNode, begin, clusterOfToday, originOf, save } from '../../support/simulated-backup.ts';

let cluster: SimCluster;

afterEach(() => cluster.close());

const isReady = (node: SimNode): boolean => node.state === 'running' && node.node.readiness().ready;

/** Starts the nodes. Resolves with `ready`, or the code of its failure, for each. */
async function boot(...nodes: readonly SimNode[]): Promise<string[]> {
  for (const node of nodes) void node.start();
  await cluster.until(() => nodes.every((node) => node.failure !== null || isReady(node)), 'the nodes have started');
  return nodes.map(({ failure }) => (failure as { code?: string } | null)?.code ?? 'ready');
}

async function alertsOf(at: SimNode): Promise<(string | undefined)[]> {
  const findings = await cluster.run(at.call((node) => (node as unknown as FindingSource).findings()));
  return findings.map(({ alert }) => alert);
}

/** Does what `kvorum recover --resume` does. */
async function resume(node: SimNode): Promise<void> {
  const { time } = cluster;
  const disk = node.disk.copy({ schedule: (task) => void time.schedule(0.3, task), now: () => time.now });
  const store = await cluster.run(openMemoryStore({ disk }));
  stageResumption(store);
  await cluster.run(commit(store));
  node.copyFrom({ disk });
}

describe('n3 is restored', () => {
  /** `stopped`: the members that are down at that time. */
  async function restore(...stopped: readonly string[]): Promise<[SimNode, SimNode, SimNode]> {
    const origin = await originOf(await save(cluster, 'n1'));
    for (const name of [...stopped, 'n3']) cluster.node(name).crash();
    const { node } = await begin(cluster, 'n3', origin);
    await cluster.advance('8s');
    return [cluster.node('n1'), cluster.node('n2'), node];
  }

  test('the old members stop, also while n3 is down, until an operator resumes them', async () => {
    cluster = await clusterOfToday(1);
    const [n1, n2, n3] = await restore('n1', 'n2');
    expect(await boot(n1, n2)).toEqual(['ERR_WRONG_CLUSTER', 'ERR_WRONG_CLUSTER']);
    n3.crash();
    expect(await boot(n1, n2)).toEqual(['ERR_WRONG_CLUSTER', 'ERR_WRONG_CLUSTER']);
    expect(n1.failure?.message).toMatch(/kvorum recover .* --resume.*move the data of n1 aside.*--join n3:1/);
    for (const node of [n1, n2]) await resume(node);
    expect(await boot(n3, n1, n2)).toEqual(['ready', 'ready', 'ready']);
  });

  test('an old member that boots gives no majority to one that has run without a leader', async () => {
    cluster = await clusterOfToday(2);
    const [n1, n2] = await restore('n1');
    expect(await boot(n1)).toEqual(['ERR_WRONG_CLUSTER']);
    expect(isReady(n2)).toBe(false);
  });

  test('by mistake: both sides alert, and the majority goes on through rolling restarts', async () => {
    cluster = await clusterOfToday(3);
    const [n1, n2, n3] = await restore();
    for (const node of [n1, n3]) expect(await alertsOf(node)).toContain('KvorumTwoClusters');
    for (const node of [n1, n2, n1]) {
      node.crash();
      await cluster.advance('20s');
      expect(await boot(node)).toEqual(['ready']);
    }
    n3.crash();
    await cluster.advance('20s');
    expect(await alertsOf(n1)).not.toContain('KvorumTwoClusters');
  });

  test('beside the majority: a power failure stops no member, and doctor reports both sides', async () => {
    cluster = await clusterOfToday(4);
    const [n1, n2, n3] = await restore();
    for (const node of [n1, n2]) node.crash();
    void n1.start();
    await cluster.advance('30s');
    // The cluster of n1 has no leader now, and will serve again.
    expect(await alertsOf(n3)).toContain('KvorumTwoClusters');
    expect(await boot(n2)).toEqual(['ready']);
    expect(await alertsOf(n1)).toContain('KvorumTwoClusters');
  });

  test('and boots a moment after the old members: they stop before their election', async () => {
    cluster = await clusterOfToday(1);
    const [n1, n2, n3] = await restore('n1', 'n2');
    n3.crash();
    cluster.time.schedule(20, () => void n3.start());
    await cluster.run(Promise.all([n1.start(), n2.start()]));
    await cluster.advance('10s');
    expect([n1, n2, n3].map(isReady)).toEqual([false, false, true]);
  });

  test('beside the majority: a later member does not stop for it, although it has never met it', async () => {
    cluster = await clusterOfToday(1);
    const [n1, n2, n3] = await restore();
    n3.crash();
    const n4 = addNode(cluster, 'n4', { role: 'learner', join: ['n1:1'] });
    await boot(n4);
    await cluster.advance('1s');
    for (const node of [n1, n2, n4]) node.crash();
    await boot(n3);
    await cluster.run(n4.start());
    expect(n4.state).toBe('running');
  });

  async function clusterWithAgent(seed: number): Promise<SimNode> {
    cluster = await clusterOfToday(seed);
    const agent = addNode(cluster, 'shop', { role: 'agent', join: ['n1:1', 'n2:1', 'n3:1'] });
    await boot(agent);
    return agent;
  }

  test('an agent moves there only when no member of its own cluster has answered for a while', async () => {
    const agent = await clusterWithAgent(5);
    const [, n2, n3] = await restore('n1');
    const { clusterId } = n2.node;
    await cluster.advance('1m');
    n2.crash();
    await cluster.advance('8s');
    expect(agent.node.clusterId).toBe(clusterId);
    await cluster.until(() => agent.node.clusterId === n3.node.clusterId && isReady(agent), 'the agent has moved');
    expect(await cluster.run(agent.call((node) => node.put('a', 'b')))).toMatchObject({
      revision: n3.node.head().revision,
    });
  });

  test('by mistake: an agent that boots before its members after a power failure does not move', async () => {
    cluster = await clusterOfToday(6);
    const agent = addNode(cluster, 'shop', { role: 'agent', dataDir: 'shop', join: ['n1:1', 'n3:1'] });
    await boot(agent);
    const { clusterId } = agent.node;
    const [n1, n2, n3] = await restore();
    await cluster.advance('5s');
    for (const node of [n1, n2, n3, agent]) node.crash();
    for (const node of [n3, agent]) void node.start();
    await cluster.advance('40s');
    expect(agent.node.clusterId).toBe(clusterId);
  });

  test('by mistake: an agent learns from its members that they have worked beside n3', async () => {
    cluster = await clusterOfToday(6);
    const origin = await originOf(await save(cluster, 'n1'));
    cluster.node('n3').crash();
    const { node: n3 } = await begin(cluster, 'n3', origin);
    const uninformed = cluster.add('image');
    uninformed.copyFrom(n3);
    await cluster.advance('15s');
    n3.crash();
    n3.copyFrom(uninformed);
    const agent = addNode(cluster, 'shop', { role: 'agent', dataDir: 'shop', join: ['n1:1', 'n3:1'] });
    await boot(agent);
    const { clusterId } = agent.node;
    await cluster.advance('2s');
    for (const name of ['n1', 'n2', 'shop']) cluster.node(name).crash();
    expect(await boot(n3)).toEqual(['ready']);
    void agent.start();
    await cluster.advance('40s');
    expect(agent.node.clusterId).toBe(clusterId);
  });

  test('by mistake: an agent stays with its cluster through a long restart of a member', async () => {
    const agent = await clusterWithAgent(6);
    const [n1, n2] = await restore();
    n1.crash();
    await cluster.advance('1m');
    expect(agent.node.clusterId).toBe(n2.node.clusterId);
  });

  test('by mistake: an agent that is cut off from its cluster never moves, and stops after a minute', async () => {
    const agent = await clusterWithAgent(7);
    const [n1] = await restore();
    await cluster.advance('20s');
    cluster.partition(['shop'], ['n1', 'n2']);
    await cluster.advance('45s');
    expect(agent.node.clusterId).toBe(n1.node.clusterId);
    await cluster.advance('45s');
    expect(agent.failure).toMatchObject({ code: 'ERR_WRONG_CLUSTER' });
  });
});

describe('a restart', () => {
  test('of one member does not wait for a dead machine', async () => {
    cluster = await simCluster({ nodes: 5 });
    const [dead, member] = cluster.nodes.filter((node) => node !== cluster.leader) as [SimNode, SimNode];
    cluster.partition([dead.name], [member.name]);
    member.crash();
    const startMs = cluster.now;
    await cluster.run(member.start());
    expect(cluster.now - startMs).toBeLessThan(50);
  });

  test('of all members waits one time-out of a dial for a dead machine', async () => {
    cluster = await simCluster();
    cluster.partition(['n3'], ['n1', 'n2']);
    cluster.cell(0).crash();
    const startMs = cluster.now;
    expect(await boot(cluster.node('n1'), cluster.node('n2'))).toEqual(['ready', 'ready']);
    expect(cluster.now - startMs).toBeLessThan(5500);
  });
});

describe('the sole first member returns with an empty disk', () => {
  async function wiped(): Promise<SimNode> {
    cluster = await simCluster({ nodes: 1 });
    await boot(cluster.add('n2'), cluster.add('n3'));
    await cluster.advance('5s');
    const n1 = cluster.node('n1');
    n1.crash();
    n1.wipe();
    await cluster.advance('10s');
    return n1;
  }

  test('without join, it stops at each start, and names a member to join', async () => {
    const n1 = await wiped();
    for (let starts = 0; starts < 5; starts++) expect(await boot(n1)).toEqual(['ERR_MEMBER_REPLACED']);
    expect(n1.failure?.message).toMatch(/--join n[23]:1/);
  });

  test('cut off at its start, it stops for good when a member reaches it', async () => {
    const n1 = await wiped();
    cluster.partition(['n1'], ['n2', 'n3']);
    expect(await boot(n1)).toEqual(['ready']);
    cluster.heal();
    await cluster.until(() => n1.failure !== null, 'n1 has stopped', 6000);
    cluster.partition(['n1'], ['n2', 'n3']);
    expect(await boot(n1)).toEqual(['ERR_WRONG_CLUSTER']);
  });

  test('an agent of its lost cluster does not keep it from starting over, and fails', async () => {
    cluster = await simCluster({ nodes: 1 });
    await boot(cluster.add('shop', { role: 'agent' }));
    const n1 = cluster.node('n1');
    n1.crash();
    n1.wipe();
    expect(await boot(n1)).toEqual(['ready']);
    await cluster.advance('80s');
    expect(cluster.node('shop').failure?.message).toMatch(/no member of cluster \d+ answers/);
  });
});

test('the disk of a member from when it was alone stops for good, however long its log has grown', async () => {
  cluster = await simCluster({ nodes: 1 });
  const [n1, image] = [cluster.node('n1'), cluster.add('image')];
  image.copyFrom(n1);
  await cluster.run(n1.close());
  await boot(n1);
  await boot(cluster.add('n2'), cluster.add('n3'));
  await cluster.advance('5s');
  n1.crash();
  await cluster.advance('5s');
  n1.copyFrom(image);
  cluster.partition(['n1'], ['n2', 'n3']);
  await boot(n1);
  for (let puts = 0; puts < 60; puts++) await cluster.run(n1.call((node) => node.put('a', 'b')));
  cluster.heal();
  await cluster.until(() => n1.failure !== null, 'n1 has stopped', 6000);
  expect(await boot(n1)).toEqual(['ERR_WRONG_CLUSTER']);
});

test('an agent cannot tell a member that it was removed', async () => {
  let transport: Transport | undefined;
  cluster = await simCluster({
    platform: (_, platform) => ({
      ...platform,
      createTransport: async (options) => (transport = await platform.createTransport(options)),
    }),
  });
  await boot(cluster.add('shop', { role: 'agent' }));
  // The first links of an agent name no cluster.
  for (const { id } of transport!.peers()) transport!.hangUp(id);
  await cluster.advance('6s');
  expect(transport!.peers()).toHaveLength(3);
  for (const { id } of transport!.peers()) transport!.drop(id, 'ERR_MEMBER_REMOVED', 'wrong');
  await cluster.advance('1s');
  expect(cluster.nodes.map(({ failure }) => failure)).toEqual([null, null, null, null]);
});

test.each([{ listen: '127.0.0.1:7201' }, { listen: 'n1:0' }, { secret: undefined }])(
  'a node that no cluster dials forms its own at once: %o',
  async (options) => {
    cluster = new SimCluster({ nodes: 1 });
    const n1 = cluster.node('n1');
    n1.options = { ...n1.options, initialCluster: undefined, ...options };
    expect(await boot(n1)).toEqual(['ready']);
    expect(cluster.now).toBeLessThan(500);
  },
);

test('a member whose removal is forgotten stops as removed, and a new member does not', async () => {
  cluster = await simCluster({ limits: { logKeepBytes: 1024 } });
  const old = cluster.add('old', { role: 'learner' });
  await boot(old);
  await cluster.run(old.close());
  const leader = cluster.leader!;
  await cluster.run(leader.call(({ members }) => members.remove('old')));
  for (let count = 0; count < 257; count++) {
    const peerId = peerIdFromPrivateKey(seededKey(cluster.random.bytes(32))).toString();
    await cluster.run(
      leader.call(({ members }) => members.add({ name: 'pod', peerId, address: 'pod:1', role: 'learner' })),
    );
    await cluster.run(leader.call(({ members }) => members.remove('pod')));
    await cluster.advance(100);
  }
  expect(await boot(old)).toEqual(['ERR_MEMBER_REMOVED']);

  // The deposed leader never hears of the new member, which dials it.
  const others = ['n1', 'n2', 'n3'].filter((name) => name !== leader.name);
  cluster.partition([leader.name], others);
  const added = cluster.add('new', { role: 'learner' });
  added.options = { ...added.options, join: others.map((name) => `${name}:1`) };
  expect(await boot(added)).toEqual(['ready']);
  await cluster.advance('10s');
  expect(added.failure).toBeNull();
});
