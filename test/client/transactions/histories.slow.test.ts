/** A few seeds of `npm run sim -- --layer transact`. */
import { expect, test } from 'vitest';

import { playTransactions } from '../generated/transact-programs.ts';

test('histories of transact are strictly serializable under faults', async () => {
  for (let seed = 1; seed <= 8; seed++) expect(await playTransactions(seed), `seed ${seed}`).toEqual([]);
});
