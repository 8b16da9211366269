/** Short worlds of flows with races. `npm run flows` plays larger ones. */
import { expect, test } from 'vitest';

import { planRaces } from './race-plan.ts';
import { playRaces } from './race-world.ts';

/** This world has no rollback, so few of its races store their winner. */
const SEED = Number(process.env['KVORUM_TEST_SEED'] ?? 5);

test(`generated races keep their winners through restarts and deploys (seed ${SEED})`, async () => {
  const verdicts = await playRaces(planRaces(SEED, 250, { shareOfShortFlows: 1 }));
  expect(verdicts.filter(({ faults }) => faults.length > 0)).toEqual([]);
  expect(verdicts.filter(({ state }) => state === 'finished').length).toBeGreaterThan(200);
});
