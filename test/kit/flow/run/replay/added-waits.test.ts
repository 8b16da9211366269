/** Tests replays that stand still because of a wait with `added`. */
import { afterEach, beforeEach, expect, test } from 'vitest';

import { repairRun } from '../../../../../src/kit/flow/repair/repair-calls.ts';
import { sendMessage } from '../../../../../src/kit/flow/requests/requests.ts';
import { ServiceKeys } from '../../../../../src/kit/keys.ts';
import { continueRun } from '../../../../../src/kit/flow/run/replay/decisions.ts';
import { simCluster } from '../../../../../src/testing/index.ts';
import type { SimCluster, SimProcess } from '../../../../../src/testing/index.ts';
import { kitEnvironment } from '../../../sim.ts';
import { Bank, openRuns, startOrders } from './flow-versions.ts';
import type { FlowCode, OrdersApp } from './flow-versions.ts';

const APPROVAL = ['wait/approval/1'];
const ORDER = { service: 'orders', flow: 'checkout', id: '1' };

let cluster: SimCluster;
let bank: Bank;
let app: SimProcess<OrdersApp> | null;

beforeEach(async () => {
  cluster = await simCluster({ seed: 1, nodes: 1 });
  bank = new Bank(cluster);
  app = null;
});

afterEach(() => {
  cluster.close();
});

/** The first deploy also starts the run. */
async function deploy(work: FlowCode['work'], removed?: string[]): Promise<void> {
  const isFirst = app === null;
  if (app?.state === 'running') await app.run(({ orders }) => orders.close());
  app = await cluster.startProcess((options) => startOrders(options, { checkout: { work, removed } }, isFirst));
  if (isFirst) await app.run(({ orders, flows }) => orders.startRun(flows['checkout']!, '1'));
  await cluster.advance('4s');
}

/** Sends a message, and lets a replay stand still. */
async function send(message: string): Promise<void> {
  await app!.run(({ orders, flows }) => orders.send(flows['checkout']!, '1', message));
  await cluster.advance('12s');
}

async function expectHold(reason: string): Promise<void> {
  expect(await openRuns(cluster)).toMatchObject([{ state: 'held', reason: expect.stringContaining(reason) }]);
}

async function decide(name: string, added: 'run' | 'skip'): Promise<void> {
  await cluster.run(continueRun(cluster.client(), ORDER, { steps: [{ name, added }] }));
  await cluster.advance('25s');
}

test('once a rollback declares an open added wait as removed, the added step behind it is executed', async () => {
  const work: FlowCode['work'] = async ({ run, step, isFirstVersion }) => {
    const pay = async (): Promise<void> => {
      await step('order');
      if (isFirstVersion) await run.waitFor('approval', { added: 'skip' });
      await step('check fraud', { added: 'skip' });
      await step('pay');
    };
    await Promise.all([pay(), run.waitFor('packed')]);
  };
  await deploy(work);
  await send('packed');
  await deploy(work);
  await send('wake');
  await expectHold('check fraud');
  await deploy(work, APPROVAL);
  expect(bank.bookingsOf('1')).toEqual(['order', 'check fraud', 'pay']);
});

test('code that leaves out an elapsed sleep before an added listener holds the run until the sleep is removed', async () => {
  const work: FlowCode['work'] = async ({ run, step, isFirstVersion }) => {
    const pack = step('pack', { ms: 900 }).then(() => run.waitFor('packed'));
    await step('notify');
    if (isFirstVersion) await run.sleep(200, { name: 'due' });
    await Promise.race([run.waitFor('veto', { added: 'run' }), pack]);
    await step('ship');
  };
  await deploy(work);
  await deploy(work);
  await send('packed');
  await expectHold('sleep/due');
  await deploy(work, ['sleep/due']);
  expect(bank.bookingsOf('1').toSorted()).toEqual(['notify', 'pack', 'ship']);
});

