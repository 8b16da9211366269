/**
 * Each repetition of a payment without an idempotency key pays again, so the code must permit it.
 */
import { expect, test } from 'vitest';

import { KvorumError } from '../../../../../src/kit/index.ts';
import type { StepOptions } from '../../../../../src/kit/index.ts';
import { ID, LedgerWorld, type Code } from '../../ledger-world.ts';

/** The bank pays for each call, and loses its responses. */
async function payOut(limits: StepOptions, hasUndo: boolean, options: object = {}) {
  const world = await LedgerWorld.create();
  const bank = { isDown: true, payments: 0 };
  const pay = (): unknown => {
    bank.payments++;
    return bank.isDown ? Promise.reject(new Error('socket hang up')) : 'receipt';
  };
  const effect = hasUndo ? { undo: world.effect('refund') } : { irreversible: true };
  const code: Code = (orders) => orders.flow('checkout', (run) => run.step('pay', pay, { ...limits, ...effect }));
  await world.up(code, options);
  await world.start();
  return { world, bank, code };
}

const waitingFor = (obstacle: string): object => ({
  state: 'stuck',
  stop: { kind: 'unknownOutcome', step: 'pay', obstacle },
});

test.for([
  { attempts: 1, hasUndo: false, event: 'nothing' },
  { attempts: 1, hasUndo: true, event: 'cancel' },
  { attempts: 6, hasUndo: false, event: 'deploy' },
  { attempts: 6, hasUndo: true, event: 'crash' },
  { attempts: 6, hasUndo: true, event: 'cancel' },
  { attempts: 7, hasUndo: true, event: 'cancel and crash' },
  { attempts: 6, hasUndo: false, event: 'eviction' },
])('a step gets $attempts attempts in all, and one for a retry ($event)', async ({ attempts, hasUndo, event }) => {
  const options = event === 'eviction' ? { maxIdleBytes: 1 } : {};
  const { world, bank, code } = await payOut({ attempts }, hasUndo, options);
  const waiting = waitingFor(attempts === 1 ? 'atMostOnce' : 'noKey');
  if (attempts > 1) expect(bank.payments).toBeLessThan(attempts);
  if (event.includes('cancel')) await world.cancel().then(() => world.cluster.advance(200));
  if (event.includes('crash')) world.crash();
  if (event === 'deploy') await world.down();
  if (/crash|deploy/u.test(event)) await world.up(code, options);
  await world.cluster.advance('40s');
  expect([bank.payments, await world.order()]).toMatchObject([attempts, waiting]);
  await world.down();
  await world.up(code, options);
  await world.call(({ orders, flow }) => orders.retry(flow, ID));
  await world.cluster.advance('10s');
  expect([bank.payments, await world.order()]).toMatchObject([attempts + 1, waiting]);
});

test.for([
  { limits: { attempts: 1 }, outage: 'database', state: 'stuck' },
  { limits: { attempts: 1 }, outage: 'breaker', state: 'stuck' },
  { limits: {}, outage: 'database', state: 'stuck' },
  { limits: { retryFor: '1m' }, outage: 'database', state: 'finished' },
])('with $limits, an outage of the $outage leaves a run $state', async ({ limits, outage, state }) => {
  const world = await LedgerWorld.create();
  const bank = { isDown: true, payments: 0 };
  const pay = (): void => {
    bank.payments++;
    if (bank.isDown) throw outage === 'database' ? world.outage : new KvorumError('ERR_BREAKER_OPEN', 'open');
  };
  await world.up((orders) => orders.flow('checkout', (run) => run.step('pay', pay, { ...limits, irreversible: true })));
  await world.start();
  await world.cluster.advance('30s');
  bank.isDown = false;
  await world.cluster.advance('5s');
  expect((await world.order()).state).toBe(state);
  expect(bank.payments === 1).toBe(state === 'stuck');
});

test.for([
  { limits: {}, hasUndo: true, obstacle: 'noKey' },
  { limits: {}, hasUndo: false, obstacle: 'noKey' },
  { limits: { attempts: 1 }, hasUndo: true, obstacle: 'atMostOnce' },
  { limits: { attempts: 1 }, hasUndo: false, obstacle: 'atMostOnce' },
])('a maxPause permits no repetition ($limits, undo: $hasUndo)', async ({ limits, hasUndo, obstacle }) => {
  const { world, bank } = await payOut({ ...limits, maxPause: '1s' }, hasUndo);
  bank.isDown = false;
  await world.cluster.advance('20s');
  expect([bank.payments, await world.order()]).toMatchObject([1, waitingFor(obstacle)]);
});

test('a step is repeated only for its retryFor, and an operator can settle it', async () => {
  const { world, bank } = await payOut({ retryFor: '2s' }, false);
  await world.cluster.advance('2s');
  const { payments } = bank;
  bank.isDown = false;
  await world.cluster.advance('20s');
  expect(await world.order()).toMatchObject(waitingFor('retryFor'));
  await world.call(({ orders, flow }) => orders.settle(flow, ID, { step: 'pay', result: 'r-1', note: 'booked' }));
  await world.cluster.advance('1s');
  expect([bank.payments, await world.order()]).toMatchObject([payments, { state: 'finished', result: 'r-1' }]);
});

test('a step continues without an operator after a deploy that gives it a retryFor', async () => {
  const { world, bank } = await payOut({ attempts: 2 }, true);
  await world.cluster.advance('10s');
  expect(await world.order()).toMatchObject({
    ...waitingFor('noKey'),
    reason: expect.stringContaining('retryFor') as string,
  });
  await world.down();
  const pay = (): number => ++bank.payments;
  const options = { retryFor: '6h', undo: world.effect('refund') };
  await world.up((orders) => orders.flow('checkout', (run) => run.step('pay', pay, options)));
  await world.cluster.advance('10s');
  expect(await world.order()).toMatchObject({ state: 'finished', result: 3 });
});
