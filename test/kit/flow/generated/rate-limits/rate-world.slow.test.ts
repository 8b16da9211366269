import { expect, test } from 'vitest';

import { playRates } from './rate-world.ts';

const SEED = Number(process.env['KVORUM_TEST_SEED'] ?? 1);

test.each([
  { cells: 1, hasDatabase: false, hasLosses: true, seed: SEED },
  { cells: 1, hasDatabase: true, hasLosses: false, seed: SEED + 1 },
  { cells: 2, hasDatabase: true, hasLosses: true, seed: SEED + 2 },
  { cells: 2, hasDatabase: false, hasLosses: false, seed: SEED + 3 },
])('no window is overfilled, and a step that has only waited has had no attempt: %j', async ({ seed, ...options }) => {
  const { violations, spared, requests } = await playRates(seed, options);
  expect(violations).toEqual([]);
  expect([spared > 0, requests > 40]).toEqual([true, true]);
});
