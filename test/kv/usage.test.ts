import { expect, test } from 'vitest';
import { prefixEnd } from '../../src/kv/keys.ts';
import type { KvStore } from '../../src/kv/store.ts';
import { UsageTally, type KeyUsage, type Usage } from '../../src/kv/usage.ts';
import { Random } from '../../src/testing/random.ts';
import { TEST_SEED } from '../support/seed.ts';
import { storeOf } from './store-of.ts';

function usageOf(store: KvStore, prefix: string, delimiter: string, limit: number): KeyUsage {
  const tally = new UsageTally(prefix, delimiter, limit);
  let start: string | null = prefix;
  while (start !== null) start = store.tally({ start, end: prefixEnd(prefix) }, tally);
  return tally.result();
}

const sizeOf = ({ bytes, historyBytes }: Usage): number => bytes + historyBytes;

test.each([0, 1, 2, 3, 4])('the usage equals that of a model, and adds up to the size of the store (%i)', (run) => {
  const random = new Random(TEST_SEED * 5 + run);
  const below = (count: number): number => Math.floor(random.float() * count);
  const { store, put, del } = storeOf();
  /** Key → bytes of its present version, 0 if it is deleted, and of its history. */
  const model = new Map<string, { bytes: number; historyBytes: number }>();
  for (let step = 0; step < 400; step++) {
    const key = Array.from({ length: 1 + below(4) }, () => 'ab/:\u00ff'[below(5)]).join('');
    const { bytes, historyBytes } = model.get(key) ?? { bytes: 0, historyBytes: 0 };
    if (bytes > 0 && below(3) === 0) {
      del(key);
      model.set(key, { bytes: 0, historyBytes: historyBytes + bytes + key.length + 64 });
    } else {
      const size = below(3) * 100;
      put(key, 'x'.repeat(size));
      model.set(key, { bytes: key.length + size + 64, historyBytes: historyBytes + bytes });
    }
  }
  for (const prefix of ['', 'a', 'a/', '\u00ff', 'none']) {
    for (const delimiter of ['/', ':', 'aa']) {
      const rows = new Map<string, { prefix: string; keys: number; bytes: number; historyBytes: number }>();
      for (const key of [...model.keys()].toSorted().filter((each) => each.startsWith(prefix))) {
        const [first, ...deeper] = key.slice(prefix.length).split(delimiter);
        const name = deeper.length === 0 ? key : prefix + first! + delimiter;
        const row = rows.get(name) ?? { prefix: name, keys: 0, bytes: 0, historyBytes: 0 };
        const { bytes, historyBytes } = model.get(key)!;
        row.keys += Math.sign(bytes);
        row.bytes += bytes;
        row.historyBytes += historyBytes;
        rows.set(name, row);
      }
      const sorted = [...rows.values()].toSorted((one, other) => sizeOf(other) - sizeOf(one));
      const sum = (field: keyof Usage): number => sorted.reduce((total, row) => total + row[field], 0);
      for (const limit of [1, 3, 1000]) {
        expect(usageOf(store, prefix, delimiter, limit)).toEqual({
          keys: sum('keys'),
          bytes: sum('bytes'),
          historyBytes: sum('historyBytes'),
          largest: sorted.slice(0, limit),
          omitted: Math.max(0, sorted.length - limit),
        });
      }
    }
  }
  store.compact(store.revision - 100);
  const all = usageOf(store, '', '/', 1);
  expect([all.keys, sizeOf(all)]).toEqual([store.keyCount, store.bytes]);
});
