import { expect, test } from 'vitest';
import { SnapshotExporter } from '../../../src/node/backup/snapshot-exporter.ts';
import { openMemoryStore } from '../../../src/storage/memory/memory-store.ts';
import { VirtualTime } from '../../../src/testing/virtual-time.ts';
import { trustOf } from '../trusted.ts';

test('a node that no longer writes its state refuses snapshots in time, again and again', async () => {
  const time = new VirtualTime();
  const env = time.process(() => 0.5);
  const { state } = await openMemoryStore();
  const exporter = new SnapshotExporter({
    env,
    cluster: () => ({ clusterId: '77' }),
    state,
    replica: { loading: false, trust: trustOf(), machine: { appliedIndex: 5 } } as never,
    confirm: () => Promise.resolve(),
  });
  for (let round = 0; round < 3; round++) {
    const opened = Array.from({ length: 4 }, () => exporter.open({ timeoutMs: 1000 }));
    const errors = Promise.all(opened.map((one) => one.catch((error: unknown) => error)));
    await expect(exporter.open({ timeoutMs: 1000 })).rejects.toMatchObject({ code: 'ERR_OVERLOADED' });
    const timedOut = expect.objectContaining({ code: 'ERR_TIMEOUT' });
    expect(await time.settle(errors, 1500)).toEqual([timedOut, timedOut, timedOut, timedOut]);
  }
});
