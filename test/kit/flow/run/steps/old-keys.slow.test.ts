/** A step is not repeated once its provider may have forgotten the idempotency key. */
import { describe, expect, test } from 'vitest';

import { json } from '../../../../../src/client/index.ts';
import type { StepEntry } from '../../../../../src/kit/flow/stored/journal-entry.ts';
import type { Run, StepAttempt, StepContext, StepOptions } from '../../../../../src/kit/index.ts';
import { ServiceKeys } from '../../../../../src/kit/keys.ts';
import { ID, LedgerWorld, type Code } from '../../ledger-world.ts';

const DAY_MS = 86_400_000;
const unanswered = ({ key }: StepContext): Promise<never> => Promise.reject(new Error(`no answer for ${key}`));
const stateOf = async (world: LedgerWorld): Promise<string> => (await world.order()).state;

describe('a step whose owner has crashed', () => {
  /** Returns the world after the outage, and the keys of all attempts. */
  async function crashFor(
    outage: string,
    options: StepOptions = {},
    rest = (world: LedgerWorld, _run: Run<number>): Promise<unknown> => world.delay(5000),
  ): Promise<[LedgerWorld, string[]]> {
    const [world, keys] = [await LedgerWorld.create(), [] as string[]];
    const code: Code = (orders) =>
      orders.flow('checkout', (run) => run.step('charge', ({ key }) => keys.push(key) && rest(world, run), options));
    await world.up(code);
    await world.start();
    world.crash();
    await world.cluster.jumpClocks(outage);
    await world.up(code);
    await world.cluster.advance('15s');
    return [world, keys];
  }

  test.each<[string, StepOptions]>([
    ['22h', {}],
    ['2d', { retryFor: '3d' }],
    ['2d', { optional: true }],
  ])('is repeated after %s with %j', async (outage, options) => {
    const [world, keys] = await crashFor(outage, options);
    expect([await stateOf(world), keys.length, [...world.doubts]]).toEqual(['finished', 2, []]);
  });

  test.each([
    ['retry', 'finished', 2],
    ['settle', 'finished', 1],
    ['cancel', 'stuck', 1],
  ] as const)('waits after a day for an operator, whose %s leaves the run %s', async (action, state, attempts) => {
    const [world, keys] = await crashFor('1d');
    expect(await world.order()).toMatchObject({ state: 'stuck', reason: expect.stringContaining('forgotten its key') });
    await world.repair(action === 'settle' ? { action, step: 'charge', note: 'the bank has it' } : { action });
    await world.cluster.advance('15s');
    expect([await stateOf(world), keys.length]).toEqual([state, attempts]);
  });

  test('needs one retry for itself, and one for its inner step', async () => {
    const [world] = await crashFor('1d', {}, ({ delay }, run) => run.step('inner', () => delay(5000)));
    for (const step of ['charge', 'inner']) {
      expect((await world.order()).reason).toContain(`the step ${step} has`);
      await world.repair({ action: 'retry' });
      await world.cluster.advance('7s');
    }
    expect(await stateOf(world)).toBe('finished');
  });

  test('waits for an operator also if it awaits a message', async () => {
    const [world, keys] = await crashFor('1d', {}, (_, run) => run.waitFor('paid'));
    await world.wake();
    await world.cluster.advance('5s');
    expect([await stateOf(world), keys.length]).toEqual(['stuck', 1]);
  });
});

test('a flow gets the error of an optional step, whose first attempt may be late', async () => {
  const world = await LedgerWorld.create();
  const code: Code = (orders) =>
    orders.flow('checkout', async (run) => {
      await run.sleep('1h');
      await run
        .step('mail', unanswered, { attempts: 2, optional: true })
        .catch(() => run.step('note', world.effect('noted')));
    });
  await world.up(code);
  await world.start();
  world.crash();
  await world.cluster.jumpClocks('2d');
  await world.up(code);
  await world.cluster.advance('15s');
  expect([await stateOf(world), world.effects]).toEqual(['finished', ['noted']]);
});

