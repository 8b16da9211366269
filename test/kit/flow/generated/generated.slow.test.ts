/** A world of few hours, since idle hours cost more than cases. test/sim has a whole world. */
import { expect, test } from 'vitest';

import { IS_THOROUGH } from '../../../support/seed.ts';
import { planHours } from './cases.ts';
import { hoursOf } from './model.ts';
import { playWorld } from './world.ts';

const SEED = Number(process.env['KVORUM_TEST_SEED'] ?? 1);

test(`short generated flows end with the effects of the model (seed ${SEED})`, async () => {
  const events = ['nothing', 'deploy', 'crash'] as const;
  const plan = planHours(SEED, 600, events);
  const cases = plan.cases.filter(({ edit }) => hoursOf(edit.before) <= 2);
  const { faults, held } = await playWorld({ ...plan, cases: cases.slice(0, IS_THOROUGH ? 200 : 80) });
  expect(Object.fromEntries(faults)).toEqual({});
  expect(cases.length).toBeGreaterThan(200);
  expect(held.size).toBeGreaterThan(0);
});
