import { expect, test } from 'vitest';
import { RepeatedTexts } from '../../src/base/msgpack.ts';

class CountingDecoder {
  decoded = 0;
  readonly texts: RepeatedTexts;

  constructor(encoding: 'utf8' | 'latin1') {
    this.texts = new RepeatedTexts((bytes) => {
      this.decoded++;
      return Buffer.from(bytes).toString(encoding);
    });
  }
}

test('a text in ASCII is decoded once', () => {
  const decoder = new CountingDecoder('utf8');
  const bytes = new TextEncoder().encode('to orders#0123456789abcdef');
  for (let i = 0; i < 3; i++) expect(decoder.texts.decode(bytes, 3, bytes.length)).toBe('orders#0123456789abcdef');
  expect(decoder.decoded).toBe(1);
});

test('other texts are decoded each time, since their codes are not their bytes', () => {
  const decoder = new CountingDecoder('latin1');
  const bytes = Buffer.from('café', 'latin1');
  for (let i = 0; i < 3; i++) expect(decoder.texts.decode(bytes, 0, bytes.length)).toBe('café');
  expect(decoder.decoded).toBe(3);
});
