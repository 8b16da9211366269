/** Tests waits and sleeps to a date, and added steps, when a deploy changes the code of a run. */
import { expect, test } from 'vitest';

import type { Run, StepChanges } from '../../../../../src/kit/index.ts';
import { LedgerWorld, type Code } from '../../ledger-world.ts';

const HOUR_MS = 3_600_000;
const stateOf = async (world: LedgerWorld): Promise<string> => (await world.order()).state;

test.each([undefined, 'payment'])(
  'an undeclared step before an expired wait to a date holds the run, and the wait keeps its date (name: %s)',
  async (name) => {
    const world = await LedgerWorld.create();
    const code =
      (check: StepChanges | null): Code =>
      (orders) =>
        orders.flow('checkout', async (run) => {
          if (check !== null) await run.step('check', world.effect('check'), check);
          await run.waitFor('paid', { name, timeout: new Date(run.now() + HOUR_MS) });
          await run.step('expire', world.effect('expire'));
        });
    await world.up(code(null));
    await world.start();
    await world.down();
    await world.cluster.jumpClocks('1h');
    await world.up(code({}));
    await world.cluster.advance('12s');
    expect([await stateOf(world), world.effects]).toEqual(['held', []]);
    await world.down();
    await world.up(code({ added: 'run' }));
    await world.cluster.advance('12s');
    expect(world.effects).toEqual(['check', 'expire']);
  },
);

test.for<[string, (run: Run<number>, hours: number) => string | number | Date]>([
  ['text', (_, hours) => `${hours}h`],
  ['number', (_, hours) => hours * HOUR_MS],
  ['date', (run, hours) => new Date(run.now() + hours * HOUR_MS)],
])('an unnamed sleep with a %s survives a deploy, and another time holds its run', async ([, timeOf]) => {
  const world = await LedgerWorld.create();
  const code =
    (hours: number, options = {}): Code =>
    (orders) =>
      orders.flow('checkout', async (run) => {
        await run.sleep(timeOf(run, hours), options);
        await run.step('pay', world.effect('pay'));
      });
  const deploy = async (next: Code): Promise<string> => {
    await world.down();
    await world.up(next);
    await world.wake();
    await world.cluster.advance('12s');
    return await stateOf(world);
  };
  await world.up(code(1));
  await world.start();
  expect([await deploy(code(1)), await deploy(code(2))]).toEqual(['waiting', 'held']);
  const [, was] = /\{ name: 'NAME', was: '(.+?)' \}/u.exec((await world.order()).reason!)!;
  expect([await deploy(code(1, { name: 'due', was })), world.effects]).toEqual(['waiting', []]);
  await world.cluster.jumpClocks('1h');
  await world.cluster.advance('2s');
  expect([await stateOf(world), world.effects, [...world.doubts]]).toEqual(['finished', ['pay'], []]);
});

test('the hold after a rollback says how to roll back, and the run continues with the added step', async () => {
  const world = await LedgerWorld.create();
  const code =
    (hasCheck: boolean): Code =>
    (orders) =>
      orders.flow('checkout', async (run) => {
        if (hasCheck) await run.step('check', world.effect('checked'), { added: 'skip' });
        await run.waitFor('wake');
      });
  await world.up(code(true));
  await world.start();
  await world.down();
  await world.up(code(false));
  await world.wake();
  await world.cluster.advance('15s');
  const advice = 'To roll back the deploy that has added check, keep that call in the code';
  expect(await world.order()).toMatchObject({ state: 'held', reason: expect.stringContaining(advice) });
  await world.down();
  await world.up(code(true));
  await world.cluster.advance('5s');
  expect([await stateOf(world), world.effects]).toEqual(['finished', ['checked']]);
});
