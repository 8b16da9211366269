/** Services on two cells under faults. `npm run sim -- --layer cells` runs more seeds. */
import { expect, test } from 'vitest';

import { IS_THOROUGH, TEST_SEED } from '../../support/seed.ts';
import { CellsSimulation } from './cells-simulation.ts';

test.each((IS_THOROUGH ? [1, 2] : [1]).map((n) => 500 * TEST_SEED + n))(
  'seed %i: each key has one owner and one cell',
  async (seed) => {
    const { ok, marks } = await new CellsSimulation(seed).run();
    expect(ok).toBeGreaterThan(20);
    expect(marks['progress in an outage']).toBeGreaterThan(0);
  },
);
