/** The key of a step does not grow old while the step only waits for a rate limit. */
import { expect, onTestFinished, test } from 'vitest';

import { startRun } from '../../../../../src/kit/flow/requests/requests.ts';
import type { RateLimit, Service, StepContext, StepOptions } from '../../../../../src/kit/index.ts';
import { ServiceKeys } from '../../../../../src/kit/keys.ts';
import { kitEnvironment } from '../../../sim.ts';
import { ID, LedgerWorld, type Code } from '../../ledger-world.ts';
import { WalletWorld, WITHDRAW } from '../journal/wallet-world.ts';

interface Attempt {
  readonly step: StepContext;
  readonly orders: Service;
  readonly world: LedgerWorld;
  /** Counts from 1. */
  readonly number: number;
}

/**
 * Starts a run whose step calls `before`, waits at once for a limit that is used up for two
 * days, and pays.
 * `pass` lets these days pass, and returns the state of the run and the number of payments.
 */
async function waitingStep(before: (attempt: Attempt) => unknown = () => undefined, options: StepOptions = {}) {
  const world = await LedgerWorld.create();
  let [number, payments] = [0, 0];
  let quota!: RateLimit;
  const code: Code = (orders) => {
    quota = orders.rateLimit('bank', { limit: 1, interval: '2d' });
    orders.flow('other', () => 1);
    const pay = async (step: StepContext): Promise<void> => {
      await Promise.all([before({ step, orders, world, number: ++number }), quota.acquire()]);
      payments++;
    };
    return orders.flow('checkout', (run) => run.step('pay', pay, options));
  };
  await world.up(code);
  await world.call(() => quota.acquire());
  await world.start();
  await world.cluster.advance('25s');
  const pass = async (days = 3): Promise<[string, number]> => {
    for (let day = 0; day < days; day++) await world.cluster.jumpClocks('1d').then(() => world.cluster.advance('25s'));
    return [(await world.order()).state, payments];
  };
  return { world, code, pass };
}

test.each<[string, StepOptions]>([
  ['no options', {}],
  ['an undo', { undo: () => undefined }],
  ['a single attempt', { irreversible: true, attempts: 1 }],
])('a step with %s that has only waited pays after two days', async (_, options) => {
  const { world, pass } = await waitingStep(undefined, options);
  expect([await pass(), [...world.doubts]]).toEqual([['finished', 1], []]);
});

test('a step that has only waited fails without an operator when its retryFor is over', async () => {
  const { world, pass } = await waitingStep(undefined, { undo: () => undefined, retryFor: '30s' });
  await world.cluster.advance('2m');
  expect(await pass(0)).toEqual(['failed', 0]);
});

test('a cancel after a day of waiting neither pays nor needs an operator', async () => {
  const { world, pass } = await waitingStep(undefined, { undo: () => undefined });
  await pass(1);
  await world.cancel();
  expect(await pass()).toEqual(['cancelled', 0]);
});

test.each<[string, (attempt: Attempt) => unknown]>([
  ['has done nothing else', () => null],
  ['has started a run', ({ orders }) => orders.startRun({ name: 'other' }, ID, null)],
  ['has failed otherwise before', ({ number }) => number === 1 && Promise.reject(new Error('no response'))],
  ['has made a transaction of keys', ({ orders }) => orders.transact((tx) => tx.put('paid', 1), { once: 'own' })],
  ['has made a transaction of the database', ({ orders }) => orders.tx(() => undefined, { once: 'own' })],
])('a step that %s waits for an operator if it has read its key', async (_, before) => {
  const keyed = await waitingStep((attempt) => attempt.step.key && before(attempt));
  expect(await keyed.pass()).toEqual(['stuck', 0]);
  const unguarded = await waitingStep(before);
  expect(await unguarded.pass()).toEqual(['finished', 1]);
});

test('a step that has read its key in its first attempt only waits for an operator', async () => {
  const { pass } = await waitingStep(({ step, number }) => number === 1 && step.key);
  expect(await pass()).toEqual(['stuck', 0]);
});

test('an irreversible step without a key has not only waited if a transaction ends during its wait', async () => {
  const pay = ({ orders }: Attempt): unknown => orders.transact((tx) => tx.put('paid', 1), { once: 'own' });
  const { pass } = await waitingStep(pay, { irreversible: true });
  expect(await pass()).toEqual(['stuck', 0]);
});

test('a step that has got another permit before its wait has still only waited', async () => {
  const mail = ({ orders }: Attempt): unknown => orders.rateLimit('mail', { limit: 9, interval: '1s' }).acquire();
  const { pass } = await waitingStep(mail, { irreversible: true });
  expect(await pass()).toEqual(['finished', 1]);
});

