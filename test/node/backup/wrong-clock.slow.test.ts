/** A clock that was wrong for a moment spoils no later undo and no later restore. */
import { expect, onTestFinished, test } from 'vitest';
import { shardNumberOf, numberAt } from '../../../src/machine/first-number.ts';
import { loadStateClockOffset } from '../../../src/node/replica/state-clock-offset.ts';
import { openMemoryStore } from '../../../src/storage/memory/memory-store.ts';
import type { SimCluster, SimNode } from '../../../src/testing/index.ts';
import { begin, clusterOfToday, originOf, restoreDisk, save } from '../../support/simulated-backup.ts';

const DAY_MS = 86_400_000;

async function started(seed: number) {
  const cluster = await clusterOfToday(seed);
  onTestFinished(() => cluster.close());
  const client = cluster.client({ timeout: '30s' });
  const write = async (): Promise<number> => (await cluster.run(client.put('key', 'value'))).revision;
  await write();
  const offsetMs = (await originOf(await save(cluster, 'n1'))).header.time - cluster.now;
  return { cluster, write, trueMs: (): number => Math.round(cluster.now + offsetMs) };
}

async function jump(cluster: SimCluster, ms: number): Promise<void> {
  for (const node of cluster.nodes) node.jumpClock(ms);
  await cluster.advance(1000);
}

/** Versions of spaces and fencing tokens of shards come from one sequence. */
async function nextShardNumber(cluster: SimCluster, node: SimNode, space: string): Promise<number> {
  await cluster.run(node.call(({ shards }) => shards.create(space)));
  return (await cluster.run(node.call(({ shards }) => shards.get(space)))).version;
}

test.each([1, 2, 3, 4])(
  'the revision of a time is right or unknown, and known after the last fault (seed %i)',
  async (seed) => {
    const { cluster, write, trueMs } = await started(seed);
    const moments: { readonly timeMs: number; readonly revision: number }[] = [];
    const writeAndWait = async (): Promise<void> => {
      const revision = await write();
      await cluster.advance(2200);
      moments.push({ timeMs: trueMs(), revision });
      await cluster.advance(1200);
    };
    for (let round = 0; round < 3; round++) {
      const wrongMs = [12_000, DAY_MS, -DAY_MS, 3000][(seed + round) % 4]!;
      await jump(cluster, wrongMs);
      await writeAndWait();
      await jump(cluster, -wrongMs);
      if (cluster.random.float() < 0.5) {
        const leader = cluster.leader!;
        leader.crash();
        await writeAndWait();
        await cluster.run(leader.start());
        await cluster.advance(1000);
      }
      await writeAndWait();
      await writeAndWait();
      await write();
      for (const node of cluster.nodes) {
        for (const moment of moments) {
          const { revision } = await cluster.run(node.call((one) => one.inspect.revisionAt(moment.timeMs)));
          expect(moment === moments.at(-1) ? [moment.revision] : [moment.revision, null]).toContain(revision);
        }
      }
    }
  },
);

test('a later backup is restored with a right clock, and its shards continue above the old ones', async () => {
  const { cluster, write, trueMs } = await started(5);
  await jump(cluster, DAY_MS);
  await write();
  const whileAhead = await save(cluster, 'n2');
  await jump(cluster, -DAY_MS);
  const file = await save(cluster, 'n2');
  await cluster.advance(30_000);
  const last = await nextShardNumber(cluster, cluster.node('n1'), 'space');
  expect(last).toBeGreaterThan(shardNumberOf(numberAt(trueMs() + DAY_MS / 2)));

  const { node: restored, founded } = await begin(cluster, 'm1', await originOf(file));
  expect(Math.abs(founded.time - trueMs())).toBeLessThan(60_000);
  expect(founded.nextRevision).toBeLessThan(numberAt(trueMs() + 60_000));
  expect(await nextShardNumber(cluster, restored, 'space')).toBeGreaterThan(last);
  // Nothing tells whether the clock was ahead then, or is behind now.
  await expect(restoreDisk(cluster, 'm2', await originOf(whileAhead))).rejects.toThrow('the clock is wrong');
});

test('shards continue above the old ones also when a restored cluster is restored again', async () => {
  const { cluster, write } = await started(7);
  await jump(cluster, DAY_MS);
  await write();
  await jump(cluster, -DAY_MS);
  const first = await save(cluster, 'n2');
  for (const node of cluster.nodes) node.crash();
  // The first backup is older at its restore than the second one.
  await cluster.advance(60_000);
  const { node: once } = await begin(cluster, 'm1', await originOf(first));
  const second = await save(cluster, 'm1');
  const last = await nextShardNumber(cluster, once, 'lost');
  once.crash();
  const { node: twice } = await begin(cluster, 'm2', await originOf(second));
  expect(await nextShardNumber(cluster, twice, 'new')).toBeGreaterThan(last);
});

test('a member stores the lead for a recovery, but not one that only its own clock shows', async () => {
  const { cluster, write } = await started(6);
  await jump(cluster, DAY_MS);
  await write();
  await jump(cluster, -DAY_MS);
  for (const node of cluster.nodes) await cluster.run(node.close());
  const n1 = cluster.node('n1');
  n1.jumpClock(-100 * DAY_MS);
  await cluster.run(n1.start());
  await cluster.advance(2000);
  await cluster.run(n1.close());
  const store = await cluster.run(openMemoryStore({ disk: n1.disk }));
  expect(Math.abs(loadStateClockOffset(store.node) - DAY_MS)).toBeLessThan(5000);
});
