/** A few seeds of `npm run sim -- --layer hosts`. */
import { expect, onTestFinished, test } from 'vitest';

import { IS_THOROUGH, TEST_SEED } from '../../support/seed.ts';
import { playCommonTrouble, playHedgedCalls } from './generated-hosts.ts';

const seeds = (count: number): number[] => Array.from({ length: count }, (_, at) => TEST_SEED * 1000 + at);

test.each(seeds(IS_THOROUGH ? 15 : 5))(
  'trouble that hits all members alike makes no leader hand over: seed %i',
  async (seed) => {
    await expect(playCommonTrouble(seed, onTestFinished)).resolves.toBeUndefined();
  },
);

test.each(seeds(IS_THOROUGH ? 3 : 1))(
  'with hedged calls, each add counts once and a lock has one holder: seed %i',
  async (seed) => {
    await expect(playHedgedCalls(seed, onTestFinished)).resolves.toBeUndefined();
  },
);
