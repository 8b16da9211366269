/** Tests `settle` and `retry`. */
import { expect, test } from 'vitest';

import { NonRetryableError } from '../../../../src/kit/index.ts';
import { restart } from '../flow-app.ts';
import { checkout, RepairWorld, reportsOf } from './repair-world.ts';
import type { OrderCode } from './repair-world.ts';

const SETTLE = { action: 'settle', step: 'charge', note: 'by phone' } as const;

const charging: OrderCode = ({ book }) => book('charge');
const soldOut: OrderCode = async ({ book }) => {
  await book('reserve');
  await book('charge');
  throw new NonRetryableError('sold out');
};

test('a failing step gets the result of the operator, also in a replay', async () => {
  const world = await RepairWorld.create(checkout);
  world.answers.set('charge', 'down');
  const app = await world.startOrder();
  const options = { step: 'charge', result: { paid: 'cash' }, note: 'paid in the shop' };
  expect(await app.run(({ orders, flow }) => orders.settle(flow, '1', options))).toEqual({
    isApplied: true,
    isUndo: false,
  });
  world.answers.clear();
  await restart(world.cluster, app);
  await app.run(({ orders, flow }) => orders.send(flow, '1', 'packed'));
  expect(await world.reaches('finished')).toMatchObject({
    result: [{ paid: 'cash' }, 'ship is booked'],
    repairs: [{ action: 'settle', author: 'orders', step: 'charge', note: 'paid in the shop' }],
  });
  expect(world.bookings).toEqual(['reserve', 'ship']);
});

test('a refund that the bank refuses is settled, and the other undos follow', async () => {
  const world = await RepairWorld.create(soldOut);
  world.answers.set('undo charge', 'refused');
  await world.startOrder();
  await world.reaches('stuck');
  await expect(world.repair({ ...SETTLE, result: 1 })).rejects.toThrow('only undos can be settled');
  await expect(world.repair({ ...SETTLE, step: 'pay' })).rejects.toThrow('it has no step pay. It has: reserve, charge');
  expect(await world.repair(SETTLE)).toEqual({ isApplied: true, isUndo: true });
  expect(await world.reaches('failed')).toMatchObject({ undoneSteps: ['reserve'] });
  expect(world.bookings).toEqual(['reserve', 'charge', 'undo reserve']);
});

test('an undo that has not begun is settled, and left out', async () => {
  const world = await RepairWorld.create(soldOut);
  world.answers.set('undo charge', 'down');
  await world.startOrder();
  await world.repair({ ...SETTLE, step: 'reserve' });
  await expect(world.repair({ ...SETTLE, step: 'reserve' })).rejects.toThrow('reserve is undone already');
  world.answers.clear();
  await world.reaches('failed');
  expect(world.bookings).toEqual(['reserve', 'charge', 'undo charge']);
});

test('a step whose outcome stays unknown is settled in a cancelled run, without its undo', async () => {
  const world = await RepairWorld.create(checkout);
  world.answers.set('charge', 'lost');
  await world.startOrder();
  await world.repair({ action: 'cancel' });
  await world.cluster.advance(5000);
  await world.repair(SETTLE);
  await world.reaches('cancelled');
  expect(world.bookings).toEqual(['reserve', 'charge', 'undo reserve']);
});

test.each([
  ['charge', charging, 'finished', 'its step charge has succeeded meanwhile'],
  ['undo charge', soldOut, 'failed', 'the undo of charge has succeeded meanwhile'],
] as const)(
  'if the attempt of %s that is under way succeeds, settle is refused',
  async (name, code, state, message) => {
    const world = await RepairWorld.create(code);
    world.answers.set(name, { afterMs: 3000 });
    await world.startOrder();
    await expect(world.repair(SETTLE)).rejects.toThrow(message);
    expect(await world.reaches(state)).toMatchObject({
      repairs: [],
      result: state === 'failed' ? null : 'charge is booked',
    });
  },
);

test('a step that does not end is settled after 30 s, and its late success is reported', async () => {
  const world = await RepairWorld.create(({ run, delay }) =>
    run.step('charge', () => delay(100_000).then(() => 'late')),
  );
  const app = await world.startOrder();
  expect(await world.repair({ ...SETTLE, result: 'by hand' }, 40_000)).toMatchObject({ isApplied: true });
  await world.cluster.advance('80s');
  expect(await world.order()).toMatchObject({ state: 'finished', result: 'by hand' });
  expect(reportsOf(app, /./u)).toEqual([expect.stringContaining('the step charge has succeeded after it was settled')]);
});

test('a settled step whose request may have taken effect is undone if the run fails', async () => {
  const world = await RepairWorld.create(soldOut);
  world.answers.set('charge', 'lost');
  await world.startOrder();
  await world.repair(SETTLE);
  world.answers.clear();
  await world.reaches('failed');
  expect(world.bookings).toEqual(['reserve', 'charge', 'undo charge', 'undo reserve']);
});

test('a request for a step does not settle its undo if the run fails first', async () => {
  const world = await RepairWorld.create(checkout);
  world.answers.set('charge', 'lost');
  const app = await world.startOrder();
  app.crash();
  await world.repair(SETTLE, 0);
  const { operator, cluster } = world;
  // An owner of an older version lets the run fail.
  const [record] = (await cluster.run(operator.list({ prefix: 'kit/s/orders/f/' }))).entries;
  const failure = { name: 'Error', message: 'no answer' };
  await cluster.run(operator.put(record!.key, JSON.stringify({ ...(JSON.parse(record!.value) as object), failure })));
  await cluster.run(app.start());
  expect(await world.reaches('failed')).toMatchObject({ repairs: [] });
  expect(reportsOf(app, /cannot settle/u)).toEqual([expect.stringContaining('only undos can be settled')]);
});