test.each([
  ['a cancel', 'cancelled', ['payment']],
  ['three days', 'stuck', []],
])('a step that has paid before its wait keeps an unknown outcome after %s', async (event, state, refunds) => {
  const world = await LedgerWorld.create();
  const undone: unknown[] = [];
  let mails!: RateLimit;
  await world.up((orders) => {
    mails = orders.rateLimit('mails', { limit: 1, interval: event === 'a cancel' ? '1m' : '5d' });
    const pay = async (): Promise<string> => {
      const payment = await Promise.resolve('payment');
      await mails.acquire();
      return payment;
    };
    return orders.flow('checkout', (run) =>
      run.step('pay', pay, { retryFor: '1d', undo: ({ result }) => void undone.push(result) }),
    );
  });
  await world.call(() => mails.acquire());
  await world.start();
  await world.cluster.advance('11s');
  await (event === 'a cancel' ? world.cancel() : world.cluster.jumpClocks('3d'));
  await world.cluster.advance('2m');
  expect([(await world.order()).state, undone]).toEqual([state, refunds]);
});

test('a step waits for an operator if its owner has crashed, since that attempt may have paid', async () => {
  const { world, code, pass } = await waitingStep();
  world.crash();
  await world.up(code);
  await world.cluster.advance('25s');
  expect(await pass()).toEqual(['stuck', 0]);
});

test('a step with a key that spends its permits one by one does not send its first mail again each day', async () => {
  const world = await LedgerWorld.create();
  const mails: string[] = [];
  await world.up((orders) => {
    const quota = orders.rateLimit('mails', { limit: 1, interval: '1d' });
    const send = async ({ key }: StepContext): Promise<void> => {
      for (const to of ['ada', 'bob']) await quota.acquire().then(() => mails.push(`${to} ${key}`));
    };
    return orders.flow('checkout', (run) => run.step('send', send));
  });
  await world.start();
  for (let day = 0; day < 3; day++) await world.cluster.advance('25s').then(() => world.cluster.jumpClocks('1d'));
  expect([(await world.order()).state, mails]).toEqual(['stuck', [expect.stringMatching(/^ada /u)]]);
});

test.each([
  [false, 'finished'],
  [true, 'stuck'],
])('without copies, a run that is older than its owner (restored: %s) is %s', async (isRestored, state) => {
  let quota!: RateLimit;
  const declare = (shop: Service): unknown => {
    quota = shop.rateLimit('bank', { limit: 1, interval: '2d' });
    return shop.flow(WITHDRAW, (run) => run.step('pay', () => quota.acquire()));
  };
  const world = await WalletWorld.create(declare, { hasDatabase: false });
  onTestFinished(() => world.cluster.close());
  await world.call(() => quota.acquire());
  world.crash();
  const [client, keys] = [world.cluster.client(), new ServiceKeys('shop')];
  const context = { client, keys, instance: null, environment: kitEnvironment(world.cluster) };
  await world.cluster.run(startRun(context, { flow: WITHDRAW.name, id: 'w1', input: 0 }));
  await world.cluster.run(client.deleteRange({ prefix: keys.marks }));
  await (isRestored ? world.restore(await world.snapshot()) : world.start());
  for (let day = 0; day < 3; day++) await world.cluster.advance('25s').then(() => world.cluster.jumpClocks('1d'));
  await world.cluster.advance('25s');
  expect((await world.run())?.state).toBe(state);
});

test('a cancel repeats a step that has paid with a permit after a refusal, so its undo gets the result', async () => {
  const world = await LedgerWorld.create();
  const undone: unknown[] = [];
  let quota!: RateLimit;
  await world.up((orders) => {
    quota = orders.rateLimit('bank', { limit: 1, interval: '15s' });
    const pay = async (): Promise<string> => {
      await quota.acquire();
      await mails.acquire({ timeout: '1m' });
      return 'payment';
    };
    const mails = orders.rateLimit('mails', { limit: 1, interval: '40s' });
    return orders.flow('checkout', (run) =>
      run.step('pay', pay, { retryFor: '1d', undo: ({ result }) => void undone.push(result) }),
    );
  });
  await world.call(({ orders }) =>
    Promise.all([quota.acquire(), orders.rateLimit('mails', { limit: 1, interval: '40s' }).acquire()]),
  );
  await world.start();
  await world.cluster.advance('20s');
  await world.cancel();
  await world.cluster.advance('1m');
  expect([(await world.order()).state, undone]).toEqual(['cancelled', ['payment']]);
});
