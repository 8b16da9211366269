/** Bounds the passes of CRC-32 over a large value on its way through a cluster. */
import zlib from 'node:zlib';
import { syncBuiltinESMExports } from 'node:module';
import { expect, onTestFinished, test, vi } from 'vitest';
import { openMemoryStore } from '../../../src/storage/memory/memory-store.ts';
import { MemoryCluster } from '../memory-cluster.ts';

const VALUE_BYTES = 100_000;
const PUTS = 6;

test('a state record gets its CRC without a pass over a large value, and a restart finds it right', async () => {
  const cluster = await MemoryCluster.start();
  const { time } = cluster;
  for (const node of cluster.nodes) await node.crash();
  for (const node of cluster.nodes) {
    const schedule = (task: () => void): void => void time.schedule(1, task);
    await node.start(await openMemoryStore({ hasLogFiles: true, schedule, now: () => time.now }));
  }
  await cluster.leader();
  const crc32 = vi.spyOn(zlib, 'crc32');
  syncBuiltinESMExports();
  onTestFinished(() => {
    crc32.mockRestore();
    syncBuiltinESMExports();
  });
  const values = Array.from({ length: PUTS }, (_, at) => String(at).repeat(VALUE_BYTES + at)).concat('small');
  await cluster.settle(Promise.all(values.map((value, at) => cluster.nodes[at % 3]!.put(`key-${at}`, value))));
  await cluster.settle(new Promise<void>((resolve) => time.schedule(2000, resolve)));
  expect(cluster.nodes.map(({ store }) => store.state.overlayBytes)).toEqual([0, 0, 0]);
  const checkedBytes = crc32.mock.calls.reduce((sum, [data]) => sum + (data as Uint8Array).length, 0);
  // One pass for the entry, and one for the batch of the log.
  expect(checkedBytes / (3 * PUTS * VALUE_BYTES)).toBeCloseTo(2, 1);

  for (const node of cluster.nodes) {
    const { index } = node.store.state.flushed;
    await node.start(await node.crash());
    expect(node.store.state.flushed.index).toBe(index);
    await cluster.leader();
    const read = await cluster.settle(Promise.all(values.map((_, at) => node.get(`key-${at}`))));
    expect(read.map((value, at) => value === values[at])).toEqual(values.map(() => true));
  }
});
