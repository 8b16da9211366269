/** An owner of 0.10.0 deletes the keys of a run's children only if the run has the barrier. */
import { expect, test } from 'vitest';

import { PAYOUT, PayrollWorld, statusesOf, wages } from './payroll-world.ts';

test('a parent and its child each store the barrier', async () => {
  const { cluster } = await PayrollWorld.begin(async (run) =>
    statusesOf(await run.children('pay', PAYOUT, wages(1, 'waits'))),
  );
  const { entries } = await cluster.run(cluster.client().list({ prefix: 'kit/' }));
  expect(entries.filter(({ value }) => value === 'child runs need 0.3')).toHaveLength(2);
});
