/** Text as written by editors, shells, PowerShell and `.env` files. */
import { expect, test } from 'vitest';

import { cleanText, trimText } from '../../src/base/user-input.ts';

const BOM = '\uFEFF';
const asRead = (text: string, encoding: BufferEncoding): string => Buffer.from(text, encoding).toString('utf8');

test.each([
  ['plain', 'sec ret', []],
  ['a line break at the end', 'sec ret\r\n', []],
  ['two line breaks at the end', 'sec ret\n\n', ['white space at the end']],
  ['spaces at both ends', ' sec ret \n', ['white space at the start', 'white space at the end']],
  ['a byte order mark', `${BOM}sec ret\r\n`, ['a byte order mark']],
  ['characters without width', 'sec ret\u200B', ['white space at the end']],
  ['UTF-16 that was read as UTF-8', asRead(`${BOM}sec ret\r\n`, 'utf16le'), ['the encoding UTF-16']],
  ['the same without a byte order mark', asRead('sec ret', 'utf16le'), ['the encoding UTF-16']],
  ['quotes', '"sec ret"\n', ['quotes']],
  ['single quotes, with spaces inside', "' sec ret '", ['quotes']],
  ['quotes of a word processor', '“sec ret”', ['quotes']],
])('%s', (_, raw, removed) => {
  expect(cleanText(raw)).toEqual({ text: 'sec ret', removed });
});

test('text with quotes of its own keeps them', () => {
  for (const text of ['"a","b"', `it's`, '"', '""', `"a'`, 'a"b"']) expect(cleanText(text).text).toBe(text);
  expect(trimText('"a" ').text).toBe('"a"');
});

test('long runs of white space are searched once', () => {
  const text = `a${' '.repeat(1_000_000)}b`;
  expect(trimText(`${text} `).text).toBe(text);
});
