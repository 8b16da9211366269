import { expect, test } from 'vitest';
import { FREED_FROM_BYTES, freeBuffer } from '../../src/base/free-buffer.ts';

test('a large buffer is freed, and its other views are empty', () => {
  const bytes = Buffer.allocUnsafeSlow(FREED_FROM_BYTES);
  const view = bytes.subarray(1);
  freeBuffer(bytes);
  expect([bytes.length, view.length]).toEqual([0, 0]);
  expect(() => freeBuffer(bytes)).not.toThrow();
});

test.each([
  ['a small buffer', () => new Uint8Array(FREED_FROM_BYTES - 1)],
  ['a part of a buffer', () => new Uint8Array(2 * FREED_FROM_BYTES).subarray(1)],
  ['a buffer from the pool of Node.js', () => Buffer.allocUnsafe(FREED_FROM_BYTES)],
  ['shared memory', () => new Uint8Array(new SharedArrayBuffer(FREED_FROM_BYTES))],
])('%s is left to the collector', (_, create) => {
  const bytes = create();
  const { length } = bytes;
  freeBuffer(bytes);
  expect(bytes.length).toBe(length);
});
