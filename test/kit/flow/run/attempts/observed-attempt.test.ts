import { expect, test } from 'vitest';

import { ObservedAttempt } from '../../../../../src/kit/flow/run/attempts/observed-attempt.ts';

const given = { key: 'orders/checkout/42/1/charge', attempt: 1, signal: new AbortController().signal };
const step = { cancelSignal: new AbortController().signal };

test('only the fields that a step reads are noted', () => {
  const reads = { isKeyRead: false, isSignalRead: false };
  const { key } = new ObservedAttempt(given, reads, step);
  expect([key, reads]).toEqual([given.key, { isKeyRead: true, isSignalRead: false }]);
});

test('a spread copies all fields, and counts as reading them', () => {
  const reads = { isKeyRead: false, isSignalRead: false };
  const attempt: object = new ObservedAttempt(given, reads, step);
  expect({ ...attempt }).toStrictEqual({ ...given, shortKey: expect.stringMatching(/^[\da-f-]{36}$/u) });
  expect(reads).toEqual({ isKeyRead: true, isSignalRead: true });
});
