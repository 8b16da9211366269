/** Tests the comparison of real output with a sample of the manual. */
import { expect, test } from 'vitest';

import { assertMatchesSample } from './pages.ts';

const SAMPLE = '$ kvorum del \\\n    --prefix a/\ndeleted 3 (revision 1200)\n  keys: a/1, … and more.\n';
const OUTPUT = 'deleted 3 (revision 7)\n  keys: a/1, a/2 and more.\n';
const compare = (output: string): void => assertMatchesSample(output, SAMPLE, /(?<=revision )\d+/gu);

test('output may differ from its sample in varying values and in omitted text', () => {
  expect(() => compare(OUTPUT)).not.toThrow();
});

test.each([
  ['a changed word', OUTPUT.replace('deleted', 'removed')],
  ['a changed word after omitted text', OUTPUT.replace('more', 'others')],
  ['changed punctuation', OUTPUT.replace('.', '!')],
  ['a changed number that does not vary', OUTPUT.replace('3', '4')],
  ['a word in place of a varying number', OUTPUT.replace('7', 'undefined')],
  ['another indentation', OUTPUT.replace('  keys', ' keys')],
  ['another order', OUTPUT.trimEnd().split('\n').toReversed().join('\n')],
  ['a longer line', OUTPUT.replace(')', ') keys')],
  ['a missing line', OUTPUT.replace(/ {2}keys.*\n/u, '')],
  ['an additional line', `${OUTPUT}done\n`],
  ['a line break in omitted text', OUTPUT.replace('a/2', 'a/2\na/3')],
])('output with %s does not match its sample', (_, output) => {
  expect(() => compare(output)).toThrow(expect.objectContaining({ code: 'ERR_ASSERTION' }));
});
