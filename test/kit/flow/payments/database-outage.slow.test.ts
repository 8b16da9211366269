/** The end of a run waits for the database, while its last step or undo has taken effect. */
import { expect, test } from 'vitest';

import type { Run } from '../../../../src/kit/index.ts';
import { PaymentWorld, type Code } from './payment-world.ts';

const ENDINGS = {
  step: (run: Run, pay: () => Promise<void>) => run.step('pay', pay, { irreversible: true }),
  undo: (run: Run, pay: () => Promise<void>) =>
    run.step('reserve', () => 1, { undo: pay }).then(() => Promise.reject(new Error('sold out'))),
};

test.for([
  ['deploy', 'step', 'finished'],
  ['deploy', 'undo', 'failed'],
  ['crash', 'step', 'finished'],
  ['crash', 'undo', 'failed'],
] as const)('a %s during an outage does not repeat the last %s, which has no key', async ([fault, last, state]) => {
  const code: Code = async (run, { sdk }) => {
    await run.waitFor('packed');
    await ENDINGS[last](run, () => sdk('pay').then(() => world.database.leave(60_000)));
  };
  const world: PaymentWorld = await PaymentWorld.start(code);
  await world.send('packed');
  await world.cluster.advance('20s');
  if (fault === 'deploy') await world.app.run(({ shop }) => shop.close());
  world.app.crash();
  await world.database.recover();
  await world.up(code);
  expect([(await world.after('2m')).state, world.bookings]).toEqual([state, ['pay']]);
});
