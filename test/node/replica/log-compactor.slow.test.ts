/** The log of a cluster whose members change often. Whole nodes, on virtual time. */
import { afterEach, expect, test } from 'vitest';
import type { Replica } from '../../../src/node/replica/replica.ts';
import type { LogStore } from '../../../src/storage/types.ts';
import { simCluster, type SimCluster, type SimNode } from '../../../src/testing/index.ts';

let cluster: SimCluster;
const logs = new Map<string, LogStore>();

afterEach(() => cluster.close());

async function start(): Promise<{ leader: SimNode; follower: SimNode }> {
  cluster = await simCluster({
    seed: 1,
    platform: ({ name }, platform) => ({
      ...platform,
      openStore: async (options) => {
        const store = await platform.openStore(options);
        logs.set(name, store.log);
        return store;
      },
    }),
  });
  const leader = cluster.leader!;
  return { leader, follower: cluster.nodes.find((node) => node !== leader)! };
}

/** Each instance adds two configurations. */
async function comeAndGo(instances: number): Promise<void> {
  for (let count = 0; count < instances; count++) {
    const node = cluster.add(`pod${cluster.nodes.length}`, { role: 'learner' });
    await cluster.run(node.start());
    node.crash();
    await cluster.run(cluster.leader!.call(({ members }) => members.remove(node.name)));
  }
  await cluster.advance('2s');
}

test('after many changes each log has 16 configurations, and an absent member catches up', async () => {
  const { leader, follower } = await start();
  const voters = [...cluster.nodes];
  follower.crash();
  await cluster.run(leader.call((node) => node.put('missed', 'yes')));
  await comeAndGo(20);
  for (const { name } of voters.filter(({ alive }) => alive)) expect(logs.get(name)!.configurations).toHaveLength(16);

  await cluster.run(follower.start());
  expect((await cluster.run(follower.call((node) => node.get('missed')))).entry).not.toBeNull();
  expect(follower.node.cluster().members.map(({ name }) => name)).toEqual(['n1', 'n2', 'n3']);
  // Every release reads the list so: the configuration before the log, then those of its entries.
  for (const { name } of voters) {
    const log = logs.get(name)!;
    const [first, ...later] = log.configurations.map(({ index }) => index);
    const entries = log.entries(log.firstIndex(), log.lastIndex() + 1, Infinity);
    expect(first).toBeLessThan(log.firstIndex());
    expect(later).toEqual(entries.filter(({ kind }) => kind === 'config').map(({ index }) => index));
  }
});

test('the leader keeps further configurations for a follower that answers, up to a limit', async () => {
  const { leader, follower } = await start();
  const log = logs.get(leader.name)!;
  follower.disk.hold();
  await comeAndGo(10);
  expect(log.configurations.length).toBeGreaterThan(20);
  await comeAndGo(25);
  expect(log.configurations).toHaveLength(16);
});

test('six learners that join a compacted log at once get their snapshots two at a time', async () => {
  let most = 0;
  const replicas: Replica[] = [];
  cluster = await simCluster({
    nodes: 1,
    seed: 1,
    limits: { logKeepBytes: 10_000 },
    writeMs: () => 50,
    platform: (_, platform) => ({ ...platform, joined: ({ replica }) => void replicas.push(replica) }),
  });
  for (let at = 0; at < 10; at++)
    await cluster.run(cluster.leader!.call((node) => node.put(`k${at}`, 'x'.repeat(200_000))));
  await cluster.advance('2s');
  for (let at = 0; at < 6; at++) void cluster.add(`pod${at}`, { role: 'learner' }).start();
  await cluster.until(() => {
    most = Math.max(most, replicas[0]!.activeSnapshots);
    return replicas.filter(({ caughtUp }) => caughtUp).length === 7;
  }, 'all have caught up');
  expect(most).toBe(2);
});
