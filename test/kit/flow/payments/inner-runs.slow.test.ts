/** A step pays, and then waits for another run with `execute`. */
import { expect, test } from 'vitest';

import { PART, PaymentWorld, type Code, type Deploy } from './payment-world.ts';

test('a cancel does not repeat the step when the bank may have forgotten its key', async () => {
  const code: Code = (run, { post, shop }) =>
    run.step('pay', () => post('pay')().then(() => shop.execute(PART, 'parcel', null)));
  const deploy: Deploy = { child: (run) => run.waitFor('packed') };
  const world = await PaymentWorld.start(code, {}, deploy);
  await world.cluster.jumpClocks('2d');
  world.keys.clear();
  await world.app.run(({ shop }) => shop.close());
  world.app.crash();
  await world.repair({ action: 'cancel' });
  await world.up(code, deploy);
  expect([(await world.after('40s')).stop, world.bookings]).toMatchObject([{ obstacle: 'ended' }, ['pay']]);
  expect((await world.settle('pay')).state).toBe('cancelled');
});

test('a second attempt of a step gets the result of its inner step again', async () => {
  const world = await PaymentWorld.start(
    (run, { post, sdk }) =>
      run.step('pay', async ({ key }) => [await run.step('token', post('token')), await sdk('pay', key)]),
    { pay: ['lost', 'ok'] },
  );
  expect([(await world.after('10s')).result, world.requests]).toEqual([
    ['token is booked', 'pay is booked'],
    ['token', 'pay', 'pay'],
  ]);
});

test('one attempt that calls an inner step twice holds the run', async () => {
  const world = await PaymentWorld.start((run, { post }) =>
    run.step('pay', () => run.step('token', post('token')).then(() => run.step('token', post('token')))),
  );
  expect([(await world.after('5s')).stop?.kind, world.requests]).toEqual(['mistake', ['token']]);
});
