import { describe, expect, test } from 'vitest';
import { openMemoryStore } from '../../src/storage/memory/memory-store.ts';
import { bytes, commit, text } from './harness.ts';

describe('the overlay', () => {
  test('hides records on disk that were overwritten or deleted, before they are flushed', async () => {
    const store = await openMemoryStore();
    const { state } = store;
    for (const name of ['a', 'b', 'c']) state.put(bytes(name), bytes('old'));
    state.seal({ index: 1, term: 1 });
    state.stageFlush(Infinity);
    await commit(store);
    expect(state.overlayBytes).toBe(0);
    state.put(bytes('a'), bytes('new'));
    state.delete(bytes('b'));
    expect(text(state.get(bytes('a')))).toBe('new');
    expect(state.get(bytes('b'))).toBeUndefined();
    expect(text(state.get(bytes('c')))).toBe('old');
    state.put(bytes('b'), bytes('again'));
    expect(text(state.get(bytes('b')))).toBe('again');
    await store.close();
  });

  test('keeps one value of a key that merged units overwrite, and flushes it with the last position', async () => {
    const store = await openMemoryStore();
    const { state } = store;
    const sizes = new Set<number>();
    for (let index = 1000; index < 2000; index++) {
      state.put(bytes('a'), bytes(String(index)));
      state.seal({ index, term: 1 }, 4096);
      sizes.add(state.overlayBytes);
    }
    expect(sizes.size).toBe(1);
    state.stageFlush(1);
    // A staged unit takes no more writes.
    state.put(bytes('a'), bytes('2000'));
    state.seal({ index: 2000, term: 1 }, 4096);
    await commit(store);
    expect(state.flushed.index).toBe(1999);
    expect(text(state.get(bytes('a')))).toBe('2000');
    await store.close();
  });

  test('refuses an appended key that is not greater than the last one', async () => {
    const store = await openMemoryStore();
    const { state } = store;
    state.append(bytes('h2'), bytes('value'));
    for (const key of ['h1', 'h2', 'h'])
      expect(() => state.append(bytes(key), bytes(''))).toThrow('order of their keys');
    await store.close();
  });

  test('never writes records that are deleted before they are flushed', async () => {
    const store = await openMemoryStore();
    const { state } = store;
    let made = 0;
    const later = (name: string): void =>
      state.putLater?.(
        bytes(name),
        5,
        () => {
          made++;
          return bytes(`of ${name}`);
        },
        true,
      );
    const written = (): number => store.stats().bytesWritten;
    const flush = async (index: number): Promise<number> => {
      const before = written();
      state.seal({ index, term: 1 });
      state.stageFlush(Infinity);
      await commit(store);
      return written() - before;
    };
    const nothing = await flush(1);
    later('a');
    state.seal({ index: 2, term: 1 });
    state.delete(bytes('a'));
    expect(state.get(bytes('a'))).toBeUndefined();
    expect(await flush(3)).toBe(nothing);
    expect(made).toBe(0);

    // After a flush in between, the deletion is written.
    later('a');
    expect(await flush(4)).toBeGreaterThan(nothing);
    expect(text(state.get(bytes('a')))).toBe('of a');
    state.delete(bytes('a'));
    // The record on disk must be deleted, whatever is written and deleted after it.
    later('a');
    expect(text(state.get(bytes('a')))).toBe('of a');
    state.delete(bytes('a'));
    expect(await flush(5)).toBeGreaterThan(nothing);
    expect(state.get(bytes('a'))).toBeUndefined();
    const found: string[] = [];
    await state.scan(({ key }) => found.push(text(key) as string));
    expect(found).toEqual([]);
    expect(made).toBe(2);
    await store.close();
  });
});
