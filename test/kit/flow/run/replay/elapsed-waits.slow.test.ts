/** Replays that meet a wait or sleep which the function does not ask for any more. */
import { expect, test } from 'vitest';

import { continueRun } from '../../../../../src/kit/flow/run/replay/decisions.ts';
import type { Run } from '../../../../../src/kit/index.ts';
import { ID, LedgerWorld } from '../../ledger-world.ts';
import type { Code } from '../../ledger-world.ts';

/** Starts the order, and replays it after 5 s, with the same code or with `next`. */
async function replayLater(world: LedgerWorld, code: Code, next = code): Promise<void> {
  await world.up(code);
  await world.start();
  await world.down();
  await world.cluster.advance('5s');
  await world.up(next);
}

async function leftMs(world: LedgerWorld, run: Run<number>): Promise<number> {
  return (await run.step('deadline', () => world.now + 3000)) - world.now;
}

test('code that leaves out an elapsed sleep before an added step holds the run, and does not skip the step', async () => {
  const world = await LedgerWorld.create();
  await replayLater(world, (orders) =>
    orders.flow('checkout', async (run) => {
      const ms = await leftMs(world, run);
      if (ms > 0) await run.sleep(ms);
      await run.step('charge', world.effect('charged'), { added: 'skip' });
      await run.step('ship', world.effect('shipped'));
    }),
  );
  await world.cluster.advance('21s');
  expect([(await world.order()).state, world.effects]).toEqual(['held', []]);
});

test('a run is held if only a removed sleep says whether it is past an added step', async () => {
  const world = await LedgerWorld.create();
  const before = (run: Run<number>): Promise<void> =>
    run.sleep('3s', { name: 'pause' }).then(() => run.step('charge at A', world.effect('A')));
  const after = (run: Run<number>): Promise<void> => run.step('charge at B', world.effect('B'), { added: 'skip' });
  await replayLater(
    world,
    (orders) => orders.flow('checkout', before),
    (orders) => orders.flow('checkout', after, { removed: ['sleep/pause', 'charge at A'] }),
  );
  expect(await world.order()).toMatchObject({
    state: 'held',
    reason: expect.stringContaining('sleep/pause') as unknown,
  });
  const steps = [{ name: 'charge at B', added: 'run' } as const];
  await world.cluster.run(
    continueRun(world.cluster.client(), { service: 'orders', flow: 'checkout', id: ID }, { steps }),
  );
  await world.cluster.advance('1s');
  expect([(await world.order()).state, world.effects]).toEqual(['finished', ['B']]);
});

function withComputedTimeout(world: LedgerWorld, removed?: readonly string[]): Code {
  return (orders) =>
    orders.flow(
      'checkout',
      async (run) => {
        const ms = await leftMs(world, run);
        if (ms > 0 && (await run.waitFor('paid', { timeout: ms })) !== null) return;
        await run.step('remind', world.effect('reminded'));
        if ((await run.waitFor('paid', { timeout: '1h' })) === null)
          await run.step('release', world.effect('released'));
      },
      { removed },
    );
}

test('code that leaves out a wait whose computed timeout is over holds the run, until that wait is removed', async () => {
  const world = await LedgerWorld.create();
  await replayLater(world, withComputedTimeout(world));
  await world.cluster.advance('11s');
  expect([(await world.order()).state, world.effects]).toEqual(['held', []]);
  await world.down();
  await world.up(withComputedTimeout(world, ['wait/paid/1']));
  await world.call(({ orders, flow }) => orders.send(flow, ID, 'paid'));
  await world.cluster.advance('11s');
  expect([(await world.order()).state, world.effects]).toEqual(['finished', ['reminded']]);
});

test('a replay does not pass a wait whose message has come', async () => {
  const world = await LedgerWorld.create();
  await world.up(withComputedTimeout(world));
  await world.start();
  world.crash();
  await world.up(withComputedTimeout(world));
  await world.call(({ orders, flow }) => orders.send(flow, ID, 'paid'));
  await world.cluster.advance('20s');
  expect([(await world.order()).state, world.effects]).toEqual(['held', []]);
});

test('a much longer sleep after an elapsed sleep does not end with it, and holds the run', async () => {
  const world = await LedgerWorld.create();
  await replayLater(world, (orders) =>
    orders.flow('checkout', async (run) => {
      const ms = await leftMs(world, run);
      if (ms > 0) await run.sleep(ms);
      await run.sleep(14 * 86_400_000);
    }),
  );
  await world.cluster.advance('11s');
  expect(await world.order()).toMatchObject({
    state: 'held',
    reason: expect.stringContaining('another time than sleep/1'),
  });
});

