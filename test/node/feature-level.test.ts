import { describe, expect, onTestFinished, test } from 'vitest';
import type { Machine } from '../../src/machine/machine.ts';
import { PROTOCOL_RANGE } from '../../src/transport/handshake/protocol-range.ts';
import { VERSION } from '../../src/node/types/versions.ts';
import { SimCluster } from '../../src/testing/sim-cluster.ts';

/** Cluster whose nodes support the level in `supported` at their start, by default level 3. */
class Versions {
  readonly supported = new Map<string, number>();
  readonly cluster: SimCluster;
  readonly #machines = new Map<string, () => Machine>();

  constructor(nodes: number, supported: Readonly<Record<string, number>> = {}) {
    for (const [name, level] of Object.entries(supported)) this.supported.set(name, level);
    this.cluster = new SimCluster({
      nodes,
      platform: ({ name }, platform) => ({
        ...platform,
        featureLevel: this.supported.get(name) ?? 3,
        joined: ({ replica }) => void this.#machines.set(name, () => replica.machine),
      }),
    });
    onTestFinished(() => this.cluster.close());
  }

  get levels(): (number | undefined)[] {
    return this.cluster.nodes.map(({ name }) => this.#machines.get(name)?.().featureLevel);
  }

  /** Digests of the states once all nodes have applied the same entries. */
  async digests(): Promise<Set<string>> {
    const machines = [...this.#machines.values()];
    const indexes = () => new Set(machines.map((of) => of().appliedIndex));
    await this.cluster.until(() => indexes().size === 1, 'all have applied the same entries');
    return new Set(machines.map((of) => of().digest()));
  }

  async restart(name: string, level: number): Promise<void> {
    const node = this.cluster.node(name);
    await this.cluster.run(node.close());
    this.supported.set(name, level);
    await this.cluster.start();
  }
}

describe('a new cluster', () => {
  test.each([1, 2, 3])('has the feature level of this version, with %i first members', async (nodes) => {
    const versions = new Versions(nodes);
    await versions.cluster.start();
    expect(versions.levels).toEqual(Array.from({ length: nodes }, () => 3));
  });

  test('has the level of the first release when a first member supports no more', async () => {
    const versions = new Versions(3, { n2: 2 });
    await versions.cluster.start();
    expect(versions.levels).toEqual([2, 2, 2]);
    await versions.cluster.run(versions.cluster.node('n1').node.put('a', '1'));
    expect((await versions.digests()).size).toBe(1);
  });
});

describe('an upgrade', () => {
  test('is finished once every member supports the new level, by a call to any node', async () => {
    const versions = new Versions(3, { n2: 2 });
    const { cluster } = versions;
    await cluster.start();
    const upgrade = (name: string) => cluster.run(cluster.node(name).node.members.upgrade());
    for (const name of ['n1', 'n3']) {
      await expect(upgrade(name)).rejects.toMatchObject({
        code: 'ERR_FEATURE_LEVEL',
        message: expect.stringContaining('n2 supports feature levels up to 2: upgrade it') as string,
      });
    }
    expect(versions.levels).toEqual([2, 2, 2]);
    await versions.restart('n2', 3);
    expect(cluster.node('n1').node.cluster()).toMatchObject({ featureLevel: 2 });
    const follower = cluster.nodes.find((node) => node !== cluster.leader)!;
    await expect(upgrade(follower.name)).resolves.toEqual({ featureLevel: 3, changed: true });
    await expect(upgrade('n2')).resolves.toEqual({ featureLevel: 3, changed: false });
    expect((await versions.digests()).size).toBe(1);
    expect(versions.levels).toEqual([3, 3, 3]);
    expect(cluster.node('n2').node.cluster()).toMatchObject({ featureLevel: 3 });
  });

  test('waits for a member that cannot be reached', async () => {
    const versions = new Versions(3, { n2: 2 });
    const { cluster } = versions;
    await cluster.start();
    await versions.restart('n2', 3);
    cluster.node('n3').crash();
    await cluster.advance(3000);
    await expect(cluster.run(cluster.node('n1').node.members.upgrade())).rejects.toMatchObject({
      code: 'ERR_FEATURE_LEVEL',
      message: expect.stringContaining('n3 cannot be reached: start it, or remove it') as string,
    });
    await cluster.start();
    await cluster.advance(3000);
    await expect(cluster.run(cluster.node('n1').node.members.upgrade())).resolves.toMatchObject({ changed: true });
  });

  test.each(['n1', 'n2', 'n3'])('does not reach the older member %s, which was removed just before', async (name) => {
    const versions = new Versions(3, { [name]: 2 });
    const { cluster } = versions;
    await cluster.start();
    const { members } = cluster.nodes.find((node) => node.name !== name)!.node;
    const removed = cluster.node(name);
    const upgraded = members.remove(name).then(() => members.upgrade());
    await expect(cluster.run(upgraded)).resolves.toEqual({ featureLevel: 3, changed: true });
    await cluster.until(() => removed.failure !== null, 'the removed member has stopped');
    expect(removed.failure).toMatchObject({ code: 'ERR_MEMBER_REMOVED' });
    expect(versions.levels[cluster.nodes.indexOf(removed)]).toBe(2);
  });

  test('that is finished keeps older nodes out', async () => {
    const versions = new Versions(3);
    const { cluster } = versions;
    await cluster.start();
    versions.supported.set('n4', 2);
    const n4 = cluster.add('n4');
    await cluster.run(n4.start());
    expect(n4.failure).toMatchObject({
      code: 'ERR_WRONG_PROTOCOL',
      message: expect.stringContaining('n4 supports levels up to 2') as string,
    });
    expect(cluster.node('n1').node.cluster().members).toHaveLength(3);
  });

  test('shows the versions of members, also of one that is down', async () => {
    const versions = new Versions(3, { n2: 2 });
    const { cluster } = versions;
    await cluster.start();
    cluster.node('n2').crash();
    await cluster.advance(1000);
    const { members } = cluster.node('n1').node.cluster();
    const shown = members.map(({ name, version, featureLevel, protocols }) => ({
      name,
      version,
      featureLevel,
      protocols,
    }));
    const protocols = PROTOCOL_RANGE;
    expect(shown).toEqual([
      { name: 'n1', version: VERSION, featureLevel: 3, protocols },
      { name: 'n2', version: VERSION, featureLevel: 2, protocols },
      { name: 'n3', version: VERSION, featureLevel: 3, protocols },
    ]);
  });

  test('is finished through an agent and through a client too', async () => {
    const versions = new Versions(1);
    const { cluster } = versions;
    await cluster.start();
    const agent = cluster.add('a1', { role: 'agent' });
    await cluster.run(agent.start());
    const finished = { featureLevel: 3, changed: false };
    await cluster.advance(2000);
    await expect(cluster.run(agent.node.members.upgrade())).resolves.toEqual(finished);
    const client = cluster.client();
    await expect(cluster.run(client.members.upgrade())).resolves.toEqual(finished);
    await cluster.run(client.close());
  });
});
