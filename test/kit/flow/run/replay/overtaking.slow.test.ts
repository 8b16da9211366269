/** A replay that gives an added result ahead of its turn must still decide as before. */
import { expect, test } from 'vitest';

import type { Run } from '../../../../../src/kit/index.ts';
import { ID, LedgerWorld } from '../../ledger-world.ts';

/**
 * Takes one run through three releases. During its unnamed sleep, the run takes a message, so the
 * results that release 2 adds are stored behind a result that waits for that sleep.
 */
async function deployTwice(
  world: LedgerWorld,
  flow: (run: Run<number>, release: number) => Promise<void>,
): Promise<void> {
  const deploy = (release: number): Promise<unknown> =>
    world.up((orders) =>
      orders.flow('checkout', (run) => {
        void run.waitFor('note');
        return flow(run, release);
      }),
    );
  await deploy(1);
  await world.start();
  await world.call(({ orders, flow: checkout }) => orders.send(checkout, ID, 'note'));
  await world.cluster.advance('1s');
  for (const release of [2, 3]) {
    await world.down();
    await deploy(release);
    await world.wake();
    await world.cluster.advance(release === 2 ? '15s' : '90s');
  }
}

test.each([
  ['an added step', 'promise'],
  ['an added step', 'step'],
  ['the step after it', 'promise'],
  ['the step after it', 'step'],
])('%s loses its race again, although a slow %s delays the winner', async (loser, obstacle) => {
  const world = await LedgerWorld.create();
  const hasQuote = loser === 'the step after it';
  await deployTwice(world, async (run, release) => {
    const audit = (): Promise<void> => world.delay(25_000);
    const veto = async (): Promise<boolean> => {
      if (release === 2 && hasQuote) await world.delay(1000);
      if (release === 3) await (obstacle === 'step' ? run.step('audit', audit, { added: 'run' }) : audit());
      return await run.step('veto', () => false);
    };
    const approve = async (): Promise<boolean> => {
      if (release > 1) await run.step('check', () => world.delay(500), { added: 'run' });
      if (hasQuote) await run.step('quote', () => world.delay(200));
      return true;
    };
    const answers = release > 1 || hasQuote ? [veto(), approve()] : [veto()];
    const isApproved = await Promise.race(answers);
    await Promise.all(answers);
    await run.sleep('1m');
    await run.step('decide', world.effect(isApproved ? 'paid' : 'refused'));
  });
  expect([(await world.order()).state, world.effects]).toEqual(['finished', ['refused']]);
});

test('an open approval after an added step is not skipped beside a slow branch', async () => {
  const world = await LedgerWorld.create();
  await deployTwice(world, async (run, release) => {
    const reserve = async (): Promise<void> => {
      await world.delay(release === 3 ? 25_000 : 200);
      await run.step('reserve', world.effect('reserved'));
      await run.sleep('1m');
    };
    const approve = async (): Promise<void> => {
      await run.step('check', () => null, { added: 'run' });
      await run.waitFor('approval', { added: 'skip' });
    };
    await Promise.all(release === 1 ? [reserve()] : [reserve(), approve()]);
    await run.step('pay', world.effect('paid'));
  });
  expect([(await world.order()).state, world.effects]).toEqual(['waiting', ['reserved']]);

  await world.call(({ orders, flow }) => orders.send(flow, ID, 'approval'));
  await world.cluster.advance('30s');
  expect([(await world.order()).state, world.effects]).toEqual(['finished', ['reserved', 'paid']]);
});

test('the next release can add a step, and skip it', async () => {
  const world = await LedgerWorld.create();
  await deployTwice(world, async (run, release) => {
    if (release > 1) await run.step('check', world.effect('checked'), { added: 'run' });
    if (release === 3) await run.step('audit', world.effect('audited'), { added: 'skip' });
    await run.step('reserve', world.effect('reserved'));
    await run.sleep('1m');
  });
  expect([(await world.order()).state, world.effects]).toEqual(['finished', ['reserved', 'checked']]);
});

test('once the replay has caught up, it finds an elapsed sleep to a date', async () => {
  const world = await LedgerWorld.create();
  await deployTwice(world, async (run, release) => {
    if (release > 1) await run.step('check', world.effect('checked'), { added: 'run' });
    await run.step('reserve', world.effect('reserved'));
    await run.sleep('10s');
    await run.sleep(new Date(await run.step('deadline', () => world.now + 1000)));
    await run.step('pay', world.effect('paid'));
    await run.sleep('1m', { name: 'packing' });
  });
  expect([(await world.order()).state, world.effects]).toEqual(['finished', ['reserved', 'checked', 'paid']]);
});