test('an added step gets its result while the result of an added wait is not due yet', async () => {
  const work: FlowCode['work'] = async ({ run, step, isFirstVersion }) => {
    const ship = async (): Promise<void> => {
      if (!isFirstVersion) await step('check stock', { added: 'run' });
      await run.waitFor('packed');
      await step('ship');
    };
    await Promise.all([run.waitFor('approval', { added: 'run' }), ship()]);
  };
  await deploy(work);
  await send('approval');
  await deploy(work);
  await send('packed');
  expect(bank.bookingsOf('1')).toEqual(['check stock', 'ship']);
});

test('a skip in one branch does not prove a skip in another branch', async () => {
  let release = 1;
  const work: FlowCode['work'] = async ({ run, step }) => {
    const pay = async (): Promise<void> => {
      await step('order', { added: 'skip', ms: release === 1 ? 20_000 : 2 });
      if (release > 1) await run.waitFor('approval', { added: 'skip' });
      await step('pay');
    };
    const pack = async (): Promise<void> => {
      if (release > 1) await run.sleep(100, { name: 'pause', added: 'run' });
      if (release > 1) await step('label', { added: 'skip' });
      await step('pack');
    };
    await Promise.all([pay(), pack()]);
  };
  await deploy(work);
  app!.crash();
  release++;
  await deploy(work);
  await cluster.advance('40s');
  expect(bank.bookingsOf('1')).toEqual(['order', 'pack']);
});

test('a late message for an added wait that has lost a race does not win its replay', async () => {
  const work: FlowCode['work'] = async ({ run, step, own }) => {
    const veto = own(300).then(() => step('veto'));
    const winner = await Promise.race([veto, run.waitFor('approval', { added: 'run' })]);
    await run.waitFor('packed');
    await step(winner === 'veto' ? 'refuse' : 'pay');
  };
  await deploy(work);
  await deploy(work);
  await send('approval');
  await send('packed');
  expect(bank.bookingsOf('1')).toEqual(['veto', 'refuse']);
});

test.each(['run', 'skip'] as const)(
  "an interrupted step with added: '%s' that has lost a race does not win its replay",
  async (added) => {
    const work: FlowCode['work'] = async ({ run, step, own, isFirstVersion }) => {
      const veto = own(300).then(() => step('veto'));
      const winner = await Promise.race([veto, step('quote', { added, ms: isFirstVersion ? 20_000 : 2 })]);
      await run.sleep('10s', { name: 'pause' });
      await step(winner === 'veto' ? 'refuse' : 'pay');
    };
    await deploy(work);
    app!.crash();
    await deploy(work);
    await cluster.advance('20s');
    expect(bank.bookingsOf('1')).toEqual(['quote', 'veto', 'refuse']);
  },
);

test('code that now awaits an open added wait before a finished step holds the run', async () => {
  const work: FlowCode['work'] = async ({ run, step, isFirstVersion }) => {
    const approval = run.waitFor('approval', { added: 'run' });
    if (!isFirstVersion) await approval;
    await Promise.all([approval, step('pack')]);
    await step('ship');
  };
  await deploy(work);
  await deploy(work);
  await send('approval');
  await expectHold('before it asks for pack');
  expect(bank.bookingsOf('1')).toEqual(['pack']);
});

test('a run is held if an added step behind a promise may or may not replace a removed step', async () => {
  const work: FlowCode['work'] = async ({ run, step, own, isFirstVersion }) => {
    const pay = async (): Promise<void> => {
      await own(isFirstVersion ? 60_000 : 10);
      await step('check fraud', { added: 'skip' });
      await step('pay');
    };
    const pack = async (): Promise<void> => {
      await (isFirstVersion ? step('label') : own(100));
      await step('pack');
      await run.waitFor('packed');
    };
    await Promise.all([pay(), pack()]);
  };
  await deploy(work);
  await deploy(work, ['label']);
  await send('packed');
  expect(bank.bookingsOf('1')).toEqual(['label', 'pack']);
  expect(await openRuns(cluster)).toMatchObject([
    { state: 'held', reason: expect.stringContaining('nothing shows that the run is past check fraud') },
  ]);
});

