import { expect, test } from 'vitest';

import { applyEdit, areaText } from '../../console/state/text-edit.ts';
import { compareValues, MAX_SHOWN_BYTES, showValue } from '../../console/state/value.ts';
import type { Comparison } from '../../console/state/value.ts';
import * as fc from '../support/property.ts';

const bytes = (text: string): Uint8Array => new TextEncoder().encode(text);
const compare = (before: string, after: string): Comparison | null => compareValues(bytes(before), bytes(after));

test('JSON is shown with the numbers and strings that are stored', () => {
  const shown = showValue(bytes('{"id":9007199254740993,"a":1.0,"s":"\\u0041, {:","e":[],"o":{"a":{}}}'), 'json').text;
  expect(shown).toBe(
    '{\n  "id": 9007199254740993,\n  "a": 1.0,\n  "s": "\\u0041, {:",\n  "e": [],\n  "o": {\n    "a": {}\n  }\n}',
  );
});

test('JSON is laid out as by JSON.stringify', async () => {
  await fc.assert(
    fc.property(fc.jsonValue({ maxDepth: 6 }), fc.constantFrom(undefined, 1, '\t'), (value, space) => {
      const json = JSON.stringify([value], null, space);
      expect(showValue(bytes(json), 'json').text).toBe(showValue(bytes(JSON.stringify([value], null, 2)), 'text').text);
    }),
    { numRuns: 200 },
  );
});

test('deeply nested JSON does not get much longer', () => {
  const json = '['.repeat(5000) + ']'.repeat(5000);
  expect(showValue(bytes(json), 'json').isCut).toBe(true);
  expect(compare(json, `[${json}]`)!.before.length).toBeLessThan(MAX_SHOWN_BYTES + 10);
});

test.each([
  ['equal values', '{"a":1}', '{"a":1}', null],
  ['a large number', '{"a":9007199254740993}', '{"a":9007199254740992}', ['…993\n}', '…992\n}']],
  ['the layout of JSON', '{"a":1}', '{"a": 1}', ['{"a":1}', '{"a": 1}']],
  ['the last line end', '{"a":1}', '{"a":1}\n', ['…1\n}', '…1\n}\n']],
  ['line ends', 'a\r\nb\n', 'a\nb\n', ['a⟨0D⟩\nb\n', 'a\nb\n']],
  ['a line between others that end with CR LF', 'a\r\nb', 'a\r\nc\r\nb', ['a\nb', 'a\nc\nb']],
  ['the code of a control character', 'a\u0001', 'a⟨01⟩', ['…  a.', expect.stringContaining('61 e2 9f')]],
])('a difference in %s is shown', (_, before, after, shown) => {
  const found = compare(before, after);
  const ends = (text: string, wanted: unknown): unknown =>
    typeof wanted === 'string' && wanted.startsWith('…') ? `…${text.slice(1 - wanted.length)}` : text;
  expect(found && [ends(found.before, shown?.[0]), ends(found.after, shown?.[1])]).toEqual(shown);
});

test('a change after the first 64 KB is shown', () => {
  const long = 'line\n'.repeat(MAX_SHOWN_BYTES / 4);
  const found = compare(`${long}a\n${long}`, `${long}b\n${long}`)!;
  expect([found.before, found.after].map((text) => /^…[line\n]{200}(\w)\n[line\n]{199}…$/u.exec(text)?.[1])).toEqual([
    'a',
    'b',
  ]);
  expect(found.isCut).toBe(false);
  expect(compare(long, long.replaceAll('line', 'word'))!.isCut).toBe(true);
});

test('an edit keeps the line ends that it does not touch', async () => {
  expect(applyEdit('a\r\nb\r\nc', 'a\nbx\nc')).toBe('a\r\nbx\r\nc');
  expect(applyEdit('a\r\nb\nc\rd', 'a\nb\nc\nd\ne')).toBe('a\r\nb\nc\rd\r\ne');
  expect(applyEdit('', 'a\n')).toBe('a\n');
  const texts = fc.string({ unit: fc.constantFrom('a', 'b', '\r', '\n', '\r\n'), maxLength: 8 });
  await fc.assert(
    fc.property(texts, texts, texts, texts, (start, removed, added, end) => {
      const edited = applyEdit(start + removed + end, areaText(start + added + end));
      expect(areaText(edited)).toBe(areaText(start + added + end));
      expect(applyEdit(start + removed + end, areaText(start + removed + end))).toBe(start + removed + end);
    }),
    { numRuns: 500 },
  );
});