describe('the age of a key', () => {
  interface Outage {
    readonly duration?: string;
    readonly limits?: StepOptions;
    readonly usesKey?: boolean;
  }

  test.for<[string, Outage, number, string[]]>([
    ['needs an operator after two days', {}, 1, ['unknown_outcome']],
    ['needs an operator if the step is irreversible', { limits: { irreversible: true } }, 1, ['unknown_outcome']],
    ['needs an operator although no key was seen', { usesKey: false }, 1, ['unknown_outcome']],
    ['needs an operator at once with attempts: 1', { duration: '1s', limits: { attempts: 1 } }, 1, ['unknown_outcome']],
    ['is automatic within 23 hours', { duration: '22h' }, 2, []],
    ['is automatic within retryFor', { limits: { retryFor: '3d' } }, 2, []],
  ])('the repetition after a crash %s', async ([, outage, expectedCalls, doubts]) => {
    const { duration = '2d', limits = {}, usesKey = true } = outage;
    const world = await LedgerWorld.create();
    let calls = 0;
    const charge = async (attempt: StepAttempt): Promise<void> => {
      if (usesKey) world.effect('charge')(attempt);
      if (++calls === 1) await new Promise(() => undefined);
    };
    const code: Code = (orders) =>
      orders.flow('checkout', async (run) => {
        await run.step('reserve', world.effect('reserve'));
        await run.step('charge', charge, limits);
        await run.step('ship', world.effect('ship'));
      });
    await world.up(code);
    await world.start();
    world.crash();
    await world.cluster.jumpClocks(duration);
    await world.up(code);
    await world.cluster.advance('20s');
    expect([calls, [...world.doubts]]).toEqual([expectedCalls, doubts]);
  });

  test('an irreversible step also stops if an added step has got its result first', async () => {
    const world = await LedgerWorld.create();
    let calls = 0;
    const never = new Promise(() => undefined);
    const charge = (attempt: StepAttempt): unknown => {
      world.effect('charge')(attempt);
      return ++calls === 1 ? never : null;
    };
    const code: Code = (orders) =>
      orders.flow('checkout', (run) =>
        Promise.all([
          run.step('check', () => (calls === 0 ? never : null), { added: 'run' }),
          world.delay(500).then(() => run.step('charge', charge, { irreversible: true })),
        ]),
      );
    await world.up(code);
    await world.start();
    world.crash();
    await world.cluster.jumpClocks('2d');
    await world.up(code);
    await world.cluster.advance('20s');
    expect([calls, (await world.order()).state]).toEqual([1, 'stuck']);
  });

  test('an owner also ends its own attempts after a day, although the step has more', async () => {
    const world = await LedgerWorld.create();
    const charge = ({ key }: StepAttempt): Promise<never> => Promise.reject(new Error(`no answer to ${key}`));
    const limits = { attempts: 1000, maxPause: '1s' };
    await world.up((orders) => orders.flow('checkout', (run) => run.step('charge', charge, limits)));
    await world.start();
    expect([...world.doubts]).toEqual([]);
    await world.cluster.jumpClocks('1d');
    await world.cluster.advance('2s');
    expect([...world.doubts]).toEqual(['unknown_outcome']);
    expect((await world.order()).stop).toMatchObject({ kind: 'unknownOutcome', obstacle: 'oldKey' });
  });

  test('the first attempt after a long sleep and an outage is no repetition', async () => {
    const world = await LedgerWorld.create();
    const code: Code = (orders) =>
      orders.flow('checkout', (run) => run.sleep('2d').then(() => run.step('charge', world.effect('charge'))));
    await world.up(code);
    await world.start();
    world.crash();
    await world.cluster.jumpClocks('4d');
    await world.up(code);
    await world.cluster.advance('20s');
    expect([world.effects, [...world.doubts]]).toEqual([['charge'], []]);
  });
});

test.each([
  [true, { state: 'finished' }],
  [false, { state: 'stuck', stop: { obstacle: 'retryFor' } }],
])('after a retryFor of a day, a flow gets the error only of an optional step (%s)', async (optional, expected) => {
  const world = await LedgerWorld.create();
  const options = { retryFor: '1d', maxPause: '1s', optional };
  const code: Code = (orders) =>
    orders.flow('checkout', (run) => run.step('notify', unanswered, options).catch(() => null));
  await world.up(code);
  await world.start();
  await world.cluster.advance('30s');
  await world.down();
  const client = world.cluster.client().with(json<StepEntry>());
  const key = `${new ServiceKeys('orders').run('checkout', ID)}s/notify`;
  // Simulating a day of attempts would take minutes.
  const { value } = (await world.cluster.run(client.get(key)))!;
  const leftMs = 20_000;
  const aged = { ...value, at: world.now - DAY_MS + leftMs, triedMs: DAY_MS - leftMs };
  await world.cluster.run(client.put(key, aged));
  await world.up(code);
  await world.cluster.advance('30s');
  expect(await world.order()).toMatchObject(expected);
});