test.each(['run', 'skip'] as const)(
  "a loser with a promise and a step with added: '%s' does not pass the winner",
  async (added) => {
    const work: FlowCode['work'] = async ({ run, step, own, isFirstVersion }) => {
      const veto = async (): Promise<string> => {
        await step('veto');
        if (!isFirstVersion) await run.waitFor('review', { added: 'run' });
        if (!isFirstVersion) await step('audit', { added: 'skip' });
        return 'refuse';
      };
      const quote = own(isFirstVersion ? 60_000 : 10).then(() => step('quote', { added }));
      const next = await Promise.race([veto(), quote.then(() => 'pay')]);
      await run.waitFor('packed');
      await step(next);
    };
    await deploy(work);
    await deploy(work);
    await send('packed');
    await send('review');
    expect(bank.bookingsOf('1').toSorted()).toEqual(['quote', 'refuse', 'veto']);
  },
);

test('a replay executes added steps behind a promise if nothing else can continue it', async () => {
  const work: FlowCode['work'] = async ({ run, step, own, isFirstVersion }) => {
    await own(10);
    if (!isFirstVersion) await Promise.all(['check', 'audit'].map((name) => step(name, { added: 'run' })));
    await run.waitFor('packed');
    await step('ship');
  };
  await deploy(work);
  await deploy(work);
  await send('packed');
  await cluster.advance('12s');
  expect(bank.bookingsOf('1')).toEqual(['check', 'audit', 'ship']);
});

test('a cancel undoes the steps behind an open added wait', async () => {
  const work: FlowCode['work'] = async ({ run, step, isFirstVersion }) => {
    if (!isFirstVersion) await run.waitFor('approval', { added: 'run' });
    await step('charge', { undo: true });
    await run.waitFor('packed');
  };
  await deploy(work);
  await deploy(work);
  await send('wake');
  await app!.run(({ orders }) => orders.close());
  await cluster.run(
    repairRun(
      cluster.client(),
      ORDER,
      { action: 'cancel' },
      { author: 'test', environment: kitEnvironment(cluster), waitMs: 0 },
    ),
  );
  await deploy(work);
  await cluster.advance('25s');
  expect(bank.bookingsOf('1')).toEqual(['charge', 'undo charge']);
});

test.each([{}, { added: 'skip' }] as const)(
  'an open wait with the options %j shows that a race has ended',
  async (options) => {
    const work: FlowCode['work'] = async ({ run, step, own, isFirstVersion }) => {
      const veto = step('veto').then(() => own(300));
      const winner = await Promise.race([veto, step('quote', { ms: isFirstVersion ? 20_000 : 2 })]);
      await run.waitFor('packed', options);
      await step(winner === 'quote' ? 'pay' : 'refuse');
    };
    await deploy(work);
    app!.crash();
    await deploy(work);
    await send('packed');
    expect(bank.bookingsOf('1').toSorted()).toEqual(['quote', 'refuse', 'veto']);
  },
);

test('a run is held, until an operator decides, if a new listener keeps it from skipping a step', async () => {
  const work: FlowCode['work'] = async ({ run, step, isFirstVersion }) => {
    if (!isFirstVersion) void run.waitFor('stop', { added: 'run' });
    if (!isFirstVersion) await step('check', { added: 'skip' });
    await run.waitFor('packed');
    await step('ship');
  };
  await deploy(work);
  await deploy(work);
  await send('packed');
  expect(await openRuns(cluster)).toMatchObject([{ state: 'held', reason: expect.stringContaining('--skip check') }]);
  await cluster.run(continueRun(cluster.client(), ORDER, { steps: [{ name: 'check', added: 'skip' }] }));
  await cluster.advance('4s');
  expect(bank.bookingsOf('1')).toEqual(['ship']);
});

test('a rollback that passes an added wait just before a handoff does not hold the run afterwards', async () => {
  const state = { hasApproval: true, isPast: false };
  const work: FlowCode['work'] = async ({ run, step }) => {
    if (state.hasApproval) await run.waitFor('approval', { added: 'skip' });
    state.isPast = true;
    await run.waitFor('packed');
    await step('ship');
  };
  await deploy(work);
  state.hasApproval = false;
  await deploy(work, APPROVAL);
  await app!.run(({ orders, flows }) => orders.send(flows['checkout']!, '1', 'wake'));
  await cluster.until(() => state.isPast, 'the run is past the approval');
  state.hasApproval = true;
  await deploy(work);
  await send('packed');
  expect(bank.bookingsOf('1')).toEqual(['ship']);
});

