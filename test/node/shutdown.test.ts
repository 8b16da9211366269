/** A node that closes comes to an end, whatever happens meanwhile. Whole nodes, on virtual time. */
import { afterEach, beforeEach, expect, test } from 'vitest';
import { simCluster, type SimCluster } from '../../src/testing/sim-cluster.ts';
import type { SimNode } from '../../src/testing/sim-node.ts';

let cluster: SimCluster;
let leader: SimNode;
let follower: SimNode;

beforeEach(async () => {
  cluster = await simCluster();
  leader = cluster.leader!;
  follower = cluster.nodes.find((node) => node !== leader)!;
});

afterEach(() => cluster.close());

test('a node that learns of its removal while it closes finishes closing', async () => {
  cluster.partition(
    [follower.name],
    cluster.nodes.filter((node) => node !== follower).map(({ name }) => name),
  );
  await cluster.run(leader.node.members.remove(follower.name));
  await cluster.advance('10s');
  // The pending read keeps the node draining.
  const { node } = follower;
  const read = node.get('key', { timeoutMs: 60_000 }).catch((error: unknown) => error);
  const closed = node.close({ drainTimeoutMs: 50_000 });
  const ended = follower.close();
  cluster.heal();
  await cluster.run(Promise.all([closed, ended]));
  expect(await read).toMatchObject({ code: 'ERR_CLOSED' });
  expect(follower).toMatchObject({ state: 'failed', failure: { code: 'ERR_MEMBER_REMOVED' } });
});

test('a crash ends the closing of a simulated node', async () => {
  const closed = leader.close();
  leader.crash();
  await cluster.run(closed);
  expect(leader.state).toBe('down');
});

test('a node whose disk pauses closes when the disk resumes', async () => {
  follower.disk.hold();
  await cluster.run(leader.node.put('key', 'value'));
  const closed = follower.close();
  await cluster.advance('15s');
  follower.disk.release();
  await cluster.run(closed);
  expect(follower).toMatchObject({ state: 'down', failure: null });
});

test('a node whose disk hangs gives up closing with ERR_TIMEOUT', async () => {
  await cluster.run(follower.node.put('key', 'value'));
  follower.disk.hold();
  await cluster.run(leader.node.put('key', 'value'));
  await expect(cluster.run(follower.close(), 25_000)).rejects.toMatchObject({ code: 'ERR_TIMEOUT' });
});
