import { describe, expect, test } from 'vitest';
import { UncommittedBytes } from '../../src/raft/leadership.ts';
import * as fc from '../support/property.ts';

describe('uncommitted bytes', () => {
  test('are counted to the byte, as a plain list does, however many there are', async () => {
    const step = fc.record({ bytes: fc.nat(5), commit: fc.boolean(), back: fc.nat(3000) });
    await fc.assert(
      fc.property(fc.array(step, { minLength: 1, maxLength: 4000, size: 'max' }), (steps) => {
        const counted = new UncommittedBytes(40);
        let list: { index: number; bytes: number }[] = [];
        steps.forEach(({ bytes, commit, back }, i) => {
          const index = i + 1;
          const sum = list.reduce((total, one) => total + one.bytes, 0);
          expect(counted.fits(bytes, true)).toBe(sum + bytes <= 40);
          expect(counted.fits(bytes, false)).toBe(sum === 0 || sum + bytes <= 40);
          counted.add(index, bytes);
          list.push({ index, bytes });
          if (!commit) return;
          counted.committed(index - back);
          list = list.filter((one) => one.index > index - back);
          expect(counted.total).toBe(list.reduce((total, one) => total + one.bytes, 0));
        });
      }),
      { numRuns: 15 },
    );
  });

  test('of thousands of proposals are taken off one by one', () => {
    const counted = new UncommittedBytes(1_000_000);
    for (let index = 1; index <= 5000; index++) counted.add(index, index);
    let total = (5000 * 5001) / 2;
    for (let index = 1; index <= 5000; index++) {
      counted.committed(index);
      total -= index;
      expect(counted.total).toBe(total);
    }
    counted.add(5001, 7);
    expect(counted.total).toBe(7);
  });
});