test.each([{}, { added: 'run' }] as const)(
  'after a rollback that removes an open added wait, a deadline still beats a slower step with %j',
  async (options) => {
    const work: FlowCode['work'] = async ({ run, step, isFirstVersion }) => {
      if (isFirstVersion) await run.waitFor('approval', { added: 'skip' });
      const winner = await Promise.race([step('quote', { ms: 800, ...options }), run.sleep(500, { name: 'deadline' })]);
      await step(winner === 'quote' ? 'pay' : 'expire');
    };
    await deploy(work);
    await deploy(work, APPROVAL);
    await send('wake');
    expect(bank.bookingsOf('1')).toEqual(['quote', 'expire']);
  },
);

test('a cancel lets no open wait win a race that it has lost', async () => {
  const work: FlowCode['work'] = async ({ run, step, isFirstVersion }) => {
    const quote = step('quote').then(() => (isFirstVersion ? null : step('audit', { added: 'skip' })));
    const winner = await Promise.race([run.waitFor('approval', { added: 'skip' }), quote.then(() => 'quote')]);
    await step(winner === 'quote' ? 'charge' : 'give', { undo: true });
    await run.waitFor('packed');
  };
  await deploy(work);
  await deploy(work);
  await app!.run(({ orders, flows }) => orders.cancel(flows['checkout']!, '1'));
  await cluster.advance('25s');
  expect(bank.bookingsOf('1')).toEqual(['quote', 'charge', 'undo charge']);
});

test('a cancel of a run passes an added wait that has moved before a finished step', async () => {
  const work: FlowCode['work'] = async ({ run, step, isFirstVersion }) => {
    const approval = run.waitFor('approval', { added: 'run' });
    if (!isFirstVersion) await approval;
    await Promise.all([approval, step('charge', { undo: true })]);
  };
  await deploy(work);
  await deploy(work);
  await app!.run(({ orders, flows }) => orders.cancel(flows['checkout']!, '1'));
  await cluster.advance('25s');
  expect(bank.bookingsOf('1')).toEqual(['charge', 'undo charge']);
});

test('a timely approval beats its deadline, although its added wait follows a promise', async () => {
  const work: FlowCode['work'] = async ({ run, step, own }) => {
    const approval = own(50).then(() => run.waitFor('approval', { added: 'skip' }));
    await step((await Promise.race([approval, run.sleep('10s', { name: 'deadline' })])) ? 'ship' : 'expire');
  };
  await deploy(work);
  await app!.run(({ orders }) => orders.close());
  const context = {
    client: cluster.client(),
    keys: new ServiceKeys('orders'),
    environment: kitEnvironment(cluster),
    instance: null,
  };
  await cluster.run(sendMessage(context, { ...ORDER, message: 'approval', data: null }));
  await cluster.advance('10s');
  await deploy(work);
  await cluster.advance('12s');
  expect(bank.bookingsOf('1')).toEqual(['ship']);
});

test('after a rollback that removes an open added wait, a veto arrives during a promise', async () => {
  const work: FlowCode['work'] = async ({ run, step, own, isFirstVersion }) => {
    const order = { isVetoed: false };
    void run.waitFor('veto').then(() => (order.isVetoed = true));
    if (isFirstVersion) await run.waitFor('approval', { added: 'skip' });
    await own(300);
    await step(order.isVetoed ? 'refuse' : 'pay');
  };
  await deploy(work);
  await deploy(work, APPROVAL);
  await send('veto');
  expect(bank.bookingsOf('1')).toEqual(['refuse']);
});

