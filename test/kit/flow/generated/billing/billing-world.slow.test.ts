/** Generated worlds of a billing service. `KVORUM_TEST_WORLDS=200` plays more of them. */
import { expect, test } from 'vitest';

import { mostAtOnce, violationsOf } from './billing-judge.ts';
import { planBilling, playBilling } from './billing-world.ts';

const SEED = Number(process.env['KVORUM_TEST_SEED'] ?? 1);
const WORLDS = Number(process.env['KVORUM_TEST_WORLDS'] ?? 8);

test.each(Array.from({ length: WORLDS }, (_, i) => SEED + i))(
  'limits, priorities, payments, alerts and lists hold under faults (seed %i)',
  async (seed) => {
    const records = await playBilling(planBilling(seed));
    expect({ plan: records.plan, violations: violationsOf(records) }).toEqual({ plan: records.plan, violations: [] });
    // The world has reached its limit, unless the rate limit comes first.
    expect(mostAtOnce(records)).toBeGreaterThanOrEqual(Math.min(records.plan.total, 2));
  },
  120_000,
);
