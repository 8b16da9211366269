/** A run is decided once, whatever happens to its cluster and its database. */
import { expect, test } from 'vitest';
import { z } from 'zod';

import { service, topic } from '../../../src/kit/index.ts';
import type { Flow, Run } from '../../../src/kit/index.ts';
import { shardOf } from '../../../src/kit/keys.ts';
import { LedgerWorld } from './ledger-world.ts';
import type { Code } from './ledger-world.ts';

async function shipIfPacked(world: LedgerWorld, run: Run<number>): Promise<void> {
  await run.step('charge', () => null, { undo: world.effect('refunded') });
  if ((await run.waitFor('packed', { timeout: '20s' })) === null) throw new Error('too late');
  await run.step('ship', world.effect('shipped'));
}

function idsOfOneShard(count: number): string[] {
  const ids: string[] = [];
  for (let i = 0; ids.length < count; i++) if (shardOf(`order ${i}`) === 5) ids.push(`order ${i}`);
  return ids;
}

test('a second start that has found the result does nothing after a restore either', async () => {
  const world = await LedgerWorld.create();
  const code: Code = (orders) => orders.flow('checkout', (run) => run.step('charge', world.effect('charged')));
  await world.up(code);
  await world.start();
  const snapshot = await world.snapshot();
  await world.start();
  await world.restore(snapshot);
  await world.up(code);
  expect([(await world.order()).state, world.effects]).toEqual(['finished', ['charged']]);
});

test('a start that a restore repeats keeps its version of the flow', async () => {
  const world = await LedgerWorld.create();
  const at = (bank: string) => (run: Run<number>) =>
    run.step(`charge at ${bank}`, world.effect(bank)).then(() => run.waitFor('packed'));
  const next: Code = (orders) => orders.flow('checkout', at('B'), { version: 2, earlier: { 1: at('A') } });
  await world.up((orders) => orders.flow('checkout', at('A')));
  const snapshot = await world.snapshot();
  await world.start(['1']);
  await world.down();
  await world.up(next);
  await world.start(['2']);
  await world.restore(snapshot);
  await world.up(next);
  expect(world.effects).toEqual(['A', 'B']);
});

test('the child of a later round ends as recorded after a restore', async () => {
  const world = await LedgerWorld.create();
  let child!: Flow<number, void>;
  const code: Code = (orders) => {
    child = orders.flow('parcel', (run: Run<number>) => shipIfPacked(world, run));
    return orders.flow('checkout', async (run, round: number) => {
      if (round === 1) await run.sleep('3s').then(() => run.continueAsNew(2));
      await run.step('order', () => orders.execute(child, 'parcel', 1));
      await run.waitFor('next');
    });
  };
  await world.up(code);
  await world.start();
  const snapshot = await world.snapshot();
  await world.cluster.advance('3s');
  await world.call(({ orders }) => orders.send(child, 'parcel', 'packed'));
  await world.cluster.advance('1s');
  await world.restore(snapshot);
  await world.up(code);
  await world.cluster.advance('25s');
  expect(world.effects).toEqual(['shipped']);
});

test.each([30_000, 18_950])('events come before timeouts after %d ms without the database', async (downMs) => {
  const world = await LedgerWorld.create();
  const events = topic('warehouse', { packed: z.object({ id: z.string() }) }, { key: 'id' });
  const warehouse = await world.cluster.startProcess(async (given) => {
    const own = service('warehouse', { ...given, publishes: [events] });
    await own.start();
    return own;
  });
  await world.up((orders) => {
    const flow = orders.flow('checkout', (run: Run<number>) => shipIfPacked(world, run));
    orders.on(events.packed, ({ data }, tx) => tx.send(flow, data.id, 'packed'));
    return flow;
  });
  const ids = Array.from({ length: 10 }, (_, i) => String(i));
  await world.start(ids);
  world.intercept = () => Promise.reject(world.outage);
  const outage = world.delay(downMs);
  await warehouse.run((own) => Promise.all(ids.map((id) => own.publish(events.packed, { id }))));
  await world.cluster.run(outage);
  world.intercept = () => null;
  await world.cluster.advance('8s');
  expect(world.effects).toEqual(ids.map(() => 'shipped'));
});

test('a locked kit_runs takes few connections, and delays no handoff', async () => {
  const world = await LedgerWorld.create();
  const code: Code = (orders) => orders.flow('checkout', (run) => run.sleep('3s'));
  await world.up(code);
  await world.start(idsOfOneShard(10));
  await world.down();
  let selects = 0;
  world.intercept = (statement) =>
    String(statement).includes('from kit_runs where service = $1 and flow') ? new Promise(() => selects++) : null;
  await world.up(code);
  await world.cluster.advance('3s');
  const before = world.cluster.now;
  await world.down();
  expect(selects).toBe(3);
  expect(world.cluster.now - before).toBeLessThan(1000);
});

test('the overdue runs of a shard share their wait for messages, and are not replayed for it', async () => {
  const world = await LedgerWorld.create();
  let calls = 0;
  const code: Code = (orders) =>
    orders.flow('checkout', (run) => {
      calls++;
      return run.waitFor('packed', { timeout: '2s' });
    });
  const ids = idsOfOneShard(350);
  await world.up(code);
  await world.start(ids);
  await world.down();
  await world.cluster.advance('2s');
  calls = 0;
  await world.up(code);
  await world.cluster.advance('5s');
  expect((await world.snapshot()).filter(({ key }) => key.includes('/checkout/'))).toEqual([]);
  expect(calls).toBeLessThan(1.5 * ids.length);
});
