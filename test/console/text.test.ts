import { expect, test } from 'vitest';

import { ownerText, visibleName, visibleText } from '../../console/state/text.ts';
import { formsOf, MAX_SHOWN_BYTES, showValue } from '../../console/state/value.ts';

const bytes = (text: string): Uint8Array => new TextEncoder().encode(text);

test('characters without a shape are visible in names', () => {
  expect(visibleName('a\u0001\n\u202egnp.exe\u200b')).toBe('a⟨01⟩⟨0A⟩⟨202E⟩gnp.exe⟨200B⟩');
  expect(visibleName('<b>שלום köln 日本</b>')).toBe('<b>שלום köln 日本</b>');
});

test('text keeps its lines, and cannot reorder what follows', () => {
  expect(visibleText('a\r\n\tb\u0000\u2067c👩‍🚀')).toBe('a\n\tb⟨00⟩⟨2067⟩c👩‍🚀');
});

test.each([
  [null, ''],
  ['billing-2', 'billing-2'],
  [{ name: 'billing', pid: 7 }, 'billing (7)'],
  [{ host: 'a' }, 'a'],
  [{ service: 'pay', instance: 'shop-1', address: 'h:1' }, 'pay/shop-1'],
  [{ shardSpace: 'orders', instance: 'shop-1' }, 'orders/shop-1'],
  [{ rack: 3 }, '{"rack":3}'],
  [[1], '[1]'],
])('the owner %j is shown as %j', (owner, text) => {
  expect(ownerText(owner)).toBe(text);
});

test('a value is shown as JSON if it is an object or a list, else as text, else as hex', () => {
  expect(formsOf(bytes('{"a":1}'))).toEqual(['json', 'text', 'hex']);
  expect(formsOf(bytes('17'))).toEqual(['text', 'hex']);
  expect(formsOf(Uint8Array.of(0xff, 0))).toEqual(['hex', 'text']);
  expect(showValue(bytes('{"a":[1]}'), 'json').text).toBe('{\n  "a": [\n    1\n  ]\n}');
});

test('hex has sixteen bytes a line, with offsets and printable characters', () => {
  expect(showValue(bytes('0123456789abcdef\n!'), 'hex').text).toBe(
    '000000  30 31 32 33 34 35 36 37  01234567\n000008  38 39 61 62 63 64 65 66  89abcdef\n' +
      `000010  0a 21${' '.repeat(18)}  .!`,
  );
});

test('only the first 64 KB of a value are shown', () => {
  const shown = showValue(bytes('x'.repeat(MAX_SHOWN_BYTES + 1)), 'text');
  expect([shown.text.length, shown.isCut]).toEqual([MAX_SHOWN_BYTES, true]);
  expect(showValue(bytes('x'), 'text').isCut).toBe(false);
});
