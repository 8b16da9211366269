import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import type { Store } from '../../src/storage/types.ts';
import { applyTo, bytes, commit, entries, entry, text } from './harness.ts';
import type { Harness } from './harness.ts';

/** Tests that every `Store` must pass: order, merging, and durability of commits. */
export function storeConformance(makeHarness: () => Harness): void {
  describe('Store', () => {
    let harness: Harness;
    let store: Store;
    beforeEach(async () => {
      harness = makeHarness();
      store = await harness.open();
    });
    afterEach(async () => {
      await store.close();
      await harness.dispose();
    });
    const reopen = async (): Promise<void> => {
      await store.close();
      store = await harness.open();
    };

    it('is empty at first, and gives the same group each time', () => {
      expect([store.log.lastIndex(), store.state.flushed.index]).toEqual([0, 0]);
      expect(store.poisoned).toBeNull();
      expect(store.busy).toBe(false);
    });

    it('never calls back before commit has returned', async () => {
      for (const stage of [true, false]) {
        let called = false;
        if (stage) store.node.set('a', 1);
        const done = new Promise<void>((resolve) => {
          store.commit(true, () => {
            called = true;
            resolve();
          });
        });
        expect(called).toBe(false);
        await done;
      }
    });

    it('has one batch in flight, merges the waiting ones, and calls back in order', async () => {
      const order: string[] = [];
      const done = (name: string) => (error: Error | null) => {
        expect(error).toBeNull();
        order.push(name);
      };
      store.node.set('a', 1);
      store.commit(true, done('first'));
      expect(store.busy).toBe(true);
      const before = store.stats().batches;
      for (let i = 0; i < 5; i++) {
        store.node.set('b', i);
        store.commit(i === 3, done(`waiting ${i}`));
      }
      await commit(store, false);
      expect(order).toEqual(['first', 'waiting 0', 'waiting 1', 'waiting 2', 'waiting 3', 'waiting 4']);
      expect(store.stats().batches - before).toBe(2);
      expect(store.busy).toBe(false);
    });

    it('keeps node records and their kinds', async () => {
      const value = {
        name: 'n1',
        list: [1, 'two', null, true],
        deep: { big: 2 ** 53 - 1 },
        raw: Buffer.from([0, 255]),
      };
      store.node.set('identity', value);
      store.node.set('gone', 1);
      store.node.set('grüße', 'é');
      expect(store.node.get('identity')).toEqual(value);
      await commit(store);
      store.node.set('gone', undefined);
      await commit(store);
      await reopen();
      expect(store.node.get('identity')).toEqual(value);
      expect(store.node.get('gone')).toBeUndefined();
      expect(store.node.get('grüße')).toBe('é');
    });

    it('drops staged data without a commit', async () => {
      store.node.set('kept', 1);
      store.log.append(entries(1, 3, 1));
      await commit(store);
      store.node.set('kept', 2);
      store.log.append(entries(4, 5, 1));
      await reopen();
      expect(store.node.get('kept')).toBe(1);
      expect(store.log.lastIndex()).toBe(3);
    });

    it('writes pending commits on close', async () => {
      const done: string[] = [];
      store.node.set('a', 1);
      store.commit(true, () => done.push('a'));
      store.node.set('b', 1);
      store.commit(true, () => done.push('b'));
      await reopen();
      expect(done).toEqual(['a', 'b']);
      expect(store.node.get('b')).toBe(1);
    });

    it('refuses commits once it is closed', async () => {
      await store.close();
      await store.close();
      await expect(commit(store)).rejects.toMatchObject({ code: 'ERR_CLOSED' });
    });

    it('is held by one opener at a time', async () => {
      await expect(harness.open()).rejects.toMatchObject({ code: 'ERR_DATA_DIR_IN_USE' });
      store.node.set('still', 'here');
      await commit(store);
    });

    it('writes log and state together and finds them again', async () => {
      const before = store.stats().batches;
      store.log.append([entry(1, 1, 'entry')]);
      store.log.setHardState({ term: 1, vote: '7', commit: 1 });
      store.state.put(bytes('key'), bytes('state'));
      applyTo(store, 1, 1);
      await commit(store);
      expect(store.stats().batches - before).toBe(harness.engines);
      await reopen();
      expect(text(store.log.entries(1, 2, 100)[0]?.data)).toBe('entry');
      expect(store.log.hardState).toEqual({ term: 1, vote: '7', commit: 1 });
      expect(text(store.state.get(bytes('key')))).toBe('state');
    });

    it('loses nothing that was committed when the process is killed', async () => {
      for (let i = 1; i <= 50; i++) {
        store.log.append([entry(i, 1)]);
        await commit(store);
      }
      await harness.kill(store);
      store = await harness.open();
      expect(store.log.lastIndex()).toBe(50);
      expect(store.log.entries(1, 51, 1e6)).toHaveLength(50);
    });

    it('counts its writes', async () => {
      store.node.set('a', 'x'.repeat(1000));
      await commit(store);
      const stats = store.stats();
      expect(stats.batches).toBe(1);
      expect(stats.syncedBatches).toBe(1);
      expect(stats.bytesWritten).toBeGreaterThan(1000);
      expect(stats.maxSyncMs).toBeGreaterThanOrEqual(stats.lastSyncMs);
    });
  });
}
