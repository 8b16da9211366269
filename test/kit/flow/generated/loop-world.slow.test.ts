/** A short world of `oneAtATime`. `npm run flows` plays longer ones. */
import { expect, test } from 'vitest';

import { playLoops } from './loop-world.ts';

const SEED = Number(process.env['KVORUM_TEST_SEED'] ?? 1);

test(`generated payouts of a seller never overlap, also after restarts (seed ${SEED})`, async () => {
  const { faults, contendedRestarts, queuedCancels } = await playLoops(SEED, { rounds: 14 });
  expect(faults).toEqual([]);
  expect(contendedRestarts).toBeGreaterThan(0);
  expect(queuedCancels).toBeGreaterThan(0);
});
