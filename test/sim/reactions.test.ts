/** One seed for each trouble that a reaction has made worse. `npm run sim` plays any number. */
import { expect, test } from 'vitest';

import { simulateReactions } from './reactions/reactions-simulation.ts';

test.each([
  ['all members are starved of CPU beside two large clients', 1],
  ['an instance starts with little CPU, and gets 256 shards', 6],
  ['the checks of all instances fail now and then', 12],
  ['most members pause beside writes without numbers', 21],
  ['all members get twice the requests that they can answer', 2010],
])('if %s, no reaction makes it worse (seed %i)', async (_, seed) => {
  const { ok } = await simulateReactions(seed);
  expect(ok).toBeGreaterThan(0);
});
