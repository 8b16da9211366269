import { expect, test } from 'vitest';

import { groupLimitBytes, ownLimitBytes } from '../../../src/node/platform/machine/control-group.ts';
import { budgetWarning, defaultBudgetBytes } from '../../../src/node/platform/machine/default-budget.ts';
import * as fc from '../../support/property.ts';

const MIB = 2 ** 20;
const GIB = 2 ** 30;

test.each([
  ['a pod', { constrainedBytes: 2 * GIB, limitBytes: 64 * GIB, heapLimitBytes: 4 * GIB }, 1.5 * GIB],
  ['a small heap', { constrainedBytes: 2 * GIB, limitBytes: 64 * GIB, heapLimitBytes: GIB }, GIB],
  ['a small machine or slice', { constrainedBytes: 2 ** 64, limitBytes: GIB, heapLimitBytes: 4 * GIB }, 0.75 * GIB],
  ['no control group', { constrainedBytes: 0, limitBytes: 64 * GIB, heapLimitBytes: 4 * GIB }, 4 * GIB],
  ['a tiny container', { constrainedBytes: 128 * MIB, limitBytes: GIB, heapLimitBytes: GIB }, 256 * MIB],
])('the default budget follows from %s', (_, memory, expected) => {
  expect(defaultBudgetBytes(memory)).toBe(expected);
});

function readerOf(own: string, files: Readonly<Record<string, string>>): (path: string) => string {
  return (path) => (path === '/proc/self/cgroup' ? own : files[path.replace('/sys/fs/cgroup', '')]) ?? '';
}

function limitOf(own: string, files: Readonly<Record<string, string>>): number {
  return groupLimitBytes(readerOf(own, files));
}

const VERSIONS = [
  { version: 2, line: '0::', mount: '', hard: 'memory.max', soft: 'memory.high', none: 'max' },
  {
    version: 1,
    line: '0::/\n5:cpu:/other\n4:blkio,memory:',
    mount: '/memory',
    hard: 'memory.limit_in_bytes',
    soft: 'memory.soft_limit_in_bytes',
    none: '9223372036854771712',
  },
];

test.each(VERSIONS)(
  'the limit of cgroup v$version is the least hard limit of a group and its parents',
  async (each) => {
    const limits = fc.array(fc.oneof(fc.constant(Infinity), fc.integer({ min: 1, max: 9999 })), { minLength: 1 });
    await fc.assert(
      fc.property(limits, (mibs) => {
        const files: Record<string, string> = { [`${each.mount}/other/${each.hard}`]: '1\n' };
        const groups = mibs.map((_, depth) => '/a:b.slice'.repeat(depth));
        for (const [depth, mib] of mibs.entries()) {
          files[`${each.mount}${groups[depth]}/${each.hard}`] = `${mib === Infinity ? each.none : mib * MIB}\n`;
          files[`${each.mount}${groups[depth]}/${each.soft}`] = '1\n';
        }
        const found = limitOf(`${each.line}${groups.at(-1) || '/'}\n`, files);
        expect(Math.min(found, 2 ** 50)).toBe(Math.min(Math.min(...mibs) * MIB, 2 ** 50));
      }),
    );
  },
);

test.each([
  ['only its own group mounted', '4:memory:/docker/1f\n', { '/memory/memory.limit_in_bytes': '7\n' }, 7],
  ['a hidden parent', '4:memory:/\n', { '/memory/memory.stat': 'rss 1\nhierarchical_memory_limit 7\n' }, 7],
  ['a group outside of its namespace', '0::/../other\n', { '/memory.max': '7\n' }, Infinity],
  ['no control groups', '', {}, Infinity],
])('a process with %s finds its limit', (_, own, files, expected) => {
  expect(limitOf(own, files)).toBe(expected);
});

const NO_LIMIT = 2 ** 63 - 4096;

test.each([
  ['a hard limit replaces a reservation', '/a', 2 * GIB, GIB, 2 * GIB],
  ['it also does so if only the own group is mounted', '', 2 * GIB, GIB, 2 * GIB],
  ['a reservation counts if only a parent has a hard limit', '/a', NO_LIMIT, GIB, GIB],
  ['a hard limit counts without a reservation', '/a', 2 * GIB, NO_LIMIT, 2 * GIB],
  ['a group may have no limit', '/a', NO_LIMIT, NO_LIMIT, NO_LIMIT],
])('on cgroup v1, %s', (_, folder, hard, soft, expected) => {
  const read = readerOf('0::/\n4:blkio,memory:/a\n', {
    '/memory/memory.limit_in_bytes': `${8 * GIB}\n`,
    [`/memory${folder}/memory.limit_in_bytes`]: `${hard}\n`,
    [`/memory${folder}/memory.soft_limit_in_bytes`]: `${soft}\n`,
  });
  expect(ownLimitBytes(Math.min(hard, soft), read)).toBe(expected);
});

test('on cgroup v2, the soft limit counts, because Linux throttles a group above it', () => {
  const read = readerOf('0::/a\n', { '/a/memory.max': `${2 * GIB}\n`, '/a/memory.high': `${GIB}\n` });
  expect(ownLimitBytes(GIB, read)).toBe(GIB);
});

test('a budget whose peak exceeds the limit gets a warning with sizes that fit', () => {
  expect(budgetWarning(GIB, 512 * MIB)).toMatch(/1024 MiB .* 512 MiB .* give it 1366 MiB, or .* to 384 MiB$/);
  expect(budgetWarning(256 * MIB, 300 * MIB)).toMatch(/give it 342 MiB$/);
  expect([budgetWarning(GIB, 1366 * MIB), budgetWarning(384 * MIB, 512 * MIB)]).toEqual([null, null]);
});
