import { expect, test } from 'vitest';

import { continueRun } from '../../../../src/kit/flow/run/replay/decisions.ts';
import { listRuns } from '../../../../src/kit/flow/inspection.ts';
import { CancelledError, NonRetryableError } from '../../../../src/kit/index.ts';
import { keysOf, outcomeOf, restart } from '../flow-app.ts';
import { checkout, ORDER, RepairWorld, reportsOf } from './repair-world.ts';
import type { OrderCode } from './repair-world.ts';

const CANCEL = { action: 'cancel' } as const;
const UNDONE = ['reserve', 'charge', 'undo charge', 'undo reserve'];

test('a waiting run is undone, its caller gets CancelledError, and its record names the author', async () => {
  const world = await RepairWorld.create(checkout);
  const app = await world.startOrder();
  const outcome = outcomeOf(app, '1');
  const answer = await app.run(({ orders, flow }) => orders.cancel(flow, '1', { reason: 'too slow', author: 'bob' }));
  expect(answer).toEqual({ isApplied: true });
  const error = await world.cluster.run(outcome);
  expect(error).toBeInstanceOf(CancelledError);
  expect(error).toMatchObject({ message: 'the run was cancelled: too slow' });
  expect(await world.order()).toMatchObject({
    ...{ state: 'cancelled', undoneSteps: ['charge', 'reserve'] },
    repairs: [{ action: 'cancel', author: 'bob', note: 'too slow' }],
  });
  expect(world.bookings).toEqual(UNDONE);
  expect([await keysOf(world.cluster, 'f/'), await keysOf(world.cluster, 'w/'), app.errors]).toEqual([[], [], []]);
  // A second click changes nothing.
  expect(await world.repair(CANCEL)).toEqual({ isApplied: true });
});

test('a sleeping run that is not in the memory of its owner is cancelled at once, with its timer', async () => {
  const world = await RepairWorld.create(async ({ run, book }) => {
    await book('charge');
    await run.sleep('30d');
  });
  const app = await world.startOrder();
  await restart(world.cluster, app);
  await world.cluster.advance(8000);
  expect(await world.repair(CANCEL, 500)).toEqual({ isApplied: true });
  await world.reaches('cancelled');
  expect([world.bookings, await keysOf(world.cluster, 'w/')]).toEqual([['charge', 'undo charge'], []]);
});

test('a step that is under way ends before it is undone', async () => {
  const world = await RepairWorld.create(checkout);
  world.answers.set('charge', { afterMs: 4000 });
  await world.startOrder();
  await world.repair(CANCEL);
  await world.cluster.advance(1000);
  expect([(await world.order()).state, world.bookings]).toEqual(['undoing', ['reserve', 'charge']]);
  await world.reaches('cancelled');
  expect(world.requests).toEqual(UNDONE);
});

test.each(['no crash', 'a crash'])(
  'a step with an unknown outcome is undone once it is known, after %s',
  async (crash) => {
    const world = await RepairWorld.create(checkout);
    world.answers.set('charge', { afterMs: 60_000 });
    const app = await world.startOrder();
    await world.repair(CANCEL);
    if (crash === 'a crash') await restart(world.cluster, app);
    await world.cluster.advance('40s');
    expect(world.bookings).toEqual(['reserve', 'charge']);
    world.answers.clear();
    await world.reaches('cancelled');
    expect(world.bookings).toEqual(UNDONE);
  },
);

test('a failing step without an undo is not tried again', async () => {
  let attempts = 0;
  const world = await RepairWorld.create(async ({ run, book }) => {
    await book('charge');
    await run.step('ship', () => Promise.reject(new Error(`attempt ${++attempts}`)));
  });
  await world.startOrder();
  await world.repair(CANCEL);
  const before = attempts;
  await world.reaches('cancelled');
  expect([attempts, world.bookings]).toEqual([before, ['charge', 'undo charge']]);
});