test('a round that begins at another owner stays with the newest version', async () => {
  const world = await LedgerWorld.create();
  const bill = (version: number) => async (run: Run<number>, round: number) => {
    await run.step('bill', (attempt) => world.delay(2000).then(() => world.effect(`${round} by ${version}`)(attempt)));
    if (round === 1) run.continueAsNew(2);
  };
  await replayLater(world, (orders) => orders.flow('checkout', bill(2), { version: 2, earlier: { 1: bill(1) } }));
  await world.cluster.advance('3s');
  expect(world.effects).toEqual(['1 by 2', '2 by 2']);
});

test.each(['3s', 3000])(
  'a sleep that is left out holds the run, and does not end a later sleep of %j',
  async (duration) => {
    const world = await LedgerWorld.create();
    let isReplay = false;
    const slept: number[] = [];
    const code: Code = (orders) =>
      orders.flow('checkout', async (run) => {
        const ms = await leftMs(world, run);
        if (ms > 0) await run.sleep(ms);
        await run.step('remind', () => null);
        const coolOff = async (): Promise<void> => {
          await world.delay(isReplay ? 0 : 60_000);
          const began = world.now;
          await run.sleep(duration);
          slept.push(world.now - began);
        };
        await Promise.all([coolOff(), world.delay(100).then(() => run.waitFor('end'))]);
      });
    await world.up(code);
    await world.start();
    await world.cluster.advance('3s');
    await world.down();
    isReplay = true;
    await world.up(code);
    await world.call(({ orders, flow }) => orders.send(flow, ID, 'end'));
    await world.cluster.advance('20s');
    expect([(await world.order()).state, slept]).toEqual(['held', []]);
  },
);

test.each([0, 1])('a slow branch gets its own sleep, before %i as long', async (later) => {
  const world = await LedgerWorld.create();
  let cacheMs = 0;
  const code: Code = (orders) =>
    orders.flow('checkout', async (run) => {
      const slow = async (): Promise<void> => {
        await world.delay(cacheMs);
        await run.sleep(3000);
        await run.step('ship', world.effect('shipped'));
      };
      await Promise.all([slow(), run.step('pay', () => world.delay(3500))]);
      if (later > 0) await run.sleep(3000);
      await run.waitFor('end');
    });
  await world.up(code);
  await world.start();
  await world.cluster.advance('3s');
  await world.down();
  cacheMs = 15_000;
  await world.up(code);
  await world.call(({ orders, flow }) => orders.send(flow, ID, 'end'));
  await world.cluster.advance('40s');
  expect([(await world.order()).state, world.effects]).toEqual(['finished', ['shipped']]);
});

test.each([
  ['jitter', 'finished'],
  [undefined, 'held'],
])('the sleep of a random length in a slow branch needs a name (%s)', async (name, state) => {
  const world = await LedgerWorld.create();
  let calls = 0;
  const code: Code = (orders) =>
    orders.flow('checkout', async (run) => {
      const replays = calls++;
      const slow = async (): Promise<void> => {
        await world.delay(replays * 100);
        await run.sleep(500 + replays, { name });
        await run.step('ship', world.effect('shipped'));
      };
      await Promise.all([slow(), run.step('pay', () => world.delay(200))]);
      await run.waitFor('end');
    });
  await replayLater(world, code);
  await world.call(({ orders, flow }) => orders.send(flow, ID, 'end'));
  await world.cluster.advance('25s');
  expect([(await world.order()).state, world.effects]).toEqual([state, ['shipped']]);
});

test.each([
  ['skip', false, ['charged', 'shipped']],
  ['run', false, ['charged', 'checked', 'shipped']],
  ['run', true, ['charged', 'checked', 'shipped']],
] as const)('added: %s behind an elapsed deadline holds no replay (open wait: %s)', async (added, waits, effects) => {
  const world = await LedgerWorld.create();
  const code =
    (hasCheck: boolean): Code =>
    (orders) =>
      orders.flow('checkout', async (run) => {
        if (hasCheck && waits) void run.waitFor('cancel', { added: 'run' });
        await Promise.race([run.step('reserve', () => null), run.sleep('3s', { name: 'deadline' })]);
        if (hasCheck) await run.step('check', world.effect('checked'), { added });
        await run.step('charge', world.effect('charged'));
        await run.sleep('20s');
        await run.sleep('1m', { name: 'packing' });
        await run.step('ship', world.effect('shipped'));
      });
  await world.up(code(false));
  await world.start();
  await world.cluster.advance('5s');
  // The first replay stores the outcome of the added step, and the second has to get past it.
  for (const time of ['40s', '80s']) {
    await world.down();
    await world.up(code(true));
    await world.cluster.advance(time);
  }
  expect([(await world.order()).state, world.effects, world.reports]).toEqual(['finished', effects, []]);
});

