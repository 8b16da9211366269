/** JSON as people, editors and PowerShell write it. */
import { expect, test } from 'vitest';

import { parseJsonFile, parseJsonText } from '../../cmd/parsing/json-reader.ts';
import * as fc from '../support/property.ts';

const BOM = '\uFEFF';

test('a JSON file is read in the encoding of its byte order mark', () => {
  const utf16 = Buffer.from(`${BOM}"Zürich"\r\n`, 'utf16le');
  for (const bytes of [utf16, Buffer.from(utf16).swap16(), Buffer.from(`${BOM}"Zürich"`), Buffer.from('"Zürich"')]) {
    expect(parseJsonFile(bytes)).toBe('Zürich');
  }
  expect(() => parseJsonFile(Buffer.from('"Zürich"', 'latin1'))).toThrow('save the file as UTF-8');
});

test('UTF-16 without a byte order mark is refused with the advice to save it as UTF-8', () => {
  for (const text of ['{"city": "Bern"}', '{"city": "Zürich"}', '[]']) {
    const utf16 = Buffer.from(text, 'utf16le');
    for (const bytes of [utf16, Buffer.from(utf16).swap16()]) expect(() => parseJsonFile(bytes)).toThrow('as UTF-8');
  }
});

test('comments and trailing commas are accepted, and text that looks like them stays', () => {
  const text = `// Why the rule is there.
    { "url": "http://a/*b*/", /* inline */ "read": ["a,]", "b",], } // end`;
  expect(parseJsonText(text)).toEqual({ url: 'http://a/*b*/', read: ['a,]', 'b'] });
});

test('plain JSON has the value that JSON.parse gives it', async () => {
  await fc.assert(
    fc.property(fc.jsonValue({ stringUnit: 'binary' }), fc.nat(4), (value, indent) => {
      const text = JSON.stringify(value, null, indent);
      expect(parseJsonText(text)).toEqual(JSON.parse(text));
    }),
  );
  expect(Object.keys(parseJsonText('{"__proto__":{"a":1}}') as object)).toEqual(['__proto__']);
});

test.each([
  ['{"a": 1,\n "a": 2}', 'line 2, column 2: the key "a" is twice in one object'],
  ['{"then":[{"put":{"key":"a"},"put":{"key":"b"}}]}', 'line 1, column 29: the key "put" is twice'],
  [String.raw`{"a":1,"\u0061":2}`, 'the key "a" is twice'],
  ['{"replace": 7261034562938109312}', 'column 13: the number 7261034562938109312 is too large to be exact'],
  ['[1e999]', 'too large to be exact'],
  ['\r\n\r\n {"a": 1\r\n  "b": 2}', 'line 4, column 3: a comma or a closing bracket is missing'],
  ['{"a": 1,\r"b" 2}', 'line 2, column 5: a colon is missing'],
  ['{"a": [1]', 'a closing } is missing'],
  ['{"a": 1}\n{"a": 2}', 'line 2, column 1: more text follows'],
  ['[1,,2]', 'column 4: a value is missing'],
  ['// nothing', 'a value is missing'],
  [' \n', 'line 1, column 1: the text is empty'],
  ['{"rate": NaN}', 'column 10: this is not JSON'],
  ['```json\n{}\n```', 'column 1: this is not JSON'],
  ['{a: 1}', 'text needs straight double quotes'],
  ["{'a': 1}", 'text needs straight double quotes'],
  ['{“a”: 1}', 'text needs straight double quotes'],
  ['{"a": True}', 'column 7: this is not JSON'],
  ['# why\n{}', 'a comment begins with //'],
  ['{} /* why', 'the comment has no closing */'],
  ['{"a":\u00A01}', 'invisible characters must go'],
  [String.raw`{"dataDir": "C:\data"}`, String.raw`write \\ for a backslash`],
  ['{"a": "b\n}', 'column 7: the text has no closing quote'],
])('%j is refused with its place and cause', (text, message) => {
  expect(() => parseJsonText(text)).toThrow(message);
});
