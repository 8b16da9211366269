/** Recovery from one member after the others are lost, in simulated clusters. */
import { describe, expect, test } from 'vitest';
import { checkLost, withOriginOf } from '../../../src/node/backup/recover.ts';
import { inspectMember, type Survivor } from '../../../src/node/backup/survivor.ts';
import { openMemoryStore } from '../../../src/storage/memory/memory-store.ts';
import type { SimCluster, SimNode } from '../../../src/testing/index.ts';
import { addNode, begin, clusterOfToday } from '../../support/simulated-backup.ts';

async function survivorOf(node: SimNode): Promise<Survivor> {
  const store = await openMemoryStore({ disk: node.disk });
  const survivor = await inspectMember(store, node.name);
  await store.close();
  return survivor;
}

/** Writes w0, w1, … until the node fails. Returns the number of acknowledged writes. */
async function writeOn(cluster: SimCluster, name: string): Promise<number> {
  const { address } = cluster.node(name);
  for (let i = 0; ; i++) {
    const written = cluster.node(name).call((node) => node.put(`w${i}`, address, { timeoutMs: 1000 }));
    const isWritten = await written.then(
      () => true,
      () => false,
    );
    if (!isWritten) return i;
  }
}

describe.each([1, 2, 3])('all members crash during writes (seed %i)', (seed) => {
  test('each survivor has all writes up to some point, and the most advanced one has all acknowledged ones', async () => {
    const cluster = await clusterOfToday(seed);
    const writing = writeOn(cluster, cluster.leader!.name);
    // One follower is behind.
    const slow = cluster.nodes.find((node) => node !== cluster.leader)!;
    await cluster.advance(200);
    slow.pause();
    await cluster.advance(100);
    const { revision } = cluster.leader!.node.head();
    for (const node of cluster.nodes) node.crash();
    const acknowledged = await cluster.run(writing);
    expect(acknowledged).toBeGreaterThan(10);

    const survivors = await Promise.all(cluster.nodes.map(async (node) => [node, await survivorOf(node)] as const));
    const ranked = survivors.toSorted(([, a], [, b]) => b.term - a.term || b.index - a.index);
    for (const [rank, [node, { name, otherVoters }]] of ranked.entries()) {
      expect(name).toBe(node.name);
      expect(otherVoters).toHaveLength(2);
      const store = await openMemoryStore({ disk: node.disk });
      const { node: next, founded } = await withOriginOf(store, (origin) => begin(cluster, `m${rank}`, origin));
      await store.close();
      const { entries } = await cluster.run(next.call((one) => one.list({ prefix: 'w', limit: 1000 })));
      const numbers = entries.map(({ key }) => Number(key.slice(1))).toSorted((a, b) => a - b);
      expect(numbers).toEqual(numbers.map((_, i) => i));
      if (rank === 0) expect(numbers.length).toBeGreaterThanOrEqual(acknowledged);
      if (node === slow) expect(numbers.length).toBeLessThan(acknowledged);
      expect(founded.nextRevision).toBeGreaterThan(revision);
      next.crash();
    }
    cluster.close();
  });
});

test('a node joins the recovered cluster, and a lost member that returns does not', async () => {
  const cluster = await clusterOfToday(4);
  await cluster.run(cluster.client().put('kept', 'yes'));
  for (const node of cluster.nodes) node.crash();
  const store = await openMemoryStore({ disk: cluster.node('n3').disk });
  const { node } = await withOriginOf(store, (origin) => begin(cluster, 'm3', origin));
  await store.close();
  void cluster.node('n1').start();
  void cluster.node('n2').start();
  const joining = addNode(cluster, 'm4', { join: [node.address] });
  void joining.start();
  await cluster.until(() => joining.state === 'running' && joining.node.readiness().ready, 'm4 is ready');
  await cluster.advance(3000);
  expect(node.node.cluster().members.map(({ name }) => name)).toEqual(['m3', 'm4']);
  expect(cluster.node('n1').node.cluster().clusterId).not.toBe(node.node.cluster().clusterId);
  cluster.close();
});

describe('refusals', () => {
  const voter = (name: string) => ({ id: name, name, peerId: `peer-${name}`, address: `${name}:1` });
  const survivor: Survivor = {
    clusterId: '77',
    name: 'n3',
    id: 'n3',
    term: 1,
    index: 9,
    time: 0,
    address: 'n3:1',
    isRemoved: false,
    mark: null,
    otherVoters: [voter('n1'), voter('n2')],
  };
  const nobody = async (addresses: readonly string[]) => addresses.map(() => null);

  test.each([[['n1']], [['n1', 'n2', 'n4']], [['n1', 'n1']], [[]]])('%j are not the other voters', async (lost) => {
    await expect(checkLost(survivor, { lost, peersAt: nobody })).rejects.toMatchObject({
      code: 'ERR_CONFIG',
      message: expect.stringContaining('the other voters are n1, n2'),
    });
  });

  test('a voter that answers is not lost; another node at its address is no hindrance', async () => {
    const lost = ['n2', 'n1'];
    await expect(checkLost(survivor, { lost, peersAt: nobody })).resolves.toBeUndefined();
    const peersAt = async (): Promise<string[]> => ['peer-other', 'peer-n2'];
    await expect(checkLost(survivor, { lost, peersAt })).rejects.toMatchObject({
      message: expect.stringContaining('still running: n2 (n2:1)'),
    });
  });

  test('the only voter needs no recovery', async () => {
    await expect(checkLost({ ...survivor, otherVoters: [] }, { lost: [], peersAt: nobody })).rejects.toMatchObject({
      message: expect.stringContaining('is the only voter'),
    });
  });

  test('the directory of a node that never joined has nothing to recover', async () => {
    const store = await openMemoryStore();
    await expect(inspectMember(store, 'data')).rejects.toMatchObject({ code: 'ERR_CONFIG' });
    await store.close();
  });
});
