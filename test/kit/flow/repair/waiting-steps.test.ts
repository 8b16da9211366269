/** Repairs of a run whose step only waits, and what operators see of such a run. */
import { expect, test } from 'vitest';

import { readRun } from '../../../../src/kit/flow/record/read-run.ts';
import { NonRetryableError } from '../../../../src/kit/index.ts';
import type { Flow, Service, UndoAttempt } from '../../../../src/kit/index.ts';
import { ServiceKeys } from '../../../../src/kit/keys.ts';
import type { FlowApp } from '../flow-app.ts';
import { checkout, ORDER, RepairWorld, reportsOf } from './repair-world.ts';

const CANCEL = { action: 'cancel' } as const;

test.each([
  ['that its step has started', 'cancelled', ['reserve', 'hold', 'undo hold', 'undo reserve']],
  ['of another caller', 'waiting', ['hold', 'reserve', 'undo reserve']],
])('a cancel does not wait for a run %s', async (_whose, state, bookings) => {
  const world = await RepairWorld.create(async ({ run, book }) => {
    if (run.id === 'payment') return await book('hold').then(() => run.sleep('3d'));
    await book('reserve');
    return await run.step('pay', () => parts.orders.execute(parts.flow, 'payment', null));
  });
  const app: FlowApp = await world.startProcess();
  const parts = await app.run((own) => Promise.resolve(own));
  for (const id of state === 'waiting' ? ['payment', ORDER.id] : [ORDER.id]) {
    await app.run(({ orders, flow }) => orders.startRun(flow, id, null));
    await world.cluster.advance(1000);
  }
  await world.repair(CANCEL);
  await world.cluster.advance('5s');
  const payment = await world.cluster.run(readRun(world.operator, { ...ORDER, id: 'payment' }));
  expect([(await world.order()).state, payment?.state, world.bookings]).toEqual(['cancelled', state, bookings]);
});

test.each([
  ['is kept', [{ result: 'charge is booked' }], 0],
  ['is gone', [{ result: 'by phone' }], 1],
])('a run has finished behind a cancelled step, and its result %s', async (_fate, undos, reports) => {
  const undone: unknown[] = [];
  let isBroken = false;
  const world = await RepairWorld.create(async ({ run, book }) => {
    if (run.id === 'payment') return await run.sleep('1m').then(() => book('charge'));
    if (isBroken) return null;
    const undo = ({ result }: UndoAttempt): unknown => undone.push({ result });
    return await run.step('pay', () => parts.orders.execute(parts.flow, 'payment', null), { undo });
  });
  let parts!: { readonly orders: Service; readonly flow: Flow<unknown, unknown> };
  const deploy = async (): Promise<FlowApp> => {
    const app = await world.startProcess();
    parts = await app.run((own) => Promise.resolve(own));
    return app;
  };
  let app = await deploy();
  await app.run(({ orders, flow }) => orders.startRun(flow, ORDER.id, null));
  await world.cluster.advance(1000);
  app.crash();
  isBroken = true;
  app = await deploy();
  await world.cluster.advance('2m');
  await world.repair(CANCEL);
  await world.reaches('stuck');
  if (reports > 0)
    await world.cluster.run(world.operator.delete(new ServiceKeys('orders').finished('checkout', 'payment')));
  isBroken = false;
  await world.repair({ action: 'retry' });
  if (reports > 0) {
    await world.cluster.advance('5s');
    expect([(await world.order()).stop?.kind, undone]).toEqual(['unknownOutcome', []]);
    await world.repair({ action: 'settle', step: 'pay', result: 'by phone', note: 'the bank has it' });
  }
  await world.reaches('cancelled');
  expect([world.bookings, undone]).toEqual([['charge'], undos]);
  expect(reportsOf(app, /the run payment of checkout .* nothing undoes it/u)).toHaveLength(reports);
});

test('a cancel aborts cancelSignal, and the reason names a step that goes on', async () => {
  const world = await RepairWorld.create(({ run, delay }) =>
    Promise.all([
      run.step(
        'lock',
        ({ cancelSignal }) => new Promise((_, reject) => cancelSignal.addEventListener('abort', reject)),
      ),
      run.step('export', () => delay(20_000)),
    ]),
  );
  await world.startOrder();
  await world.repair(CANCEL);
  await world.cluster.advance('3s');
  expect(await world.order()).toMatchObject({ state: 'undoing', reason: expect.stringContaining('export') as unknown });
  await world.cluster.advance('20s');
  expect((await world.order()).state).toBe('cancelled');
});

test('a retry of a step that hangs is refused', async () => {
  const world = await RepairWorld.create(checkout);
  world.answers.set('charge', { afterMs: 8000 });
  await world.startOrder();
  await world.cluster.advance('3s');
  await expect(world.repair({ action: 'retry' })).rejects.toThrow(/charge/u);
});

test('a step that is repeated before its undo is shown so, and the undo gets its result', async () => {
  const refunded: unknown[] = [];
  let isDown = true;
  const world = await RepairWorld.create(({ run }) =>
    run.step('charge', () => (isDown ? Promise.reject(new Error('no answer')) : { payment: 7 }), {
      retryFor: '1h',
      undo: ({ result }) => refunded.push(result),
    }),
  );
  await world.startOrder();
  await world.repair(CANCEL);
  await world.cluster.advance('30s');
  expect((await world.order()).steps).toMatchObject([{ name: 'charge', undo: { isRepeatingStep: true } }]);
  isDown = false;
  await world.reaches('cancelled');
  expect(refunded).toEqual([{ payment: 7 }]);
});

test('the undo of a refused step gets no result', async () => {
  const refunded: unknown[] = [];
  const world = await RepairWorld.create(({ run }) =>
    run.step('charge', () => Promise.reject(new NonRetryableError('declined')), {
      undo: ({ result }) => refunded.push(result),
    }),
  );
  await world.startOrder();
  await world.reaches('failed');
  expect(refunded).toEqual([undefined]);
});
