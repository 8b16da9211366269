import { expect, test } from 'vitest';

import { ReleaseLines } from '../../cmd/shards/release-lines.ts';
import type { ShardOwnership } from '../../src/api/shards.ts';
import * as fc from '../support/property.ts';

/** Returns the output for all chunks in order. */
function sift(...chunks: readonly (string | Buffer)[]): [string, readonly ShardOwnership[]] {
  const lines = new ReleaseLines();
  const parts = [...chunks.map((chunk) => lines.push(Buffer.from(chunk as string))), lines.end()];
  return [
    Buffer.concat(parts.map(({ output }) => output)).toString('latin1'),
    parts.flatMap(({ released }) => released),
  ];
}

test('releases are taken out, and all other output passes through', () => {
  expect(sift('one\nreleased 17 1800000000000019\ntwo\n')).toEqual([
    'one\ntwo\n',
    [{ shard: 17, token: 1_800_000_000_000_019 }],
  ]);
  expect(sift('released 0 1\r\nreleased 16383 2\n')).toEqual([
    '',
    [
      { shard: 0, token: 1 },
      { shard: 16_383, token: 2 },
    ],
  ]);
});

test.each([
  'released\n',
  'released 17\n',
  'released 17 \n',
  'released 17 x\n',
  ' released 17 5\n',
  'released 17 5 \n',
  'released 17  5\n',
  'released -1 5\n',
  'released 123456 5\n',
  'it released 17 5\n',
  `released 17 5${'0'.repeat(99)}\n`,
])('%j is output like any other', (line) => {
  expect(sift(line)).toEqual([line, []]);
});

test('a line without an end is passed on as soon as it cannot be a release', () => {
  const lines = new ReleaseLines();
  expect(lines.push(Buffer.from('name? ')).output.toString()).toBe('name? ');
  expect(lines.push(Buffer.from('released 17 5\n')).output.toString()).toBe('released 17 5\n');
  expect(lines.push(Buffer.from('rele')).output.toString()).toBe('');
  expect(lines.push(Buffer.from('vant')).output.toString()).toBe('relevant');
});

test('the last line needs no newline', () => {
  expect(sift('a\nreleased 17 5')).toEqual(['a\n', [{ shard: 17, token: 5 }]]);
  expect(sift('a\nreleased 17')).toEqual(['a\nreleased 17', []]);
});

test('the result does not depend on where the output is cut', async () => {
  const line = fc.oneof(
    fc.constantFrom('released 17 5', 'released 17 5\r', 'released', 'r', '', 'released 17 5 ', 'released 99999 1'),
    fc.string(),
  );
  await fc.assert(
    fc.property(fc.array(line), fc.array(fc.nat(400)), (lines, cuts) => {
      const whole = Buffer.from(lines.join('\n'));
      const ends = [...cuts.filter((cut) => cut < whole.length).sort((a, b) => a - b), whole.length];
      const chunks = ends.map((end, at) => whole.subarray(ends[at - 1] ?? 0, end));
      expect(sift(...chunks)).toEqual(sift(whole));
    }),
  );
});
