/**
 * The data directory of a member exists twice. Peers tell the member from its copy, and no crash
 * makes them refuse the member.
 */
import { describe, expect, test } from 'vitest';
import { MAX_STARTS } from '../../../src/node/identity/starts.ts';
import { Random } from '../../../src/testing/random.ts';
import { simCluster, type SimCluster } from '../../../src/testing/sim-cluster.ts';
import type { SimNode } from '../../../src/testing/sim-node.ts';
import { IS_THOROUGH } from '../../support/seed.ts';

/**
 * Adds a node with a copy of the data directory, under the same name and at another address. It is
 * down.
 */
function copyOf(cluster: SimCluster, original: SimNode): SimNode {
  const copy = cluster.add(`${original.name}-copy`);
  copy.options = { ...copy.options, name: original.name };
  copy.copyFrom(original);
  return copy;
}

const isReady = (node: SimNode): boolean => node.state === 'running' && node.node.readiness().ready;

async function startReady(cluster: SimCluster, ...nodes: readonly SimNode[]): Promise<void> {
  for (const node of nodes) void node.start();
  await cluster.until(() => nodes.every((node) => node.failure !== null || isReady(node)), 'nodes are ready');
  for (const { failure } of nodes) if (failure !== null) throw failure;
}

async function startRefused(cluster: SimCluster, copy: SimNode): Promise<void> {
  void copy.start();
  await cluster.until(() => copy.state === 'failed', 'the copy is refused');
  expect(copy.failure).toMatchObject({ code: 'ERR_MEMBER_REPLACED' });
}

async function copiedWhileStopped(seed = 1): Promise<{ cluster: SimCluster; member: SimNode; copy: SimNode }> {
  const cluster = await simCluster({ seed });
  const member = cluster.node('n3');
  await cluster.run(member.close());
  const copy = copyOf(cluster, member);
  return { cluster, member, copy };
}

describe('a copy of a member’s data directory', () => {
  test('is refused while the member runs, however often it is started', async () => {
    const { cluster, member, copy } = await copiedWhileStopped();
    await startReady(cluster, member);
    for (let starts = 1; starts <= MAX_STARTS + 3; starts++) await startRefused(cluster, copy);
    expect(copy.failure?.message).toMatch(/data directory of n3 exists twice/);
    expect(isReady(member)).toBe(true);
    await cluster.run(member.node.put('k', 'v'));
    cluster.close();
  });

  test('is refused by peers that lost power since they met the member', async () => {
    const { cluster, member, copy } = await copiedWhileStopped();
    await startReady(cluster, member);
    const others = ['n1', 'n2'].map((name) => cluster.node(name));
    for (const node of [...others, member]) node.crash();
    void copy.start();
    await startReady(cluster, ...others);
    await cluster.until(() => copy.state === 'failed', 'the copy is refused');
    expect(copy.failure).toMatchObject({ code: 'ERR_MEMBER_REPLACED' });
    await startReady(cluster, member);
    cluster.close();
  });

  test.each([1, 2, 3])('is refused if it was made while the member ran: seed %i', async (seed) => {
    const cluster = await simCluster({ seed });
    const member = cluster.node('n3');
    const copy = copyOf(cluster, member);
    await cluster.run(cluster.client().put('k', 'v'));
    await startRefused(cluster, copy);
    expect(isReady(member)).toBe(true);
    // Peers that have refused the copy recognise it even while the member is down.
    member.crash();
    await startRefused(cluster, copy);
    await startReady(cluster, member);
    cluster.close();
  });

  test('takes the place of the member if the member is not started again', async () => {
    const { cluster, member, copy } = await copiedWhileStopped();
    await startReady(cluster, copy);
    // Now the first directory counts as the copy.
    await startRefused(cluster, member);
    expect(isReady(copy)).toBe(true);
    cluster.close();
  });

  test.each(IS_THOROUGH ? [1, 2, 3, 4, 5, 6, 7, 8] : [1, 2, 3])(
    'never costs an acknowledged write: seed %i',
    async (seed) => {
      const { cluster, member, copy } = await copiedWhileStopped(seed);
      const random = new Random(seed);
      await startReady(cluster, member);
      const [n1, n2] = [cluster.node('n1'), cluster.node('n2')];
      const client = cluster.client();
      for (let round = 1; round <= 4; round++) {
        // The copy is started while some members are down, and is down while the others write.
        const [writer, other] = random.chance(0.5) ? [n1, n2] : [n2, n1];
        other.crash();
        copy.crash();
        await cluster.run(client.put('round', String(round)));
        await cluster.advance(random.float() * 50);
        for (const node of [writer, member]) node.crash();
        void copy.start();
        void other.start();
        await cluster.advance(random.pick([100, 2000, 8000]));
        const reading = client.get('round');
        void writer.start();
        await cluster.advance(random.float() * 3000);
        void member.start();
        expect(await cluster.run(reading)).toMatchObject({ value: String(round) });
        await cluster.until(() => [n1, n2, member].every(isReady), 'all members are ready');
      }
      await cluster.run(client.close());
      cluster.close();
    },
  );
});

describe('a member', () => {
  test('that lost power and is back before its old link is known to be dead is admitted at once', async () => {
    const cluster = await simCluster();
    const member = cluster.node('n3');
    // The partition hides the crash from its peers.
    cluster.partition(['n3'], ['n1', 'n2']);
    member.crash();
    cluster.heal();
    const before = cluster.now;
    await startReady(cluster, member);
    expect(cluster.now - before).toBeLessThan(1500);
    cluster.close();
  });

  test.each(IS_THOROUGH ? [1, 2, 3, 4, 5, 6] : [1, 2, 3])(
    'is admitted after crashes at any moment, its own and others’: seed %i',
    async (seed) => {
      const cluster = await simCluster({ seed });
      const random = new Random(seed);
      for (let crashes = 0; crashes < 60; crashes++) {
        const node = random.pick(cluster.nodes);
        node.crash({ keepUnsynced: random.pick([0, 0, 1, Infinity]) });
        void node.start();
        // Mostly in the middle of the start: a disk write takes 0.3 ms, a handshake some
        // milliseconds.
        await cluster.advance(random.float() * random.pick([1, 10, 10, 100, 1000]));
      }
      for (const { failure } of cluster.nodes) expect(failure).toBeNull();
      await cluster.until(() => cluster.nodes.every(isReady), 'all members are ready');
      cluster.close();
    },
  );
});
