/**
 * The size of a member's heap, and the limit of the state that follows from those of all members.
 */
import { expect, test } from 'vitest';

import { MAX_PART } from '../../../src/kv/heap-room.ts';
import { heapSizeBytes } from '../../../src/node/platform/machine/heap-size.ts';
import {
  capacityOf,
  heapAdvice,
  heapTooSmall,
  limitFor,
  limitingMembers,
  planLimit,
} from '../../../src/node/replica/heap-plan.ts';
import * as fc from '../../support/property.ts';

const MIB = 2 ** 20;
const WORKER = { maxOldGenerationSizeMb: 300, maxYoungGenerationSizeMb: 192 };

test.for([
  { flags: '', limit: 259, memory: 512, size: 256 },
  { flags: '', limit: 259, memory: 256, size: 192 },
  { flags: '', limit: 560, memory: 1024, size: 512 },
  { flags: '', limit: 1120, memory: 2048, size: 1024 },
  { flags: '', limit: 4288, memory: 65_536, size: 4096 },
  { flags: '--max-old-space-size=128', limit: 320, memory: 65_536, size: 128 },
  { flags: '--max-old-space-size=64 --max_old_space_size=1536', limit: 1632, memory: 2048, size: 1536 },
  { flags: '--max-old-space-size=4096', limit: 4192, memory: 2048, size: 1536 },
  { flags: '--max-old-space-size=0 --max-semi-space-size=4', limit: 4108, memory: 65_536, size: 4096 },
  { flags: '--max-old-space-size=64 --max-old-space-size-percentage=6.25', limit: 1216, memory: 16_384, size: 1024 },
  { flags: '', limit: 492, worker: WORKER, memory: 65_536, size: 300 },
  { flags: '--max-heap-size=160', limit: 160, worker: WORKER, memory: 65_536, size: 157 },
  { flags: '--max-old-space-size=64', limit: 4288, memory: 65_536, size: 4096 },
  { flags: '--max-old-space-size=8192', limit: 4288, memory: 65_536, size: 4096 },
  { flags: '--max-old-space-size=32', limit: 224, memory: 65_536, size: Infinity },
  { flags: '', limit: Infinity, memory: 8192, size: 7680 },
])('a heap of $limit MiB with "$flags" in $memory MiB holds $size MiB', ({ flags, limit, worker, memory, size }) => {
  const facts = { flags, heapLimitBytes: limit * MIB, worker: worker ?? {}, memoryBytes: memory * MIB, version: 24 };
  expect(heapSizeBytes(facts)).toBe(size * MIB);
});

test.for([
  { memory: 512, limit: 268, size: 256 },
  { memory: 520, limit: 284, size: 260 },
  { memory: 1024, limit: 536, size: 512 },
  { memory: 1100, limit: 598, size: 550 },
  { memory: 2048, limit: 1072, size: 1024 },
  { memory: 8192, limit: 2144, size: 2048 },
  { memory: 65_536, limit: 4192, size: 4096 },
])('the default heap of Node.js 26 in $memory MiB holds $size MiB', ({ memory, limit, size }) => {
  const facts = { flags: '', heapLimitBytes: limit * MIB, worker: {}, memoryBytes: memory * MIB, version: 26 };
  expect(heapSizeBytes(facts)).toBe(size * MIB);
});

test('the limit suits each member that can hold the state, rises only if all are known, and does not flap', async () => {
  const heap = fc.integer({ min: 64, max: 2048 }).map((mib) => mib * MIB);
  const cases = fc.tuple(fc.option(heap), fc.array(fc.option(heap), { minLength: 1, maxLength: 5 }), fc.nat(1024));
  const property = fc.property(cases, ([earlier, heaps, stateMib]) => {
    const current = earlier === null ? 0 : limitFor(earlier);
    const planned = planLimit(current, heaps, stateMib * MIB);
    const known = heaps.filter((each) => each !== null);
    const holders = known.filter((each) => current === 0 || capacityOf(each) >= stateMib * MIB);
    for (const each of holders) expect(planned).toBeLessThanOrEqual(limitFor(each));
    expect([current, ...known.map(limitFor)]).toContain(planned);
    if (known.length < heaps.length && current > 0) expect(planned).toBeLessThanOrEqual(current);
    if (holders.length === heaps.length) expect(planned).toBe(limitFor(Math.min(...holders)));
    if (holders.length === 0) expect(planned).toBeGreaterThanOrEqual(current);
    if (planned > 0) expect(planLimit(planned, heaps, stateMib * MIB)).toBe(planned);
  });
  await fc.assert(property, { numRuns: 500 });
});

test('a member loads each state that its limit permits, and names a heap that takes new keys', () => {
  for (const mib of [32, 64, 128, 1536, 65_536]) {
    expect(capacityOf(mib * MIB)).toBeGreaterThanOrEqual(MAX_PART * limitFor(mib * MIB));
    if (mib >= 64) expect(capacityOf(mib * MIB)).toBeLessThanOrEqual((0.95 * mib - 28) * MIB + 1);
    const { neededHeapBytes } = heapTooSmall('n1', MIB, mib * MIB).details;
    expect(0.95 * limitFor(neededHeapBytes as number)).toBeGreaterThan(mib * MIB);
  }
});

test.for<[string, number, Record<string, number | null>, string[]]>([
  ['the smallest heap', 100, { a: 200, b: 100, c: Infinity }, ['b']],
  ['a known heap that explains the limit', 100, { a: 200, b: 100, c: null }, ['b']],
  ['the unknown heaps, if the known ones suit more', 100, { a: 200, b: null, c: null }, ['b', 'c']],
  ['a heap that is too small for the state', 100, { a: 100, b: 70 }, ['b']],
  ['the smallest known heap before the first limit', 0, { a: 200, b: 100, c: null }, ['b']],
  ['no member, if no heap has a size', 0, { a: Infinity, b: Infinity }, []],
])('the limit is attributed to %s', ([, suitedMib, mibs, names]) => {
  const members = Object.entries(mibs).map(([name, mib]) => ({ name, heapBytes: mib && mib * MIB }));
  expect(limitingMembers(suitedMib && limitFor(suitedMib * MIB), members).map(({ name }) => name)).toEqual(names);
});

test('the advice names several members, unless they are all', () => {
  const absent = ['b', 'c'].map((name) => ({ name, heapBytes: null }));
  expect(heapAdvice(absent, 5)).toBe(
    'delete keys, or start b, c with more memory. The limit cannot rise while b, c are not connected. ' +
      'Remove a member that is no longer needed with `kvorum member remove NAME`',
  );
  const all = ['a', 'b'].map((name) => ({ name, heapBytes: 100 * MIB }));
  expect(heapAdvice(all, 2)).toBe('delete keys, or give each member more memory');
});
