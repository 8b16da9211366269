/** With the copies of its journals, a service takes a restore for a crash. */
import { expect, test } from 'vitest';

import { ID, LedgerWorld } from './ledger-world.ts';
import type { Code } from './ledger-world.ts';

/** Each round takes a message, and pays at a bank that differs each time it is chosen. */
function subscription(world: LedgerWorld): Code {
  let banks = 0;
  return (orders) =>
    orders.flow('checkout', async (run, month: number) => {
      if ((await run.waitFor('bill'))?.data === 'end') return;
      await run.step(`pay at ${await run.step('choose', () => ++banks)}`, world.effect(`month ${month}`));
      run.continueAsNew(month + 1);
    });
}

async function bill(world: LedgerWorld, data = ''): Promise<void> {
  await world.call(({ orders }) => orders.tx((tx) => tx.send({ name: 'checkout' }, ID, 'bill', data)));
  await world.cluster.advance('500ms');
}

function sql(world: LedgerWorld, text: string): Promise<readonly unknown[]> {
  return world.call(({ orders }) => orders.tx(async (tx) => (await tx.query(text)).rows));
}

test('a restored run keeps its decisions, takes no message again, and deletes its copy', async () => {
  const world = await LedgerWorld.create();
  const code = subscription(world);
  await world.up(code);
  await world.start();
  const snapshot = await world.snapshot();
  await bill(world);
  await bill(world);
  await world.restore(snapshot);
  await world.up(code);
  await bill(world);
  await bill(world, 'end');
  expect([world.effects, world.reports]).toEqual([['month 1', 'month 2', 'month 3'], []]);
  expect(await sql(world, 'select * from kit_journals')).toEqual([]);
});

test('runs go on without the database, and their copies catch up', async () => {
  const world = await LedgerWorld.create();
  const code = subscription(world);
  await world.up(code);
  await world.start();
  const snapshot = await world.snapshot();
  const gap = async (): Promise<string | undefined> =>
    /^kvorum_kit_uncopied_runs\S* (\d+)/mu.exec(await world.call(({ orders }) => orders.registry.metrics()))?.[1];
  world.intercept = () => Promise.reject(world.outage);
  await world.call(({ orders }) => orders.send({ name: 'checkout' }, ID, 'bill', ''));
  await world.cluster.advance('500ms');
  expect([world.effects, await gap()]).toEqual([['month 1'], '1']);
  world.intercept = () => null;
  await world.cluster.advance('2s');
  expect(await gap()).toBe('0');
  await world.restore(snapshot);
  await world.up(code);
  await bill(world);
  expect(world.effects).toEqual(['month 1', 'month 2']);
});

test('the stale copy of an ended run stays out, and a later run of its id comes back', async () => {
  const world = await LedgerWorld.create();
  const code = subscription(world);
  await world.up(code);
  const snapshot = await world.snapshot();
  await world.call(({ orders, flow }) => orders.startRun(flow, ID, 1));
  await world.cluster.advance('500ms');
  await sql(world, 'create table stale as select * from kit_journals');
  await bill(world, 'end');
  // An older version deletes no copy.
  await sql(world, 'insert into kit_journals select * from stale');
  await world.restore(snapshot);
  await world.up(code);
  expect([(await world.order()).state, await sql(world, 'select * from kit_journals')]).toEqual(['finished', []]);
  await world.call(({ orders, flow }) => orders.startRun(flow, ID, 7));
  await bill(world);
  await sql(world, 'insert into kit_journals select * from stale');
  await world.restore(snapshot);
  await world.up(code);
  await bill(world);
  expect(world.effects).toEqual(['month 7', 'month 8']);
});

test('a missing table is reported once, and stops no run', async () => {
  const world = await LedgerWorld.create();
  await world.up(subscription(world));
  await sql(world, 'drop table kit_journals');
  await world.start();
  await bill(world);
  expect(world.effects).toEqual(['month 1']);
  expect(world.reports).toEqual([expect.stringContaining('cannot use the table kit_journals')]);
});
