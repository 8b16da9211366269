/** Tests replays that stand still because of a wait with `added`. */
import { afterEach, beforeEach, expect, test } from 'vitest';

import { simCluster } from '../../../../src/testing/index.ts';
import type { SimCluster, SimProcess } from '../../../../src/testing/index.ts';
import { Bank, startOrders } from './flow-versions.ts';
import type { FlowCode, OrdersApp } from './flow-versions.ts';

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
async function deploy(work: FlowCode['work']): Promise<void> {
  const isFirst = app === null;
  await app?.run(({ orders }) => orders.close());
  app = await cluster.startProcess((options) => startOrders(options, { checkout: { work } }, isFirst));
  if (isFirst) await app.run(({ orders, flows }) => orders.startRun(flows['checkout']!, '1'));
  await cluster.advance('4s');
}

/** Sends a message, and lets a replay stand still. */
async function send(message: string): Promise<void> {
  await app!.run(({ orders, flows }) => orders.send(flows['checkout']!, '1', message));
  await cluster.advance('12s');
}

test('after a rollback that removes an open added wait, the added step behind it is executed', async () => {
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
  await cluster.advance('12s');
  expect(bank.bookingsOf('1')).toEqual(['order', 'check fraud', 'pay']);
});

test("a branch stays the winner of a race while it awaits a wait with added: 'run'", async () => {
  const work: FlowCode['work'] = async ({ run, step, isFirstVersion }) => {
    const veto = async (): Promise<string> => {
      await run.waitFor('veto');
      if (!isFirstVersion) await run.waitFor('approval', { added: 'run' });
      return 'refund';
    };
    const winner = await Promise.race([veto(), run.sleep('10s').then(() => 'pay')]);
    await run.waitFor('packed');
    await step(winner);
  };
  await deploy(work);
  await send('veto');
  await deploy(work);
  await send('packed');
  await send('approval');
  expect(bank.bookingsOf('1')).toEqual(['refund']);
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
