/** The first seed has a follower that lags, and the second the oldest reads that the kit allows. */
import { expect, test } from 'vitest';

import { playLag } from './lag-world.ts';

const SEED = Number(process.env['KVORUM_TEST_SEED'] ?? 1);

test.each([SEED, SEED + 1])(
  'no step runs again, and no message or event is lost or reordered (seed %d)',
  async (seed) => {
    expect(await playLag(seed)).toEqual([]);
  },
);