test('a message for an added listener does not stall an added step that sleeps', async () => {
  const work: FlowCode['work'] = async ({ run, step, isFirstVersion }) => {
    const pause = isFirstVersion ? null : run.step('pause', () => run.sleep('1s'), { added: 'run' });
    void run.waitFor('note', { added: 'run' });
    if (!isFirstVersion) await step('audit', { added: 'run' });
    await Promise.all([pause, run.waitFor('packed')]);
    await step('ship');
  };
  await deploy(work);
  await deploy(work);
  await send('note');
  await send('packed');
  expect(bank.bookingsOf('1')).toEqual(['audit', 'ship']);
});

test('a stored veto still counts after a deploy has removed an open added wait before it', async () => {
  const work: FlowCode['work'] = async ({ run, step, own, isFirstVersion }) => {
    const order = { isVetoed: false };
    void run.waitFor('veto', { added: 'run' }).then(() => (order.isVetoed = true));
    await step('order');
    if (isFirstVersion) await run.waitFor('approval', { added: 'skip' });
    await own(20);
    await step(order.isVetoed ? 'refuse' : 'pay');
  };
  await deploy(work);
  await send('veto');
  await deploy(work, APPROVAL);
  await send('wake');
  expect(bank.bookingsOf('1')).toEqual(['order', 'refuse']);
});

test('an added step before a promise keeps the winner in later replays', async () => {
  const work: FlowCode['work'] = async ({ run, step, own, isFirstVersion }) => {
    const screen = async (): Promise<boolean> => {
      if (!isFirstVersion) await run.step('audit', () => own(50), { added: 'run' });
      await own(20);
      return await run.step('screen', () => false);
    };
    const isApproved = await Promise.race([screen(), run.step('reserve', () => own(500).then(() => true))]);
    await run.waitFor('go');
    await step(isApproved ? 'pay' : 'refuse');
  };
  await deploy(work);
  for (const message of ['wake', 'go']) {
    await deploy(work);
    await send(message);
  }
  expect(bank.bookingsOf('1')).toEqual(['refuse']);
});

test.each([{}, { added: 'run' }] as const)('after an outage, the earlier of two sleeps wins (%o)', async (options) => {
  const work: FlowCode['work'] = async ({ run, step }) => {
    const deadline = run.sleep('8s', { name: 'deadline', ...options }).then(() => 'expire');
    await step('order');
    await step(await Promise.race([deadline, run.sleep('12s', { name: 'cooling-off' }).then(() => 'pay')]));
  };
  await deploy(work);
  await app!.run(({ orders }) => orders.close());
  await cluster.advance('14s');
  await deploy(work);
  expect(bank.bookingsOf('1')).toEqual(['order', 'expire']);
});

test('two parallel added steps keep their place before a later promise', async () => {
  const work: FlowCode['work'] = async ({ run, step, own, isFirstVersion }) => {
    const added = (name: string, ms: number): Promise<unknown> => run.step(name, () => own(ms), { added: 'run' });
    if (!isFirstVersion) await Promise.all([added('audit', 5), added('notify', 50)]);
    await step('reserve');
    await own(20);
    await step('charge');
    await run.waitFor('go');
    await step('ship');
  };
  await deploy(work);
  for (const message of ['wake', 'go']) {
    await deploy(work);
    await send(message);
  }
  expect(bank.bookingsOf('1')).toEqual(['reserve', 'charge', 'ship']);
});

test('a cancel waits for an added step behind a promise to declare its undo', async () => {
  const work: FlowCode['work'] = async ({ run, step, own, isFirstVersion }) => {
    const insure = async (): Promise<void> => {
      await run.step('quote', () => own(500));
      await own(300);
      if (!isFirstVersion) await step('insure', { added: 'run', undo: true });
    };
    await Promise.race([run.step('screen', () => null), insure()]);
    await step('charge', { undo: true });
    await run.waitFor('go');
  };
  await deploy(work);
  await deploy(work);
  await send('wake');
  await deploy(work);
  await app!.run(({ orders, flows }) => orders.cancel(flows['checkout']!, '1'));
  await cluster.advance('25s');
  expect(bank.bookingsOf('1')).toEqual(['charge', 'insure', 'undo insure', 'undo charge']);
});

