/** A few seeds of the updates of `npm run sim -- --layer owners`. */
import { expect, test } from 'vitest';

import { playUpdates } from '../generated/update-programs.ts';

test('histories of update and of entities are linearizable under faults', async () => {
  for (let seed = 1; seed <= 14; seed++) expect(await playUpdates(seed), `seed ${seed}`).toEqual([]);
});
