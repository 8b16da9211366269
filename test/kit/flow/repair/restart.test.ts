import { expect, test, vi } from 'vitest';

import { KvorumError } from '../../../../src/errors.ts';
import { NonRetryableError } from '../../../../src/kit/index.ts';
import { simService } from '../../sim.ts';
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
  await world.repair({ ...RESTART, repeat: ['count'] });
  await world.reaches('failed');
  isSoldOut = false;
  expect(await app.run(({ orders, flow }) => orders.restart(flow, '1', { author: 'bob', repeat: ['count'] }))).toEqual({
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
  // The record does not name the steps either.
  await expect(world.repair(RESTART)).rejects.toThrow('would do so again: "*"');
  await expect(world.repair({ ...RESTART, repeat: ['*'] })).rejects.toThrow('its input is not stored. Give an input');
  await world.repair({ ...RESTART, input: 7, repeat: ['*'] });
  expect((await world.reaches('finished')).result).toBe(7);
});

test.each(['is repeated', 'arrives late'])('a restarted run survives the last commit that %s', async (kind) => {
  const world = await RepairWorld.create(checkout);
  const { cluster } = world;
  const client = cluster.client();
  const errors: unknown[] = [];
  const orders = simService(cluster, 'orders', { cluster: client, onError: (error) => errors.push(error) });
  let charges = 0;
  const flow = orders.flow('checkout', async (run) => {
    if ((await run.step('charge', () => ++charges)) === 1) throw new NonRetryableError('sold out');
    return (await run.waitFor('packed'))!.data;
  });
  await cluster.run(orders.start());
  await cluster.advance(5000);
  const txn = client.txn.bind(client);
  const restarted = Promise.withResolvers<void>();
  let last: Parameters<typeof txn>[0] | null = null;
  vi.spyOn(client, 'txn').mockImplementation(async (commit, options) => {
    const isLast = commit.then?.some((each) => each.type === 'put' && String(each.key).includes('/d/')) === true;
    if (last !== null || !isLast) return await txn(commit, options);
    last = commit;
    if (kind === 'is repeated') await txn(commit).then(() => restarted.promise);
    throw new KvorumError('ERR_TIMEOUT', 'no answer', { outcome: 'unknown' });
  });
  await cluster.run(orders.startRun(flow, '1', undefined));
  await world.reaches('failed');
  await world.repair(RESTART, 1000);
  restarted.resolve();
  await world.reaches('waiting');
  if (kind === 'arrives late') await cluster.run(txn(last!));
  await cluster.run(orders.send(flow, '1', 'packed', 'P-7'));
  expect(await world.reaches('finished')).toMatchObject({ result: 'P-7', repairs: [{ action: 'restart' }] });
  expect([charges, errors.map(String)]).toEqual([2, [expect.stringContaining('sold out')]]);
  await cluster.run(orders.close());
});
