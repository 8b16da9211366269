/** One small world of generated flows. `npm run flows` plays as many as wanted. */
import { expect, test } from 'vitest';

import { planWorld } from '../kit/flow/generated/cases.ts';
import { playWorld } from '../kit/flow/generated/world.ts';
import { IS_THOROUGH } from '../support/seed.ts';

/** This world has two versions side by side, a rollback, a restore and a failover. */
const SEED = Number(process.env['KVORUM_TEST_SEED'] ?? 4);

test(`generated flows end with the effects of the model (seed ${SEED})`, async () => {
  const { faults, held } = await playWorld(planWorld(SEED, IS_THOROUGH ? 400 : 60, false));
  expect(Object.fromEntries(faults)).toEqual({});
  expect(held.size).toBeGreaterThan(0);
});
