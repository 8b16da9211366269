/** A step or undo is repeated only as far as that is known to be safe. */
import { expect, test } from 'vitest';

import type { StepOptions } from '../../../../src/kit/index.ts';
import { PaymentWorld, type Code } from './payment-world.ts';

const pay =
  (client: 'httpClient' | 'keyless', options: StepOptions = {}): Code =>
  (run, { post, sdk }) =>
    run.step('pay', client === 'keyless' ? () => sdk('pay') : post('pay'), { irreversible: true, ...options });

const refund =
  (client: 'httpClient' | 'keyless', options: StepOptions = {}): Code =>
  async (run, { post, sdk }) => {
    const undo = client === 'keyless' ? () => sdk('pay') : post('pay');
    await run.step('charge', post('charge'), { undo, ...options });
    throw new Error('sold out');
  };

for (const [what, code, retryFor] of [
  ['a step', pay, 'retryFor'],
  ['an undo', refund, 'undoRetryFor'],
] as const) {
  const stop = (obstacle: string): object => ({ kind: 'unknownOutcome', of: code === pay ? 'step' : 'undo', obstacle });
  const end = code === pay ? 'finished' : 'failed';

  test.for(['lost', 'hangs'] as const)(`${what} with attempts: 1 makes one request, which %s`, async (answer) => {
    const world = await PaymentWorld.start(code('httpClient', { attempts: 1 }), { pay: [answer] });
    await world.crash();
    expect([(await world.after('1m')).stop, world.count('pay')]).toMatchObject([stop('atMostOnce'), 1]);
  });

  test(`${what} without a key is not retried after an error, also by the next owner`, async () => {
    const world = await PaymentWorld.start(code('keyless'), { pay: ['lost'] });
    await world.crash();
    const order = await world.after('1m');
    expect([order.stop, order.reason, world.count('pay')]).toMatchObject([
      stop('noKey'),
      expect.stringContaining(retryFor),
      1,
    ]);
    world.script['pay'] = ['ok'];
    await world.deploy(code('keyless', { [retryFor]: '1h' }));
    expect((await world.after('5s')).state).toBe(end);
  });

  test(`a crash repeats ${what} without a key`, async () => {
    const world = await PaymentWorld.start(code('keyless'), { pay: ['hangs', 'ok'] });
    await world.crash();
    expect([(await world.order()).state, world.count('pay')]).toEqual([end, 2]);
  });

  test(`${what} is repeated for its ${retryFor}, and no longer`, async () => {
    const world = await PaymentWorld.start(code('httpClient', { [retryFor]: '1m' }), { pay: ['lost'] });
    await world.after('1m');
    const count = world.count('pay');
    expect([(await world.after('3m')).stop, world.count('pay')]).toMatchObject([stop('retryFor'), count]);
    expect(count).toBeGreaterThan(3);
  });

  test.for([
    ['22h', true],
    ['24h', false],
  ] as const)(`${what} with a key after a downtime of %s`, async ([downtime, isRepeated]) => {
    const world = await PaymentWorld.start(code('httpClient'), { pay: ['hangs', 'ok'] });
    await world.crash(downtime);
    expect([await world.order(), world.count('pay')]).toMatchObject(
      isRepeated ? [{ state: end }, 2] : [{ stop: stop('oldKey') }, 1],
    );
  });

  test(`a retry gives ${what} one attempt`, async () => {
    const world = await PaymentWorld.start(code('keyless'), { pay: [503, 503, 'ok'] });
    await world.repair({ action: 'retry' });
    expect([(await world.after('2m')).stop, world.count('pay')]).toMatchObject([stop('noKey'), 2]);
    expect((await world.repair({ action: 'retry' })).state).toBe(end);
  });
}

test('a step without a key has its attempts once, over all owners', async () => {
  const world = await PaymentWorld.start(pay('keyless', { attempts: 6 }), { pay: [503] });
  await world.crash();
  expect([(await world.after('2m')).stop, world.count('pay')]).toMatchObject([{ obstacle: 'noKey' }, 6]);
});

test('retryFor of a step does not apply to its undo', async () => {
  const world = await PaymentWorld.start(refund('keyless', { retryFor: '1h' }), { pay: [503] });
  expect([(await world.after('1m')).stop, world.count('pay')]).toMatchObject([{ obstacle: 'noKey' }, 1]);
});

test('a retry permits only the step that the operator has seen', async () => {
  const world = await PaymentWorld.start(
    (run, { sdk }) => Promise.all(['a', 'b'].map((name) => run.step(name, () => sdk(name), { irreversible: true }))),
    { a: ['lost', 'ok'], b: ['lost', 'ok'] },
  );
  const { step: seen } = (await world.order()).stop as { step: string };
  expect([(await world.repair({ action: 'retry' })).stop, world.requests.slice(2)]).toMatchObject([
    { step: seen === 'a' ? 'b' : 'a' },
    [seen],
  ]);
});

test('the undo of a child is judged by its own use of its key', async () => {
  const code: Code = async (run, { sdk }) => {
    await run.child({ name: 'part' }, 'a', null, { undo: () => sdk('recall') });
    throw new Error('sold out');
  };
  const world = await PaymentWorld.start(code, { recall: ['lost'] }, { child: () => 1 });
  expect([(await world.after('1m')).stop, world.count('recall')]).toMatchObject([{ of: 'undo', obstacle: 'noKey' }, 1]);
});

test('run.tx has attempts and retryFor, and its undo has no limit', async () => {
  const calls = { limited: 0, timed: 0, undo: 0 };
  const fail =
    (name: keyof typeof calls, times = Infinity) =>
    () => {
      if (++calls[name] <= times) throw new Error('no such column');
    };
  const world = await PaymentWorld.start(async (run) => {
    await run.tx('debit', () => 1, { attempts: 1, undo: fail('undo', 3) });
    await run.tx('limited', fail('limited'), { attempts: 2 }).catch(() => null);
    await run.tx('timed', fail('timed', 11), { retryFor: '1h' });
    throw new Error('sold out');
  });
  expect([(await world.after('5m')).state, calls]).toEqual(['failed', { limited: 2, timed: 12, undo: 4 }]);
});

test.for([
  ['without a key is not repeated', false, 'stuck', ['charge']],
  ['with a key is repeated', true, 'cancelled', ['charge', 'refund']],
] as const)('a charge %s before its undo, if it was settled while it hung', async ([, hasKey, state, bookings]) => {
  const world = await PaymentWorld.start(
    async (run, { sdk, post }) => {
      await run.step('charge', (step) => sdk('charge', hasKey ? step.key : undefined), { undo: post('refund') });
      await run.waitFor('packed');
    },
    { charge: ['hangs', 'ok'] },
  );
  await world.settle('charge', { result: 'ch_1' });
  await world.after('40s');
  expect([(await world.repair({ action: 'cancel' })).state, world.bookings]).toEqual([state, bookings]);
  if (!hasKey) expect((await world.settle('charge', { result: 'ch_1' })).state).toBe('cancelled');
});

test('a crash does not repeat a step without a key that has failed while a parallel step was stopped', async () => {
  const code: Code = (run, { sdk }) => {
    const pay = (name: string): Promise<unknown> => run.step(name, () => sdk(name), { irreversible: true });
    return Promise.all([pay('a'), run.sleep('3s').then(() => pay('b'))]);
  };
  const world = await PaymentWorld.start(code, { a: ['lost'], b: ['lost'] });
  await world.after('5s');
  await world.crash();
  expect([(await world.after('5s')).state, world.requests]).toEqual(['stuck', ['a', 'b']]);
});