test('a function that catches the error begins no step, and its run is cancelled all the same', async () => {
  const caught: unknown[] = [];
  const world = await RepairWorld.create(async (tools) => {
    await checkout(tools).catch((error: unknown) => caught.push(error));
    await tools.book('voucher').catch((error: unknown) => caught.push(error));
    return 'paid';
  });
  await world.startOrder();
  await world.repair(CANCEL);
  expect(await world.reaches('cancelled')).toMatchObject({ result: null });
  expect([caught.map((error) => CancelledError.is(error)), world.bookings]).toEqual([[true, true], UNDONE]);
});

const SHAPES: Readonly<Record<string, OrderCode>> = {
  'a loop that catches every error': async ({ run, book }) => {
    await book('charge');
    for (;;) await run.waitFor('packed').catch(() => undefined);
  },
  'a branch that nothing awaits': async ({ run, book }) => {
    void run.sleep('1h').then(() => book('remind'));
    await book('charge');
    await run.waitFor('packed');
  },
  'a promise of its own that never ends': async ({ book }) => {
    await book('charge');
    await new Promise(() => undefined);
  },
  'a step that calls a wait': async ({ run, book }) => {
    await book('charge');
    await run.step('outer', () => run.waitFor('packed'));
  },
  'a race': async ({ run, book }) => {
    await book('charge');
    await Promise.race([run.waitFor('packed'), run.sleep('1d')]);
    await book('ship');
  },
};

test.each(Object.keys(SHAPES))('a run with %s is cancelled', async (name) => {
  const world = await RepairWorld.create(SHAPES[name]!);
  await world.startOrder();
  expect(await world.repair(CANCEL)).toEqual({ isApplied: true });
  await world.reaches('cancelled');
  await world.cluster.skip('2h');
  expect(world.bookings).toEqual(['charge', 'undo charge']);
});

test('a request waits while no instance runs, and is shown meanwhile', async () => {
  const world = await RepairWorld.create(checkout);
  const app = await world.startOrder();
  await app.run(({ orders, flow }) => orders.send(flow, '1', 'other'));
  app.crash();
  expect(await world.repair(CANCEL)).toEqual({ isApplied: false });
  expect(await world.order()).toMatchObject({ state: 'waiting', requestedRepairs: ['cancel'] });
  const { runs } = await world.cluster.run(listRuns(world.operator, 'orders', { limit: 1, now: 0 }));
  expect(runs).toMatchObject([{ id: '1' }]);
  await world.cluster.run(app.start());
  // The message comes too late.
  await app.run(({ orders, flow }) => orders.send(flow, '1', 'packed'));
  await world.reaches('cancelled');
  expect(world.bookings).toEqual(UNDONE);
});

test('a step that a killed process has begun without a trace is undone, also behind a slow promise', async () => {
  const world = await RepairWorld.create(async ({ run, book, delay }) => {
    await Promise.all([run.waitFor('packed'), delay(500).then(() => book('charge'))]);
  });
  world.answers.set('charge', { afterMs: 4000 });
  const app = await world.startOrder();
  app.crash();
  expect(world.bookings).toEqual(['charge']);
  await world.repair(CANCEL, 0);
  await world.cluster.run(app.start());
  await world.reaches('cancelled');
  expect(world.bookings).toEqual(['charge', 'undo charge']);
});

test('a run that continues as new all the time is cancelled, and only its last steps are undone', async () => {
  const world = await RepairWorld.create(async ({ run, input, book }) => {
    await book(`round ${input as number}`);
    run.continueAsNew((input as number) + 1);
  });
  await world.startOrder(0);
  expect(await world.repair(CANCEL)).toEqual({ isApplied: true });
  await world.reaches('cancelled');
  const undone = world.bookings.filter((name) => name.startsWith('undo'));
  expect(undone.length).toBeLessThan(2);
  expect(world.bookings.length).toBeGreaterThan(2);
});

async function heldWorld(): Promise<RepairWorld> {
  const world = await RepairWorld.create(checkout);
  world.answers.set('charge', { afterMs: 4000 });
  const app = await world.startOrder();
  world.code = async ({ book }) => [await book('reserve'), await book('pay', { as: 'charge' })];
  await restart(world.cluster, app);
  await world.reaches('held');
  expect(await world.repair(CANCEL)).toEqual({ isApplied: true });
  expect((await world.reaches('stuck')).reason).toContain('no undo for its step charge');
  expect(world.bookings).toEqual(['reserve', 'charge']);
  return world;
}

