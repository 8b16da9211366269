/** A replay repeats the order of calls and results. If it cannot, the run is held. */
import { describe, expect, test } from 'vitest';

import { continueRun } from '../../../../../src/kit/flow/run/replay/decisions.ts';
import type { FlowOptions, Run } from '../../../../../src/kit/index.ts';
import { ID, LedgerWorld } from '../../ledger-world.ts';

type Code = (world: LedgerWorld, run: Run<number>, release: number) => Promise<unknown>;

/** No flow reads the message with which `deploy` causes the replay. */
const UNREAD = 'KvorumError: the run has ended without reading its message wake';

/** Begins a run with release 1, and lets release 2 replay it after a minute. */
async function deploy(code: Code, options: FlowOptions = {}): Promise<LedgerWorld> {
  const world = await LedgerWorld.create();
  const up = (release: number): Promise<void> =>
    world.up((orders) => orders.flow('checkout', (run) => code(world, run, release), release > 1 ? options : {}));
  await up(1);
  await world.start();
  await world.cluster.jumpClocks('1m');
  await world.down();
  await up(2);
  await world.wake();
  await world.cluster.advance('40s');
  return world;
}

/** Ends the last wait of the run, and returns its state and effects. */
async function finish(world: LedgerWorld): Promise<unknown[]> {
  await world.call(({ orders, flow }) => orders.send(flow, ID, 'packed'));
  await world.cluster.advance('25s');
  return [(await world.order()).state, ...world.effects];
}

/** The veto wins against a quote of 500 ms. */
function race(veto: Code): Code {
  return async (world, run, release) => {
    const quote = (): Promise<boolean> => run.step('quote', () => world.delay(500).then(() => true));
    const isApproved = await Promise.race([veto(world, run, release).then(() => false), quote()]);
    await run.waitFor('packed');
    await run.step('decide', world.effect(isApproved ? 'paid' : 'refused'));
  };
}

const SLOW_VETO = race(async (world, run, release) => {
  await world.delay(release === 1 ? 1 : 25_000);
  await run.step('veto', () => null);
});

describe('code that repeats the order', () => {
  test.each<[string, Code]>([
    ['a promise of 20 ms follows it', (world, run) => run.step('veto', () => null).then(() => world.delay(20))],
    [
      'a deploy adds a step after it',
      async (world, run, release) => {
        await run.step('veto', () => null);
        if (release > 1) await run.step('audit', () => world.delay(20), { added: 'run' });
      },
    ],
    [
      'a deploy adds a skipped step before it',
      async (_, run, release) => {
        if (release > 1) await run.step('audit', () => null, { added: 'skip' });
        await run.step('veto', () => null);
      },
    ],
  ])('a veto wins again if %s', async (_, veto) => {
    const world = await deploy(race(veto));
    expect([await finish(world), world.reports, [...world.doubts]]).toEqual([['finished', 'refused'], [UNREAD], []]);
  });

  test('a step that is added to work which has met its deadline holds no run', async () => {
    const world = await deploy(async ({ effect }, run, release) => {
      const prepare = async (): Promise<boolean> => {
        await run.step('reserve', effect('reserved'));
        if (release > 1) await run.step('audit', effect('audited'), { added: 'skip' });
        return true;
      };
      const isInTime = await Promise.race([prepare(), run.sleep('30s', { name: 'deadline' })]);
      await run.step('decide', effect(isInTime === true ? 'charged' : 'released'));
      await run.waitFor('packed');
    });
    expect(await finish(world)).toEqual(['finished', 'reserved', 'charged']);
  });

  test('an open approval stays open while a promise of another branch takes 25 s', async () => {
    const world = await deploy(async ({ delay, effect }, run, release) => {
      const reserve = delay(release === 1 ? 1 : 25_000).then(() => run.step('reserve', effect('reserved')));
      await Promise.all([run.waitFor('packed', { added: 'skip' }), reserve]);
      await run.step('pay', effect('paid'));
    });
    expect([(await world.order()).state, world.effects]).toEqual(['waiting', ['reserved']]);
    expect(await finish(world)).toEqual(['finished', 'reserved', 'paid']);
  });

  test('a winner that a step has stored survives a deploy that shortens the loser', async () => {
    const code: Code = async ({ delay, effect }, run, release) => {
      const approve = async (): Promise<boolean> => {
        await run.step('quote', () => null);
        if (release === 1) await run.step('confirm', () => delay(2000));
        return true;
      };
      const winner = await Promise.race([run.step('veto', () => delay(500).then(() => false)), approve()]);
      const isApproved = await run.step('winner', () => winner);
      await run.waitFor('packed');
      await run.step('decide', effect(isApproved ? 'paid' : 'refused'));
    };
    expect(await finish(await deploy(code, { removed: ['confirm'] }))).toEqual(['finished', 'refused']);
  });
});

test('a promise of 25 s before the winner holds a run only until it ends', async () => {
  const world = await deploy(SLOW_VETO);
  expect(await finish(world)).toEqual(['finished', 'refused']);
  expect(world.reports).toEqual([expect.stringContaining('the code waits for quote before it asks for veto'), UNREAD]);
});