test('of two branches that stand at an added step, the one that is not past it holds the run', async () => {
  const work: FlowCode['work'] = async ({ run, step, own, isFirstVersion }) => {
    const pay = async (): Promise<void> => {
      if (isFirstVersion) await own(60_000);
      else await step('check fraud', { added: 'skip' });
      await step('pay');
    };
    const ship = async (): Promise<void> => {
      if (!isFirstVersion) await step('weigh', { added: 'skip' });
      await step('pack');
      await run.waitFor('packed');
    };
    await Promise.all([pay(), ship()]);
  };
  await deploy(work);
  await deploy(work);
  await send('packed');
  await expectHold('--run check fraud');
  await decide('check fraud', 'run');
  expect(bank.bookingsOf('1')).toEqual(['pack', 'check fraud', 'pay']);
});

test('an operator skips an added step before a promise, and the loser of a race stays the loser', async () => {
  const work: FlowCode['work'] = async ({ run, step, own, isFirstVersion }) => {
    const veto = async (): Promise<string> => {
      if (!isFirstVersion) await step('audit', { added: 'skip' });
      await own(200);
      return await run.step('screen', () => 'refuse');
    };
    const approve = async (): Promise<string> => {
      await run.step('load', () => own(50));
      return await run.step('approve', () => own(500).then(() => 'pay'));
    };
    const winner = await Promise.race([veto(), approve()]);
    await run.waitFor('go');
    await step(winner);
  };
  await deploy(work);
  await deploy(work);
  await send('go');
  await expectHold('--skip audit');
  await decide('audit', 'skip');
  expect(bank.bookingsOf('1')).toEqual(['refuse']);
});

test.each([
  ['wait', 'continues', 'held'],
  ['wait', 'is cancelled', 'stuck'],
  ['step', 'continues', 'held'],
  ['step', 'is cancelled', 'stuck'],
])('an added %s does not win a race whose steps are swapped, if the run %s', async (kind, end, state) => {
  const work: FlowCode['work'] = async ({ run, step, own, isFirstVersion }) => {
    const main = async (): Promise<string> => {
      for (const name of isFirstVersion ? ['a', 'b'] : ['b', 'a']) await step(name);
      return 'ship';
    };
    const watch = (): Promise<unknown> =>
      kind === 'wait' ? run.waitFor('veto', { added: 'skip' }) : run.step('watch', () => own(8000), { added: 'skip' });
    const winner = await Promise.race([main(), ...(isFirstVersion ? [] : [watch().then(() => 'refund')])]);
    if (winner === 'refund') await step('refund at once', { added: 'run' });
    await step('charge', winner === 'ship' ? { undo: true } : {});
    await run.waitFor('go');
    await step(winner);
  };
  await deploy(work);
  await deploy(work);
  if (end === 'continues') await send('go');
  else await app!.run(({ orders, flows }) => orders.cancel(flows['checkout']!, '1'));
  await cluster.advance('35s');
  expect([bank.bookingsOf('1'), await openRuns(cluster)]).toMatchObject([['a', 'b', 'charge'], [{ state }]]);
});

test('a payment keeps its race against an elapsed deadline, once an operator confirms the skip before a new step', async () => {
  const work: FlowCode['work'] = async ({ run, step, isFirstVersion }) => {
    const pay = async (): Promise<string> => {
      if (!isFirstVersion) await step('check', { added: 'skip' }).then(() => step('audit', { added: 'run' }));
      await step('pay');
      return 'ship';
    };
    const expire = async (): Promise<string> => {
      await run.sleep('1s', { name: 'deadline' });
      if (!isFirstVersion) await step('notify', { added: 'skip' });
      return 'expire';
    };
    const winner = await Promise.race([pay(), expire()]);
    await run.waitFor('go');
    await step(winner);
  };
  await deploy(work);
  await deploy(work);
  await send('go');
  await cluster.advance('45s');
  await expectHold('--skip check');
  await decide('check', 'skip');
  await cluster.advance('20s');
  expect(bank.bookingsOf('1').filter((name) => name === 'ship' || name === 'expire')).toEqual(['ship']);
});
