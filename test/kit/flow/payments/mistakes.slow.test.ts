/** A mistake in the code holds the run, until the correction that its reason names is deployed. */
import { expect, test } from 'vitest';

import { continueRun } from '../../../../src/kit/tools.ts';
import { ORDER, PaymentWorld, type Code } from './payment-world.ts';

/** Charges first, so that a failure would refund. */
const afterCharge =
  (code: Code): Code =>
  async (run, tools, input) => {
    if (input !== null) return 'next round';
    await run.step('charge', tools.post('charge'), { undo: tools.post('refund') });
    return await code(run, tools, input);
  };
const untyped = (value: unknown): never => value as never;
const nothing = (): null => null;

const MISTAKES: [name: string, wrong: Code, advice: string, corrected: Code][] = [
  ['a TypeError', (_run, _tools, input) => (input as { city: string }).city, 'TypeError', nothing],
  ['a duration in weeks', (run) => run.sleep(untyped('1w')), '1w', (run) => run.sleep('1s')],
  ['an invalid date', (run) => run.sleep(new Date(Number.NaN)), 'valid date', nothing],
  ['an unknown option', (run) => run.step('a', nothing, untyped({ attempt: 1 })), 'use attempts', nothing],
  ['a caught misuse', (run) => run.sleep(untyped('1w')).catch(nothing), '1w', nothing],
  [
    'optional with an undo',
    (run) => run.step('a', nothing, { optional: true, undo: nothing }),
    'excludes undo',
    nothing,
  ],
  [
    'a repeated name',
    (run) => run.step('charge', nothing),
    'add the id of the item',
    (run) => run.step('other', nothing),
  ],
  ['a result that JSON cannot hold', () => 1n, 'the result of the run', nothing],
  [
    'the use of a Set from a step',
    async (run) => ((await run.step('a', () => ({ ids: new Set([1]) }))).ids as Set<number>).size,
    'Set',
    (run) => run.step('a', nothing),
  ],
  [
    'a call after continueAsNew',
    (run, { post }) => Promise.try(() => run.continueAsNew(2)).catch(() => run.step('close', post('refund'))),
    'call continueAsNew outside of try',
    (run) => run.continueAsNew(2),
  ],
  [
    'a misuse inside a step',
    (run) => run.step('a', () => run.sleep(untyped('1w')).catch(nothing)),
    'in the step a',
    (run) => run.step('a', nothing),
  ],
  [
    'a result of a guarded step that JSON cannot hold',
    (run, { post }) => run.step('a', () => post('a')().then(() => 1n)).catch(nothing),
    'the result of a',
    (run, { post }) => run.step('a', post('a')),
  ],
  [
    'a second write without a key',
    (run, { post }) => run.step('a', () => post('a')().then(post('b')).catch(nothing)),
    'idempotencyKey: `${key}/2`',
    (run, { bank }) =>
      run.step('a', ({ key }) => bank.post('/a').then(() => bank.post('/b', {}, { idempotencyKey: `${key}/2` }))),
  ],
  [
    'an own header Idempotency-Key',
    (run, { bank }) => run.step('a', () => bank.post('/b', {}, { headers: { 'Idempotency-Key': '7' } })),
    'Remove the header',
    (run, { post }) => run.step('a', post('b')),
  ],
];

test.for(MISTAKES)('%s holds the run until it is corrected', async ([, wrong, advice, corrected]) => {
  const world = await PaymentWorld.start(afterCharge(wrong));
  const { state, stop, reason } = await world.after('6m');
  expect([state, stop?.kind, reason]).toEqual(['held', 'mistake', expect.stringContaining(advice)]);
  expect([world.count('b'), world.count('refund'), world.count('a') <= 1]).toEqual([0, 0, true]);
  await world.deploy(afterCharge(corrected));
  expect([(await world.after('5s')).state, new Set(world.bookings).size]).toEqual(['finished', world.bookings.length]);
});

test('a key that an undo gives to two transactions holds the run until each has its own', async () => {
  const code =
    (suffix: string): Code =>
    async (run, { shop }) => {
      const undo = async ({ key }: { key: string }): Promise<void> => {
        await shop.transact((tx) => tx.add('from', -30), { once: key });
        await shop.transact((tx) => tx.add('to', 30), { once: key + suffix });
      };
      await run.step('reserve', nothing, { undo });
      throw new Error('sold out');
    };
  const world = await PaymentWorld.start(code(''));
  expect((await world.after('10s')).stop).toMatchObject({ kind: 'mistake', step: 'reserve', isUndo: true });
  await world.deploy(code('/to'));
  const wallets = await world.cluster.run(Promise.all(['from', 'to'].map((key) => world.cluster.client().get(key))));
  expect([(await world.order()).state, wallets.map((entry) => entry?.value)]).toEqual(['failed', ['-30', '30']]);
});

