/** The database commits a `run.tx`, and fails before it responds. */
import { expect, test } from 'vitest';

import type { TxStepOptions } from '../../../../src/kit/index.ts';
import { PaymentWorld } from './payment-world.ts';

/** Resolves during the outage, which lasts for two minutes. */
async function lostCommit(options: TxStepOptions): Promise<PaymentWorld> {
  const world: PaymentWorld = await PaymentWorld.start(async (run, { post }) => {
    await run.sleep('10s');
    const debit = run.tx(
      'debit',
      (tx) => tx.query('insert into debits values (1)').then(() => world.database.loseAnswer(120_000)),
      options,
    );
    await debit.catch(() => run.step('charge', post('charge')));
  });
  world.database.file.exec('create table debits (amount)');
  await world.after('15s');
  expect(world.database.file.prepare('select * from debits').all()).toHaveLength(1);
  return world;
}

test('the flow gets no error when retryFor ends before the database is back', async () => {
  const world = await lostCommit({ retryFor: '30s' });
  expect([(await world.after('3m')).state, world.bookings]).toEqual(['finished', []]);
});

test('a restart has to name the transaction, if a cancel has ended its attempts', async () => {
  const world = await lostCommit({});
  await world.repair({ action: 'cancel' });
  expect(await world.after('3m')).toMatchObject({ state: 'cancelled', lastingSteps: ['debit'] });
});
