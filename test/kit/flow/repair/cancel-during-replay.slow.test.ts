/** A deploy adds a refund, and the run is cancelled while its replay awaits a promise. */
import { expect, test } from 'vitest';

import { continueRun } from '../../../../src/kit/flow/run/replay/decisions.ts';
import type { Run, StepOptions } from '../../../../src/kit/index.ts';
import { ID, LedgerWorld, type Code } from '../ledger-world.ts';

const never = (): Promise<never> => new Promise(() => undefined);

function checkout(world: LedgerWorld, cache: () => unknown, hasUndo = true, options: StepOptions = {}): Code {
  return (orders) =>
    orders.flow('checkout', async (run) => {
      await run.step('reserve', world.effect('reserved'));
      await cache();
      await run.step('charge', world.effect('charged'), {
        ...options,
        ...(hasUndo && { undo: world.effect('refunded') }),
      });
      await run.waitFor('packed');
    });
}

interface Settings {
  readonly hadUndo?: boolean;
  readonly options?: StepOptions;
}

/** Charges an order, deploys the refund behind `cache`, and cancels the order. */
async function cancelBehind(
  cache: (world: LedgerWorld) => unknown,
  { hadUndo = false, options = {} }: Settings = {},
): Promise<LedgerWorld> {
  const world = await LedgerWorld.create();
  await world.up(checkout(world, () => undefined, hadUndo, options));
  await world.start();
  await world.down();
  await world.up(checkout(world, () => cache(world), true, options));
  await world.cancel();
  await world.cluster.advance('15s');
  return world;
}

const books = async (world: LedgerWorld): Promise<string> => `${(await world.order()).state}: ${world.effects.join()}`;
const [HELD, REFUNDED] = ['held: reserved,charged', 'cancelled: reserved,charged,refunded'];

test.each([
  ['a deploy has added', {}],
  ['the step has always had', { hadUndo: true }],
  ['a deploy has given to an added step', { options: { added: 'run' } as const }],
])('a run is held until its promise resolves, and makes the refund that %s', async (_, settings) => {
  const world = await cancelBehind(({ delay }) => delay(25_000), settings);
  expect(await books(world)).toBe(HELD);
  expect((await world.order()).reason).toContain('ends when the code has reached the step charge');
  await world.cluster.advance('15s');
  expect(await books(world)).toBe(REFUNDED);
});

test.each(['close', 'crash'])('the next owner refunds after a %s during the promise', async (end) => {
  const world = await cancelBehind(never);
  const since = world.now;
  await (end === 'close' ? world.down() : world.crash());
  expect(world.now - since).toBeLessThan(5000);
  await world.up(checkout(world, () => world.delay(25_000)));
  await world.cluster.advance('45s');
  expect(await books(world)).toBe(REFUNDED);
});

test('a later replay refunds if the first promise never settles', async () => {
  let calls = 0;
  const world = await cancelBehind(() => ++calls === 1 && never());
  expect(await books(world)).toBe(HELD);
  await world.cluster.jumpClocks('1h');
  await world.cluster.advance('15s');
  expect(await books(world)).toBe(REFUNDED);
});

test.each([false, true])('an operator can end a run that never reaches its step (undo: %s)', async (hadUndo) => {
  const world = await cancelBehind(never, { hadUndo });
  await world.cluster.jumpClocks('2h');
  await world.cluster.advance('15s');
  expect((await world.order()).reason).toContain('kvorum kit continue --removed charge');
  const run = { service: 'orders', flow: 'checkout', id: ID };
  await world.cluster.run(continueRun(world.cluster.client(), run, { removed: ['charge'] }));
  await world.cluster.advance('15s');
  if (hadUndo) {
    expect((await world.order()).reason).toContain('the code has no undo for its step charge');
    await world.repair({ action: 'settle', step: 'charge', note: 'refunded by hand' });
    await world.cluster.advance('25s');
  }
  expect(await books(world)).toBe('cancelled: reserved,charged');
});

test('a run ends if its replay lacks only waits, which have no undo', async () => {
  const world = await LedgerWorld.create();
  const code =
    (cache: () => unknown): Code =>
    (orders) =>
      orders.flow('checkout', async (run) => {
        await run.step('charge', world.effect('charged'), { undo: world.effect('refunded') });
        await cache();
        await run.waitFor('packed');
      });
  await world.up(code(() => undefined));
  await world.start();
  await world.down();
  await world.up(code(never));
  await world.cancel();
  await world.cluster.advance('25s');
  expect([await books(world), [...world.doubts]]).toEqual(['cancelled: charged,refunded', []]);
});

test.each<[string, (run: Run) => unknown]>([
  ['is empty', () => undefined],
  ['has renamed its step', (run) => run.step('book', () => undefined)],
  ['throws', () => Promise.reject(new Error('a bad release'))],
  ['has dropped its first step', (run) => run.step('charge', () => undefined)],
  [
    'has a wrong option was',
    (run) => run.step('reserve', () => 1).then(() => run.step('book', () => 1, { was: 'reserve' })),
  ],
  ['has dropped its steps', (run) => run.waitFor('packed')],
])('a cancelled run is held until its steps are declared as removed if its function %s', async (_, changed) => {
  const world = await LedgerWorld.create();
  await world.up(checkout(world, () => undefined, false));
  await world.start();
  await world.down();
  await world.up((orders) => orders.flow('checkout', (run) => changed(run)));
  await world.cancel();
  await world.cluster.advance('25s');
  expect(await books(world)).toBe('held: reserved,charged');
  expect((await world.order()).reason).toContain('kvorum kit continue --removed');
  const order = { service: 'orders', flow: 'checkout', id: '42' };
  await world.cluster.run(continueRun(world.cluster.client(), order, { removed: ['reserve', 'charge'] }));
  await world.cluster.advance('25s');
  expect(await books(world)).toBe('cancelled: reserved,charged');
});