const reminders =
  (waitOf: (run: Parameters<Code>[0]) => () => Promise<unknown>): Code =>
  async (run, { sdk }) => {
    const paid = waitOf(run);
    for (let round = 1; round <= 3; round++) {
      if ((await Promise.race([paid(), run.sleep('20s')])) !== null) return 'shipped';
      await run.step(`remind ${round}`, () => sdk('remind'));
    }
    return 'expired';
  };

test.for(['during the reminder', 'after the hold'])(
  'a wrapped wait in a race holds the run, if paid comes %s',
  async (when) => {
    const wrapped = reminders((run) => () => run.waitFor('paid').then(() => 'paid'));
    const world = await PaymentWorld.start(wrapped, { remind: [503, 503, 503, 'ok'] });
    await world.cluster.until(() => world.count('remind') > 0, 'the reminder');
    if (when === 'during the reminder') await world.send('paid');
    expect((await world.after('10s')).reason).toContain('Call waitFor once before the loop');
    if (when === 'after the hold') await world.send('paid');
    await world.crash();
    expect((await world.order()).state).toBe('held');
    await world.deploy(
      reminders((run) => {
        const paid = run.waitFor('paid');
        return () => paid;
      }),
    );
    expect((await world.after('5s')).result).toBe('shipped');
  },
);

test('parallel branches that wait for one message are held until each wait is in Promise.all', async () => {
  const branches =
    (use: (wait: Promise<unknown>) => Promise<unknown>): Code =>
    async (run) => {
      await Promise.all(
        ['1s', '2s'].map(async (time) => {
          await run.sleep(time);
          await use(run.waitFor('paid'));
        }),
      );
      return 'shipped';
    };
  const world = await PaymentWorld.start(
    branches((wait) => wait),
    {},
  );
  expect((await world.after('15s')).reason).toContain('pass each wait to Promise.all');
  // oxlint-disable-next-line unicorn/no-single-promise-in-promise-methods
  await world.deploy(branches((wait) => Promise.all([wait])));
  await world.send('paid');
  await world.send('paid');
  expect((await world.after('5s')).result).toBe('shipped');
});

test('a new direct wait in each round, and a loop of waits beside steps, are no mistakes', async () => {
  const direct = await PaymentWorld.start(reminders((run) => () => run.waitFor('paid')));
  await direct.after('30s');
  await direct.send('paid');
  expect((await direct.after('1s')).result).toBe('shipped');
  const loop = await PaymentWorld.start(async (run) => {
    const listen = async (): Promise<void> => {
      for (let i = 0; i < 2; i++) await run.waitFor('item');
    };
    await Promise.all([listen(), run.sleep('2s').then(() => run.step('a', nothing))]);
  });
  for (let i = 0; i < 2; i++) await loop.after('3s').then(() => loop.send('item'));
  expect((await loop.after('1s')).state).toBe('finished');
});

test('a sleep without a name holds the run if its time changes, until it gets a name and was', async () => {
  const world = await PaymentWorld.start((run) => run.sleep(60_000));
  await world.crash();
  await world.deploy((run) => run.sleep(5000));
  await world.send('wake');
  expect((await world.after('15s')).reason).toContain("{ name: 'NAME', was: 'sleep/1' }");
  await world.deploy((run) => run.sleep(5000, { name: 'pause', was: 'sleep/1' }));
  expect([(await world.after('2s')).state, (await world.after('30s')).state]).toEqual(['waiting', 'finished']);
});

test('a new added step is not executed while the code has not asked for an added step of the journal', async () => {
  const fees =
    (...names: string[]): Code =>
    async (run, { post }) => {
      await run.step('reserve', nothing);
      for (const name of names) await run.step(name, post(name), { added: 'run', irreversible: true });
      await run.waitFor('packed');
    };
  const world = await PaymentWorld.start(fees('fee'));
  await world.deploy(fees('tax', 'fee'));
  await world.send('packed');
  const { reason } = await world.after('30s');
  expect([world.bookings, reason]).toEqual([['fee'], expect.stringContaining('kvorum kit continue --run tax')]);
  expect(reason).not.toContain('was:');
  await world.cluster.run(continueRun(world.cluster.client(), ORDER, { steps: [{ name: 'tax', added: 'run' }] }));
  expect([(await world.after('5s')).state, world.bookings]).toEqual(['finished', ['fee', 'tax']]);
});

test('the result of a child for which its parent has no room holds the parent, until a cancel', async () => {
  const world = await PaymentWorld.start(
    async (run, { post }) => {
      await run.step('load', () => 'x'.repeat(700_000));
      await run.child({ name: 'part' }, 'a', null).catch(() => run.step('other card', post('other')));
    },
    {},
    { child: (run, { post }) => run.step('pay', post('pay')).then(() => 'y'.repeat(500_000)) },
  );
  await world.after('10s');
  await world.crash();
  expect([(await world.after('10s')).stop?.kind, world.bookings]).toEqual(['mistake', ['pay']]);
  await world.repair({ action: 'cancel' });
  expect(await world.after('15s')).toMatchObject({ state: 'cancelled', lastingSteps: ['child/part/a'] });
});
