import { expect, test } from 'vitest';

import { lastingFailureOf } from '../../src/lab/service/assertions.ts';

const { signal } = new AbortController();

test('the time of an invariant stands still while the nodes do not answer', async () => {
  let attempts = 0;
  const patience = { timeoutMs: 1, signal, ping: () => new Promise(() => {}) };
  expect(await lastingFailureOf(() => ++attempts > 3, patience)).toBeNull();
});

test('an invariant fails only by an attempt that begins after its time', async () => {
  const { promise: pinged, resolve } = Promise.withResolvers<void>();
  let attempts = 0;
  const invariant = async (): Promise<never> => {
    await pinged;
    throw new Error(`attempt ${++attempts}`);
  };
  expect(await lastingFailureOf(invariant, { timeoutMs: 1, signal, ping: async () => resolve() })).toBe(
    'failed: attempt 2',
  );
});
