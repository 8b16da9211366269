/** A few seeds of each simulation. The other files of this folder run more. */
import { expect, test } from 'vitest';
import { runSeed } from './batch.ts';
import { IS_THOROUGH, TEST_SEED } from '../support/seed.ts';

test.each([
  ['core', IS_THOROUGH ? 20 : 5],
  ['cluster', IS_THOROUGH ? 3 : 1],
  ['shards', IS_THOROUGH ? 4 : 1],
] as const)('the layer %s keeps its invariants in %i seeds', async (layer, count) => {
  let acknowledged = 0;
  for (let seed = 500 * TEST_SEED; seed < 500 * TEST_SEED + count; seed++) {
    const outcome = await runSeed(layer, seed);
    if ('message' in outcome) {
      throw new Error(`${outcome.message}\nreplay: npm run sim -- --layer ${layer} --seed ${seed} --grid`);
    }
    acknowledged += outcome.ok;
  }
  expect(acknowledged).toBeGreaterThan(0);
});
