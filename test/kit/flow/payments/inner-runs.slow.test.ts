/** A step pays, and then waits for another run with `execute`. */
import { expect, test } from 'vitest';

import { PART, PaymentWorld, type Code, type Deploy } from './payment-world.ts';

test('a cancel does not repeat the step when the bank may have forgotten its key', async () => {
  const code: Code = (run, { post, shop }) =>
    run.step('pay', () => post('pay')().then(() => shop.execute(PART, 'parcel', null)));
  const deploy: Deploy = { child: (run) => run.waitFor('packed') };
  const world = await PaymentWorld.start(code, {}, deploy);
  await world.cluster.skip('2d');
  world.keys.clear();
  await world.app.run(({ shop }) => shop.close());
  world.app.crash();
  await world.repair({ action: 'cancel' });
  await world.up(code, deploy);
  expect([(await world.after('40s')).stop, world.bookings]).toMatchObject([{ obstacle: 'ended' }, ['pay']]);
  expect((await world.settle('pay')).state).toBe('cancelled');
});