test('a step that is settled while no instance runs is not tried again', async () => {
  const world = await RepairWorld.create(charging);
  world.answers.set('charge', 'down');
  const app = await world.startOrder();
  app.crash();
  expect(await world.repair({ ...SETTLE, result: 'cash' })).toMatchObject({ isApplied: false });
  world.answers.clear();
  await world.cluster.run(app.start());
  expect([(await world.reaches('finished')).result, world.bookings]).toEqual(['cash', []]);
});

test.each([
  ['a failing transaction gets the result of the operator', false, 'cash'],
  ['a transaction that was committed without an answer keeps its own result', true, 'card'],
])('%s', async (_, isCommitted, result) => {
  let attempts = 0;
  const world = await RepairWorld.create(({ run }) =>
    run.tx('charge', () => {
      attempts++;
      if (!isCommitted) throw new Error('constraint failed');
      return 'card';
    }),
  );
  const db = world.cluster.database();
  const app = await world.startProcess({ db });
  await app.run(({ orders, flow }) => orders.startRun(flow, '1', undefined));
  const rows = (): unknown[] => db.prepare(`select result from kit_done where key like 'run:%'`).all();
  await world.cluster.until(() => (isCommitted ? rows().length : attempts) > 0, 'the transaction');
  app.crash();
  await world.repair({ ...SETTLE, result: 'cash' }, 0);
  await world.cluster.run(app.start());
  expect((await world.reaches('finished')).result).toBe(result);
  expect(rows()).toEqual([{ result: JSON.stringify(result) }]);
  expect(reportsOf(app, /succeeded meanwhile/u)).toHaveLength(Number(isCommitted));
});

test.each([
  ['settled', { state: 'finished', result: 'cash', repairs: [{ action: 'settle' }] }],
  ['cancelled', { state: 'cancelled', repairs: [{ action: 'cancel' }] }],
])('a transaction whose settle a crash interrupts does not count as committed when it is %s', async (how, end) => {
  let undos = 0;
  const world = await RepairWorld.create(({ run }) =>
    run.tx('charge', () => Promise.reject(new Error('constraint failed')), { undo: () => undos++ }),
  );
  const db = world.cluster.database();
  const app = await world.startOrder(undefined, { db });
  const settling = world.request({ ...SETTLE, result: 'cash' }, 0);
  const rows = db.prepare(`select 1 from kit_done where key like 'run:%'`);
  await world.cluster.until(() => rows.all().length > 0, 'the commit');
  app.crash();
  await world.cluster.run(settling);
  if (how === 'cancelled') await world.repair({ action: 'cancel' }, 0);
  await world.cluster.run(app.start());
  expect(await world.reaches('finished', 'cancelled')).toMatchObject(end);
  expect([undos, reportsOf(app, /succeeded meanwhile/u)]).toEqual([0, []]);
});

test.each([
  ['was committed just before a crash is not settled', 'committed', []],
  ['has failed before a crash is settled', 'fails', ['settle']],
  ['the code no longer has is settled', 'removed', ['settle']],
])('the undo of a transaction that %s', async (_, kind, actions) => {
  const world = await RepairWorld.create(async ({ run }) => {
    await run.tx('charge', () => 1, {
      undo: (tx) => tx.query(kind === 'committed' ? 'insert into refunds values (1)' : 'select no_column'),
    });
    await run.sleep(2000);
    throw new NonRetryableError('sold out');
  });
  const db = world.cluster.database();
  db.exec('create table refunds (n int)');
  const refunds = (): number => db.prepare('select n from refunds').all().length;
  const app = await world.startOrder(undefined, { db });
  if (kind === 'committed') await world.cluster.until(() => refunds() > 0, 'the commit');
  else await world.reaches('undoing');
  app.crash();
  if (kind === 'removed') world.code = ({ run }) => run.tx('charge', () => 1);
  expect(await world.repair(SETTLE, 0)).toEqual({ isApplied: false, isUndo: true });
  await world.cluster.run(app.start());
  expect((await world.reaches('failed')).repairs.map(({ action }) => action)).toEqual(actions);
  await world.cluster.advance(1000);
  const count = Number(kind === 'committed');
  expect([refunds(), reportsOf(app, /succeeded meanwhile/u).length]).toEqual([count, count]);
});

test.each([
  ['reserve', 'ERR_CAS_FAILED', 'its step reserve has finished already'],
  ['wait/packed/1', 'ERR_CAS_FAILED', 'is a wait. Send its message'],
  ['ship', 'ERR_NOT_FOUND', 'it is not at the step ship'],
])('a waiting run refuses to settle %s', async (step, code, message) => {
  const world = await RepairWorld.create(checkout);
  await world.startOrder();
  const refused = world.repair({ ...SETTLE, step });
  await expect(refused).rejects.toMatchObject({ code });
  await expect(refused).rejects.toThrow(message);
});

test('retry ends the pause of a stuck undo, and the record keeps ten repairs', async () => {
  const world = await RepairWorld.create(checkout);
  world.answers.set('undo charge', 'refused');
  await world.startOrder();
  await expect(world.repair({ action: 'retry' })).rejects.toThrow('none of its steps is being tried');
  await world.repair({ action: 'cancel' });
  await world.reaches('stuck');
  for (let i = 0; i < 12; i++) {
    const before = world.requests.length;
    await world.repair({ action: 'retry' });
    await world.cluster.until(() => world.requests.length > before, 'the next attempt', 100);
  }
  world.answers.clear();
  await world.repair({ action: 'retry' });
  await world.cluster.advance(200);
  const { state, repairs } = await world.order();
  expect([state, repairs.length, repairs[0]!.action]).toEqual(['cancelled', 10, 'cancel']);
});
