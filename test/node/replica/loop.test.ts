import { describe, expect, it } from 'vitest';
import { Loop } from '../../../src/node/replica/loop.ts';
import type { Replica } from '../../../src/node/replica/replica.ts';
import { openMemoryStore } from '../../../src/storage/memory/memory-store.ts';
import { VirtualTime } from '../../../src/testing/virtual-time.ts';

describe('Loop', () => {
  it('writes the staged data of a turn with its sync, although the end of the turn commits without one', async () => {
    const time = new VirtualTime();
    const store = await openMemoryStore({ schedule: (task) => void time.schedule(1, task) });
    const { log } = store;
    const loop = new Loop({
      env: time.process(() => 0),
      store,
      tickMs: 10,
      failed: (error) => {
        throw error;
      },
    });
    let persisted = false;
    const replica = {
      turn: () => {
        log.append([{ index: 1, term: 1, kind: 'noop', data: new Uint8Array(0) }]);
        return { staged: true, sync: true, persisted: [() => (persisted = true)] };
      },
      // The same happens when a received snapshot is dropped.
      afterTurn: () => store.commit(false, () => {}),
      close: () => {},
    };
    loop.attach(replica as unknown as Replica);
    loop.start();
    await time.run(() => persisted, 10);
    loop.stop(new Error() as never);
    expect(store.stats()).toMatchObject({ batches: 1, syncedBatches: 1 });
  });
});
