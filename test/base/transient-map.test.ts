import { expect, test } from 'vitest';

import { TransientMap } from '../../src/base/transient-map.ts';
import { oldBytesOf } from '../support/heap.ts';
import * as fc from '../support/property.ts';

test('has the entries of a Map in the same order, across moves', async () => {
  const step = fc.tuple(fc.boolean(), fc.nat(20));
  await fc.assert(
    fc.property(fc.array(step, { minLength: 600, maxLength: 900 }), (steps) => {
      const map = new TransientMap<number, number>();
      const model = new Map<number, number>();
      for (const [at, [isSet, key]] of steps.entries()) {
        if (isSet) {
          map.set(key, at);
          model.set(key, at);
        } else if (map.delete(key) !== model.delete(key)) throw new Error(`deletion ${at} differs`);
      }
      expect([[...map], map.keys(), map.values()]).toEqual([[...model], [...model.keys()], [...model.values()]]);
    }),
    { numRuns: 20 },
  );
});

test('a loop skips entries that are deleted after a move', () => {
  const map = new TransientMap<string, number>();
  for (const key of ['a', 'b', 'c']) map.set(key, 1);
  const visited: string[] = [];
  for (const [key] of map) {
    visited.push(key);
    if (key !== 'a') continue;
    for (let i = 0; i < 1000; i++) map.delete('other');
    map.set('c', 2);
    map.delete('b');
  }
  expect(visited).toEqual(['a', 'c']);
});

test('deleted entries do not reach the old generation, even if the map has', () => {
  const map = new TransientMap<number, number[]>();
  const bytes = oldBytesOf(100, (round) => {
    for (let key = 500 * round; key < 500 * (round + 1); key++) {
      map.set(
        key,
        Array.from({ length: 128 }, () => key),
      );
      map.delete(key - 32);
    }
  });
  // A Map gives 1,100 bytes for each entry.
  expect(bytes / 500).toBeLessThan(100);
});
