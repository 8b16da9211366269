/** Copies of the bytes in arguments, answers and errors. */
import { runInNewContext } from 'node:vm';
import { expect, test } from 'vitest';

import { throwWithOwnBytes, withOwnBytes } from '../../src/api/own-bytes.ts';
import { KvorumError } from '../../src/errors.ts';

test('a copy has memory of its own, also of a Buffer and of bytes of another realm', () => {
  const foreign = runInNewContext('Uint8Array.of(1, 2)') as Uint8Array;
  for (const given of [Uint8Array.of(0, 1, 2, 3).subarray(1, 3), Buffer.of(1, 2), foreign]) {
    const [copy] = withOwnBytes({ entries: [given] }).entries;
    given.fill(9);
    expect([...new Uint8Array(copy!.buffer)]).toEqual([1, 2]);
  }
});

test('the given data stays as it is, and its parts without bytes are not copied', () => {
  const value = Uint8Array.of(1);
  const given = Object.freeze({ entry: Object.freeze({ value }), folders: [{ count: 1 }], none: null });
  const own = withOwnBytes(given);
  expect(own).toEqual(given);
  expect(own.entry.value).not.toBe(value);
  expect(own.folders).toBe(given.folders);
});

test('options keep their inherited fields, and may have a cycle', () => {
  const options: Record<string, unknown> = Object.create({ limit: 3 }) as Record<string, unknown>;
  Object.assign(options, { prefix: Uint8Array.of(1), self: options });
  const own = withOwnBytes(options, 1);
  expect(own['limit']).toBe(3);
  expect(own['prefix']).not.toBe(options['prefix']);
});

test('an error is thrown with copies of the bytes in its details', () => {
  const current = { value: Uint8Array.of(1) };
  const error = new KvorumError('ERR_CAS_FAILED', 'the condition does not hold', { details: { current } });
  expect(() => throwWithOwnBytes(error)).toThrow(error);
  current.value.fill(9);
  expect(error.details).toEqual({ current: { value: Uint8Array.of(1) } });
});