test('a held run is stuck with the step that the code lacks, until an operator names it', async () => {
  const world = await heldWorld();
  const decisions = { steps: [{ name: 'pay', was: 'charge' }] };
  await world.cluster.run(continueRun(world.operator, ORDER, decisions, 'bob'));
  const { repairs } = await world.reaches('cancelled');
  expect([world.bookings, repairs.map(({ action }) => action)]).toEqual([UNDONE, ['cancel', 'continue']]);
});

test('a held run is stuck with the step that the code lacks, until an operator settles it', async () => {
  const world = await heldWorld();
  await world.repair({ action: 'settle', step: 'charge', note: 'refunded by phone' });
  await world.reaches('cancelled');
  expect(world.bookings).toEqual(['reserve', 'charge', 'undo reserve']);
});

test('a run that is stuck because a step has changed its type is cancelled', async () => {
  const world = await RepairWorld.create(async ({ run, book }) => {
    await book('charge');
    await run.step('note', () => 1);
    await run.sleep(5000);
  });
  const app = await world.startOrder(undefined, { db: world.cluster.database() });
  world.code = async ({ run, book }) => [await book('charge'), await run.tx('note', () => 1)];
  await restart(world.cluster, app);
  await world.reaches('stuck');
  await world.repair(CANCEL);
  await world.reaches('cancelled');
  expect(world.bookings).toEqual(['charge', 'undo charge']);
});

test('an unknown, undoing or finished run is refused', async () => {
  const world = await RepairWorld.create(async ({ book }) => {
    await book('charge');
    throw new NonRetryableError('sold out');
  });
  await expect(world.repair(CANCEL)).rejects.toMatchObject({ code: 'ERR_NOT_FOUND' });
  world.answers.set('undo charge', 'refused');
  await world.startOrder();
  await expect(world.repair(CANCEL)).rejects.toMatchObject({ code: 'ERR_CAS_FAILED' });
  world.answers.clear();
  await world.reaches('failed');
  await expect(world.repair(CANCEL)).rejects.toMatchObject({
    code: 'ERR_RUN_FINISHED',
    message: 'cannot cancel the run 1 of checkout: it has failed',
  });
});

test('a request that an older owner has ignored is reported, and spares the next run of the id', async () => {
  const world = await RepairWorld.create(checkout);
  const app = await world.startOrder();
  app.crash();
  await world.repair(CANCEL, 0);
  // The run ends, its record expires, and the id starts again.
  const { operator, cluster } = world;
  const [record] = (await cluster.run(operator.list({ prefix: 'kit/s/orders/f/' }))).entries;
  await cluster.run(operator.deleteRange({ prefix: record!.key }));
  await cluster.run(operator.put(record!.key, JSON.stringify({ run: 'next', format: 1 })));
  await cluster.run(app.start());
  await world.reaches('waiting');
  await cluster.advance(1000);
  expect(reportsOf(app, /cannot cancel/u)).toEqual([
    expect.stringContaining('it has ended before the request arrived'),
  ]);
  expect(await world.order()).toMatchObject({ state: 'waiting', repairs: [] });
  expect(await keysOf(cluster, 'w/')).toEqual([]);
});

test.each([
  [{ reason: '' }, 'reason must be a text of 1 to 500 bytes'],
  [{ reason: 'ä'.repeat(251) }, 'reason must be a text of 1 to 500 bytes'],
  [{ author: 7 }, 'author must be a string'],
  [{ why: 'x' }, 'why'],
])('the options %j are refused', async (options, message) => {
  const world = await RepairWorld.create(checkout);
  const app = await world.startProcess();
  const cancel = app.run(({ orders, flow }) => orders.cancel(flow, '1', options as object));
  await expect(cancel).rejects.toMatchObject({ code: 'ERR_INVALID_ARGUMENT' });
  await expect(cancel).rejects.toThrow(message);
});