test.each(['4s', 3100])('a removed sleep holds the run, and does not end a later sleep of %s', async (duration) => {
  const world = await LedgerWorld.create();
  const code =
    (isOld: boolean): Code =>
    (orders) =>
      orders.flow('checkout', async (run) => {
        if (isOld) await run.sleep('3s');
        await run.step('charge', world.effect('charged'));
        // The old owner crashes before it has stored the second sleep.
        if (isOld) await world.delay(5000);
        await run.sleep(duration);
        await run.step('ship', world.effect('shipped'));
      });
  await world.up(code(true));
  await world.start();
  await world.cluster.advance('4s');
  world.crash();
  await world.up(code(false));
  await world.cluster.advance('1m');
  expect([(await world.order()).state, world.effects]).toEqual(['held', ['charged']]);

  await world.down();
  await world.up(code(true));
  await world.cluster.advance('1m');
  expect([(await world.order()).state, world.effects]).toEqual(['finished', ['charged', 'shipped']]);
});

test('an added step that has missed its deadline does not win in a replay with a slow branch', async () => {
  const world = await LedgerWorld.create();
  const code =
    (cacheMs: number): Code =>
    (orders) =>
      orders.flow('checkout', async (run) => {
        const reserve = async (): Promise<void> => {
          await world.delay(cacheMs);
          await run.step('reserve', world.effect('reserved'));
          await run.sleep('30s');
        };
        const pay = async (): Promise<void> => {
          const checked = run.step('check', () => world.delay(5000).then(() => true), { added: 'run' });
          const isInTime = await Promise.race([checked, run.sleep('3s', { name: 'deadline' })]);
          if (isInTime === true) await run.step('pay', world.effect('paid'));
        };
        await Promise.all([reserve(), pay()]);
      });
  await world.up(code(1));
  await world.start();
  await world.cluster.advance('10s');
  await world.down();
  await world.up(code(15_000));
  await world.cluster.advance('1m');
  expect([(await world.order()).state, world.effects]).toEqual(['finished', ['reserved']]);
});

test.each([
  ['begins after it, in unchanged code', false, false],
  ['begins after it, in a deploy', true, false],
  ['ends first, but is awaited later', true, true],
])('an added step does not beat a message in a slow replay if it %s', async (_, isDeployed, isEarly) => {
  const world = await LedgerWorld.create();
  const code =
    (hasCheck: boolean, cacheMs = 1): Code =>
    (orders) =>
      orders.flow('checkout', async (run) => {
        const reserve = async (): Promise<void> => {
          await world.delay(cacheMs);
          await run.step('reserve', world.effect('reserved'));
          await run.sleep('1m');
        };
        const check = () => run.step('check', () => true, { added: 'run' });
        const pay = async (): Promise<void> => {
          const stopped = run.waitFor('stop').then(() => false);
          if (!hasCheck) return void (await stopped);
          const early = isEarly ? check() : null;
          await world.delay(2000);
          if (await Promise.race([stopped, early ?? check()])) await run.step('pay', world.effect('paid'));
        };
        await Promise.all([reserve(), pay()]);
      });
  await world.up(code(!isDeployed));
  await world.start();
  await world.call(({ orders, flow }) => orders.send(flow, ID, 'stop'));
  await world.cluster.advance('1s');
  if (isDeployed) {
    await world.down();
    await world.up(code(true, 500));
    await world.wake();
  }
  await world.cluster.advance('15s');
  await world.down();
  await world.up(code(true, 20_000));
  await world.cluster.advance('90s');
  expect([(await world.order()).state, world.effects]).toEqual(['finished', ['reserved']]);
});

test.each([
  ['3s', false, 'finished'],
  ['3s', true, 'finished'],
  ['4s', false, 'held'],
  ['4s', true, 'held'],
])(
  'a sleep of 3s that has won a race, and is now %s behind an added step (crash: %s), leaves the run %s',
  async (duration, crashes, state) => {
    const world = await LedgerWorld.create();
    const code =
      (hasCheck: boolean): Code =>
      (orders) =>
        orders.flow('checkout', async (run) => {
          const pause = async (): Promise<void> => {
            if (hasCheck) await run.step('check', world.effect('checked'), { added: 'skip' });
            await run.sleep(hasCheck ? duration : '3s');
          };
          if (crashes) await run.step('load', () => null);
          await Promise.race([pause(), run.step('quote', () => world.delay(8000))]);
          await run.step('charge', world.effect('charged'));
          await run.sleep('1m', { name: 'packing' });
        });
    await world.up(code(false));
    await world.start();
    await world.cluster.advance('4s');
    if (crashes) {
      world.crash();
      await world.up(code(false));
    }
    await world.cluster.advance('35s');
    await world.down();
    await world.up(code(true));
    await world.cluster.advance('100s');
    expect([(await world.order()).state, world.effects]).toEqual([state, ['charged']]);
  },
);
