/** A few seeds of `npm run sim -- --layer owners`. */
import { expect, test } from 'vitest';

import { IS_THOROUGH } from '../../support/seed.ts';
import { playLocks } from './lock-programs.ts';
import { playOutages } from './outage-programs.ts';

test('no more functions work than there are permits, and no call hangs', async () => {
  // The high seeds have rare interleavings: with ended leases, and with grants without a handle.
  const seeds = [...Array.from({ length: 60 }, (_, index) => index + 1), 909, 1145, 2638, 2667, 3155, 4531];
  for (const seed of seeds) expect(await playLocks(seed), `seed ${seed}`).toEqual([]);
});

test('after an outage each name has its holders, and no waiter has ended', async () => {
  for (let seed = 1; seed <= (IS_THOROUGH ? 15 : 6); seed++)
    expect(await playOutages(seed), `seed ${seed}`).toEqual([]);
});
