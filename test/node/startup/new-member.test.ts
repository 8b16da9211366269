/** A member that has joined, and has not caught up yet. On virtual time. */
import { expect, onTestFinished, test } from 'vitest';
import { accessOf } from '../../../src/api/access.ts';
import type { SnapshotSource } from '../../../src/api/snapshot.ts';
import type { KvorumError } from '../../../src/errors.ts';
import { guardNode } from '../../../src/node/api/access/guarded-node.ts';
import { runAs } from '../../../src/node/platform/caller.ts';
import { simCluster } from '../../../src/testing/index.ts';

const ANONYMOUS = { name: 'anonymous', tokenId: null };

/** n4 has joined, and gets no entries until `feed`. */
async function starved(hasPolicy: boolean) {
  let isStarved = true;
  const cluster = await simCluster({
    network: { lose: (_, to, channel) => isStarved && to === 'n4:1' && channel === 'raft' },
  });
  onTestFinished(() => cluster.close());
  const policy = { enforce: true, principals: { root: { roles: ['admin' as const] } } };
  if (hasPolicy) await cluster.run(cluster.leader!.call((node) => accessOf(node)!.apply(policy)));
  const n4 = cluster.add('n4');
  await cluster.run(n4.start());
  const feed = async (): Promise<void> => {
    isStarved = false;
    await cluster.advance('3s');
  };
  const restart = async (): Promise<void> => {
    n4.crash({ keepUnsynced: Infinity });
    await cluster.run(n4.start());
  };
  const read = (): Promise<string> =>
    cluster.run(n4.call((node) => runAs(ANONYMOUS, () => guardNode(node).get('a', { consistency: 'stale' })))).then(
      () => 'served',
      (error: KvorumError) => error.code,
    );
  return { cluster, n4, feed, restart, read };
}

test('a new member serves no restricted caller before it has the policy, even after a restart', async () => {
  const { feed, read, restart } = await starved(true);
  expect(await read()).toBe('ERR_OVERLOADED');
  await restart();
  expect(await read()).toBe('ERR_OVERLOADED');
  await feed();
  expect(await read()).toBe('ERR_FORBIDDEN');
});

test('a member that has caught up once serves stale reads after a restart without a leader', async () => {
  const { cluster, feed, read, restart } = await starved(false);
  await feed();
  for (const name of ['n1', 'n2', 'n3']) cluster.node(name).crash();
  await restart();
  expect(await read()).toBe('served');
});

test('a call right after the join waits for the catch-up', async () => {
  const cluster = await simCluster();
  onTestFinished(() => cluster.close());
  const n4 = cluster.add('n4');
  await cluster.run(n4.start());
  const reading = n4.call((node) => runAs(ANONYMOUS, () => guardNode(node).get('a')));
  expect(await cluster.run(reading)).toMatchObject({ entry: null });
});

test('a stale snapshot waits for the first state, and reports no damage', async () => {
  const { cluster, feed, n4 } = await starved(false);
  const open = () =>
    cluster.run(n4.call((node) => (node as unknown as SnapshotSource).snapshot({ consistency: 'stale' })));
  await expect(open()).rejects.toMatchObject({ code: 'ERR_TIMEOUT' });
  await feed();
  (await open()).close();
  expect(n4.node.readiness().ready).toBe(true);
});
