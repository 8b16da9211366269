import { expect, test } from 'vitest';
import { SortedNames } from '../../src/kv/sorted-names.ts';
import * as fc from '../support/property.ts';

const compare = (left: string, right: string): number => Number(left) - Number(right);

test('lists the same names as a sorted set, whenever it is first read', async () => {
  const step = fc.record({ name: fc.nat(40), remove: fc.boolean(), read: fc.boolean(), after: fc.nat(45) });
  await fc.assert(
    fc.property(fc.array(step, { maxLength: 80 }), (steps) => {
      const names = new Set<string>();
      const sorted = new SortedNames({
        entries: () => names.entries(),
        has: (name) => names.has(name),
        compare,
      });
      for (const { name: number, remove, read, after } of steps) {
        const name = String(number);
        if (remove && names.delete(name)) sorted.removed();
        if (!remove && !names.has(name)) {
          names.add(name);
          sorted.added(name);
        }
        if (!read) continue;
        const expected = [...names].toSorted(compare);
        expect([...sorted.from(null)]).toEqual(expected);
        expect([...sorted.from(String(after))]).toEqual(expected.filter((one) => Number(one) > after));
      }
    }),
  );
});

test('forgets removed names once they are the larger part', () => {
  const names = new Set(Array.from({ length: 4000 }, (_, i) => String(i)));
  let asked = 0;
  const has = (name: string): boolean => {
    asked++;
    return names.has(name);
  };
  const sorted = new SortedNames({ entries: () => names.entries(), has, compare });
  expect([...sorted.from(null)]).toHaveLength(4000);
  for (let i = 0; i < 3999; i++) {
    names.delete(String(i));
    sorted.removed();
  }
  asked = 0;
  expect([...sorted.from(null)]).toEqual(['3999']);
  expect(asked).toBeLessThan(2100);
});
