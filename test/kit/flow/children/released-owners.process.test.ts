/** Instances of the releases without child runs leave parents and children alone. */
import { expect, onTestFinished, test } from 'vitest';

import { needs } from '../../../support/needs.ts';
import { history, releasedVersion } from '../../../support/processes/released-version.ts';
import { releasedKit } from '../generated/released-kit.ts';
import { PAYOUT, PAYROLL, PayrollWorld, statusesOf, wages } from './payroll-world.ts';

for (const commit of ['637b3d1', '1899bae']) {
  test(
    `an owner of ${commit} executes neither a parent nor its child, and the next owner does`,
    { ...needs(history(commit)), timeout: 60_000 },
    async () => {
      const released = releasedVersion(commit);
      onTestFinished(() => released.remove());
      const world = await PayrollWorld.begin(async (run) =>
        statusesOf(await run.children('pay', PAYOUT, wages(1, 'waits'))),
      );
      const { code } = world;
      await world.deploy((run, own) => own.step(run, 'pay in the old way'), await releasedKit(released));
      await world.go('e0');
      await world.app.run((hr) => hr.send(PAYROLL, 'june', 'wake up'));
      await world.cluster.advance('30s');
      expect(String(world.app.errors[0])).toContain('child runs need 0.3');
      await world.deploy(code);
      expect([await world.outcome(), world.bookings]).toEqual([['pay e0'], ['pay e0']]);
    },
  );
}
