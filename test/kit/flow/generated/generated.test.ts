/** One small world of generated cases. `npm run flows` plays as many as wanted. */
import { expect, test } from 'vitest';

import { planWorld } from './cases.ts';
import { playWorld } from './world.ts';

/** This world has a rollback and a restore. */
const SEED = Number(process.env['KVORUM_TEST_SEED'] ?? 4);

test(`generated flows end with the effects of the model (seed ${SEED})`, async () => {
  const { faults, held } = await playWorld(planWorld(SEED, 200, false));
  expect(Object.fromEntries(faults)).toEqual({});
  expect(held.size).toBeGreaterThan(0);
}, 120_000);
