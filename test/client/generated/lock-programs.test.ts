/** A few seeds of `npm run owners -- --only locks`. */
import { expect, test } from 'vitest';

import { playLocks } from './lock-programs.ts';

test('no more functions work than there are permits, and no call hangs', { timeout: 120_000 }, async () => {
  for (let seed = 1; seed <= 60; seed++) expect(await playLocks(seed), `seed ${seed}`).toEqual([]);
});
