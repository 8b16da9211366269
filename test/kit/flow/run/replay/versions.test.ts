/** Versions of a flow, bugs in its code, and names of waits and sleeps. */
import { expect, onTestFinished, test } from 'vitest';

import { countVersions } from '../../../../../src/kit/flow/record/inspection.ts';
import { service } from '../../../../../src/kit/index.ts';
import type { FlowOptions, Run, Service } from '../../../../../src/kit/index.ts';
import { simCluster } from '../../../../../src/testing/index.ts';
import type { SimProcess } from '../../../../../src/testing/index.ts';
import { openRuns } from './flow-versions.ts';

type Work = (run: Run) => Promise<unknown>;

const FLOW = { name: 'checkout' };

/** A service whose code each `deploy` replaces. */
async function createShop() {
  const cluster = await simCluster({ seed: 1, nodes: 1 });
  onTestFinished(() => cluster.close());
  const booked: string[] = [];
  let app: SimProcess<Service> | undefined;
  const call = async <T>(work: (orders: Service) => Promise<T>): Promise<T> => {
    const result = await app!.run(work);
    await cluster.advance('12s');
    return result;
  };
  return {
    cluster,
    booked,
    call,
    book: (run: Run, name: string) =>
      run.step(name, () => booked.push(`${name} ${run.id}`), { undo: () => booked.push(`undo ${name} ${run.id}`) }),
    deploy: async (work: Work, options: FlowOptions = {}) => {
      await app?.run((orders) => orders.close());
      app = await cluster.startProcess(async (given) => {
        const orders = service('orders', given);
        orders.flow(FLOW.name, work, options);
        await orders.start();
        return orders;
      });
      await cluster.advance('15s');
    },
    start: (id: string) => call((orders) => orders.startRun(FLOW, id, null)),
    pack: (id: string) => call((orders) => orders.send(FLOW, id, 'packed')),
    reasons: async () => (await openRuns(cluster)).map(({ state, reason }) => `${state}: ${reason}`),
  };
}

test('a run stays with its version, and is held while the code lacks it', async () => {
  const { cluster, booked, book, deploy, start, pack, reasons } = await createShop();
  const chargeAt = (bank: string) => async (run: Run) => {
    await run.waitFor('packed');
    await book(run, bank);
  };
  await deploy(chargeAt('A'));
  await start('old');
  await deploy(chargeAt('B'), { version: 2, earlier: { 1: chargeAt('A') } });
  await start('new');
  expect(await cluster.run(countVersions([cluster.client()], 'orders'))).toEqual([
    { flow: 'checkout', version: 1, runs: 1 },
    { flow: 'checkout', version: 2, runs: 1 },
  ]);
  await pack('old');
  await deploy(chargeAt('A'));
  await pack('new');
  expect([booked, await reasons()]).toEqual([['A old'], [expect.stringMatching(/^held: .*version 2/u)]]);
  await deploy(chargeAt('A'), { version: 1, earlier: { 2: chargeAt('B') } });
  expect([booked, await reasons()]).toEqual([['A old', 'B new'], []]);
});

test.each([
  [new TypeError('no country'), ['charge 1', 'ship 1']],
  [new Error('sold out'), ['charge 1', 'undo charge 1']],
] as const)('a correction continues a run only after a bug, if the function throws %s', async (error, expected) => {
  const { booked, book, deploy, start, reasons } = await createShop();
  await deploy((run) => book(run, 'charge').then(() => Promise.reject(error)));
  await start('1');
  await deploy((run) => book(run, 'charge').then(() => book(run, 'ship')));
  expect([booked, await reasons()]).toEqual([expected, []]);
});

test('the TypeError of a step is no bug of the function', async () => {
  const { booked, book, deploy, start } = await createShop();
  const fetchFails = (): Promise<never> => Promise.reject(new TypeError('fetch failed'));
  await deploy((run) => book(run, 'charge').then(() => run.step('ship', fetchFails, { attempts: 1 })));
  await start('1');
  expect(booked).toEqual(['charge 1', 'undo charge 1']);
});

test('a sleep with a name keeps its deadline behind an added sleep, and when it is renamed', async () => {
  const { cluster, booked, book, deploy, start, reasons } = await createShop();
  await deploy((run) => run.sleep('3h', { name: 'trial' }).then(() => book(run, 'charge')));
  await start('1');
  await deploy(async (run) => {
    await run.sleep('3h', { name: 'welcome', added: 'skip' });
    await run.sleep('1m', { name: 'free period', was: 'sleep/trial' });
    await book(run, 'charge');
  });
  await cluster.jumpClocks('2h');
  await cluster.advance('30s');
  expect(booked).toEqual([]);
  await cluster.jumpClocks('1h');
  await cluster.advance('30s');
  expect([booked, await reasons()]).toEqual([['charge 1'], []]);
});

test.each([
  { version: 0 },
  { version: 1.5 },
  { version: 2, earlier: { 2: () => null } },
  { version: 2, earlier: { 1: 'checkout' } },
  { onBug: 'ignore' },
  { onBug: 'fail' },
  { strict: false },
])('the options %j are refused', async (options) => {
  const { cluster } = await createShop();
  const orders = service('orders', { cluster: cluster.client() });
  expect(() => orders.flow('checkout', () => Promise.resolve(), options as FlowOptions)).toThrow(
    expect.objectContaining({ code: 'ERR_INVALID_ARGUMENT' }),
  );
});

test.each([false, 'false', 'Exact'])('a service refuses strict: %j', async (strict) => {
  const { cluster } = await createShop();
  expect(() => service('orders', { cluster: cluster.client(), strict: strict as never })).toThrow(/strict/u);
});

test.each([{ name: '1' }, { name: 'a/b' }, { name: '' }, { added: 'skip' }] as const)(
  'a sleep with %j holds its run',
  async (options) => {
    const { deploy, start, reasons } = await createShop();
    await deploy(async (run) => await run.sleep('1s', options));
    await start('1');
    expect(await reasons()).toEqual([expect.stringMatching(/^held: the code has a bug: .*name/u)]);
  },
);

test('a cancel passes an added step, and calls the undo that the step behind it has gained', async () => {
  const { booked, book, call, cluster, deploy, start, reasons } = await createShop();
  await deploy((run) => run.step('charge', () => 1).then(() => run.waitFor('packed')));
  await start('1');
  // Until its guard has expired, the next owner would replay a waiting run by itself.
  await cluster.advance('20s');
  await deploy(async (run) => {
    await run.step('check', () => booked.push('check'), { added: 'run' });
    await book(run, 'charge');
    await run.waitFor('packed');
  });
  await call((orders) => orders.cancel(FLOW, '1'));
  expect([booked, await reasons()]).toEqual([['undo charge 1'], []]);
});
