import { expect, test } from 'vitest';

import { NonRetryableError } from '../../../../src/kit/index.ts';
import { keysOf, outcomeOf } from '../flow-app.ts';
import { checkout, RepairWorld } from './repair-world.ts';

const RESTART = { action: 'restart' } as const;

test('a failed run starts again with its whole input and new keys, and callers get the new result', async () => {
  let isSoldOut = true;
  const world = await RepairWorld.create(async ({ run, input, book }) => {
    await run.tx('count', (tx) => tx.query('insert into counts values (1)'));
    await book('charge');
    if (isSoldOut) throw new NonRetryableError('sold out');
    return (input as string).length;
  });
  const db = world.cluster.database();
  db.exec('create table counts (n int)');
  const app = await world.startOrder('x'.repeat(20_000), { db });
  await world.reaches('failed');
  await world.repair(RESTART);
  await world.reaches('failed');
  isSoldOut = false;
  expect(await app.run(({ orders, flow }) => orders.restart(flow, '1', { author: 'bob' }))).toEqual({
    isApplied: true,
  });
  expect(await world.cluster.run(outcomeOf(app, '1'))).toBe(20_000);
  expect(world.bookings).toEqual(['charge', 'undo charge', 'charge', 'undo charge', 'charge']);
  expect(db.prepare('select count(*) as n from counts').get()).toEqual({ n: 3 });
  expect((await world.order()).repairs).toMatchObject([{ action: 'restart', author: 'bob' }]);
  expect([await keysOf(world.cluster, 'input/'), await keysOf(world.cluster, 'w/')]).toEqual([[], []]);
  await expect(world.repair(RESTART)).rejects.toThrow('it has succeeded, and its steps would take effect twice');
});

test('a cancelled run starts again with a new input while no instance runs, and only once', async () => {
  const world = await RepairWorld.create(checkout);
  const app = await world.startOrder('old');
  await expect(world.repair(RESTART)).rejects.toThrow('it is waiting. Cancel it');
  await world.repair({ action: 'cancel' });
  await world.reaches('cancelled');
  app.crash();
  const both = [1, 2].map(() => world.request({ ...RESTART, input: 'new' }));
  const outcomes = await world.cluster.run(Promise.allSettled(both));
  expect(outcomes.map(({ status }) => status).toSorted()).toEqual(['fulfilled', 'rejected']);
  await world.cluster.run(app.start());
  expect(await world.reaches('waiting')).toMatchObject({ input: 'new', repairs: [{ action: 'restart' }] });
  expect(world.bookings.slice(4)).toEqual(['reserve', 'charge']);
});

test('a run that an older version has ended needs an input', async () => {
  const world = await RepairWorld.create(({ input }) => input);
  const app = await world.startProcess();
  await world.cluster.run(outcomeOf(app, '1'));
  const [key] = await keysOf(world.cluster, 'd/');
  const record = { run: 'a', at: 1, error: { name: 'Error', message: 'sold out' } };
  await world.cluster.run(world.operator.put(`kit/s/orders/${key!}`, JSON.stringify(record)));
  await expect(world.repair(RESTART)).rejects.toThrow('its input is not stored. Give an input');
  await world.repair({ ...RESTART, input: 7 });
  expect((await world.reaches('finished')).result).toBe(7);
});