describe('code that does not repeat the order', () => {
  const swapped: Code = async ({ effect }, run, release) => {
    for (const name of release === 1 ? ['a', 'b'] : ['b', 'a']) await run.step(name, effect(name));
    await run.waitFor('packed');
  };
  const promiseAfterAddedStep: Code = async ({ delay, effect }, run, release) => {
    if (release > 1) await run.step('audit', effect('audited'), { added: 'skip' });
    await delay(20);
    await run.step('a', effect('a'));
    await run.waitFor('packed');
  };

  test.each<[string, Code, string]>([
    ['swaps two steps', swapped, 'waits for b before it asks for a'],
    [
      'swaps two steps beside an added wait',
      (world, run, release) => {
        if (release > 1) void run.waitFor('cancel', { added: 'run' });
        return swapped(world, run, release);
      },
      'waits for b before it asks for a',
    ],
    [
      'puts parallel steps in a row',
      async ({ delay }, run, release) => {
        const [a, b] = [() => run.step('a', () => delay(500)), () => run.step('b', () => null)];
        await (release === 1 ? Promise.all([a(), b()]) : a().then(b));
        await run.waitFor('packed');
      },
      'waits for a before it asks for b',
    ],
    [
      'leaves out an elapsed sleep',
      async (_, run, release) => {
        if (release === 1) await run.sleep(3000, { name: 'due' });
        await run.step('a', () => null);
        await run.waitFor('packed');
      },
      'before it asks for sleep/due',
    ],
    ['awaits a promise after an added step', promiseAfterAddedStep, 'nothing shows that the run is past audit'],
  ])('holds the run if it %s', async (_, code, reason) => {
    const world = await deploy(code);
    await world.cluster.jumpClocks('11m');
    expect([(await finish(world))[0], world.reports]).toEqual(['held', [expect.stringContaining(reason)]]);
  });

  test('an operator can confirm a skip that a replay cannot prove', async () => {
    const world = await deploy(promiseAfterAddedStep);
    const run = { service: 'orders', flow: 'checkout', id: ID };
    await world.cluster.run(continueRun(world.cluster.client(), run, { steps: [{ name: 'audit', added: 'skip' }] }));
    expect(await finish(world)).toEqual(['finished', 'a']);
  });
});

test('an approval that began alongside a step stays open after a crash during that step', async () => {
  const world = await LedgerWorld.create();
  const { delay, effect } = world;
  const up = (promiseMs: number): Promise<void> =>
    world.up((orders) =>
      orders.flow('checkout', async (run) => {
        const approve = run.waitFor('approval', { added: 'skip' }).then(() => run.step('pay', effect('paid')));
        await Promise.all([approve, delay(promiseMs).then(() => run.step('quote', () => delay(8000)))]);
      }),
    );
  await up(1);
  await world.start();
  world.crash();
  await up(15_000);
  await world.cluster.advance('40s');
  expect([(await world.order()).state, world.effects]).toEqual(['waiting', []]);
});

describe('code that leaves out an elapsed sleep', () => {
  const ship: Code = async ({ delay, effect }, run, release) => {
    await run.step('reserve', () => delay(200));
    if (release === 1) await run.sleep(300, { name: 'due' });
    await run.step('ship', effect('shipped'));
    await run.waitFor('packed');
  };

  test.each<[string, Code]>([
    [
      'an added listener',
      (world, run, release) => {
        const listen = async (): Promise<unknown> => await run.waitFor('veto', { added: 'run' });
        return Promise.race([ship(world, run, release), listen()]);
      },
    ],
    [
      'an added step that waits for the run',
      (world, run, release) => {
        const shipping = ship(world, run, release);
        return run.step('track', () => shipping, { added: 'run' });
      },
    ],
    [
      'a branch that ends with a new step',
      async (world, run, release) => {
        const check = async (): Promise<void> => {
          await run.step('quote', () => null);
          if (release > 1) await run.step('check', world.effect('checked'), { added: 'skip' });
        };
        await Promise.all([ship(world, run, release), check()]);
      },
    ],
  ])('holds the run alongside %s', async (_, code) => {
    const world = await deploy(code);
    await world.cluster.advance('15s');
    expect(await finish(world)).toEqual(['held', 'shipped']);
  });
});

test('a run is held if a later sleep could take the place of a removed sleep', async () => {
  const world = await deploy(async ({ delay, effect }, run, release) => {
    if (release === 1) await run.sleep('500ms');
    await run.step('charge', effect('charged'));
    if (release === 1) await delay(3_600_000);
    await run.sleep('500ms');
    await run.step('pay', effect('paid'));
  });
  expect([(await world.order()).state, world.effects]).toEqual(['held', ['charged']]);
});

test.each<[string, boolean, string]>([
  ['alone is waiting', false, 'waiting'],
  ['beside a stored result is held', true, 'held'],
])('a run that awaits an added approval %s, and continues after it', async (_, hasBranch, state) => {
  const world = await deploy(async ({ delay, effect }, run, release) => {
    const reserve = async (): Promise<void> => {
      if (release > 1) await run.waitFor('approval', { added: 'run' });
      await run.step('reserve', effect('reserved'));
    };
    await Promise.all([reserve(), hasBranch && run.step('quote', () => delay(500))]);
    await run.waitFor('packed');
  });
  expect((await world.order()).state).toBe(state);
  await world.call(({ orders, flow }) => orders.send(flow, ID, 'approval'));
  expect(await finish(world)).toEqual(['finished', 'reserved']);
});
