import { expect, onTestFinished, test, vi } from 'vitest';

import { Client } from '../../../../src/client/client.ts';
import { put } from '../../../../src/client/index.ts';
import { continueRun } from '../../../../src/kit/flow/run/replay/decisions.ts';
import { listRuns } from '../../../../src/kit/flow/record/run-list.ts';
import { CancelledError, KvorumError, NonRetryableError, service } from '../../../../src/kit/index.ts';
import type { Run, StepAttempt } from '../../../../src/kit/index.ts';
import { ServiceKeys } from '../../../../src/kit/keys.ts';
import { keysOf, outcomeOf, restart } from '../flow-app.ts';
import { checkout, ORDER, RepairWorld, reportsOf } from './repair-world.ts';
import type { OrderCode, OrderTools } from './repair-world.ts';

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
    state: 'cancelled',
    undoneSteps: ['charge', 'reserve'],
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

test('the function stops at its wait, so that no catch can continue the run', async () => {
  const caught: unknown[] = [];
  const world = await RepairWorld.create(async (tools) => {
    await checkout(tools).catch((error: unknown) => caught.push(error));
    return await tools.book('voucher');
  });
  await world.startOrder();
  await world.repair(CANCEL);
  expect(await world.reaches('cancelled')).toMatchObject({ result: null });
  expect([caught, world.bookings]).toEqual([[], UNDONE]);
});

/** `detach` takes a promise that nothing awaits: its rejection would end the process. */
type DetachingCode = (tools: OrderTools, detach: (branch: Promise<unknown>) => void) => Promise<unknown>;

const DETACHED: Readonly<Record<string, DetachingCode>> = {
  'a promise of the function': async ({ run, book, delay }, detach) => {
    detach(run.sleep('1h').then(() => book('remind')));
    await delay(3_600_000);
  },
  'a race': async ({ run }, detach) => {
    detach(Promise.all([run.waitFor('paid'), run.sleep('1h')]));
    await Promise.race([run.waitFor('packed'), run.sleep('1d')]);
  },
  'a wait, and calls a step later': async ({ run, book, delay }, detach) => {
    detach(delay(3000).then(() => book('remind')));
    await run.waitFor('packed');
  },
  'the step that has started it': async ({ run, book, delay }, detach) => {
    await run.step('plan', () => {
      detach(run.sleep('1h'));
      detach(delay(3000).then(() => book('remind')));
    });
    await run.step('pack', () => delay(5000));
  },
};

test.each(Object.keys(DETACHED))('a branch without await that runs beside %s gets no rejection', async (name) => {
  const rejections: unknown[] = [];
  const world = await RepairWorld.create(async (tools) => {
    await tools.book('charge');
    await DETACHED[name]!(tools, (branch) => void branch.catch((error: unknown) => rejections.push(error)));
  });
  await world.startOrder();
  await world.repair(CANCEL);
  await world.reaches('cancelled');
  await world.cluster.advance(5000);
  expect([rejections, world.bookings]).toEqual([[], ['charge', 'undo charge']]);
});

test('a step that the cancel has ended does not reject in the replay of the next owner', async () => {
  const rejections: unknown[] = [];
  const world = await RepairWorld.create(async ({ run, book }) => {
    void book('charge').catch((error: unknown) => rejections.push(error));
    await run.waitFor('packed');
  });
  world.answers.set('charge', 'lost');
  const app = await world.startOrder();
  await world.repair(CANCEL);
  await world.cluster.advance(1000);
  await restart(world.cluster, app);
  world.answers.clear();
  await world.reaches('cancelled');
  expect([rejections, world.bookings]).toEqual([[], ['charge', 'undo charge']]);
});

test('a step that calls a wait is undone by the next owner once its outcome is known', async () => {
  const world = await RepairWorld.create(({ run, bank, delay }) => {
    const work = (): Promise<unknown> => delay(3000).then(() => run.waitFor('packed'));
    return run.step('outer', work, { undo: () => bank.post('/bookings', 'undo outer') });
  });
  const app = await world.startOrder();
  await world.repair(CANCEL);
  await restart(world.cluster, app);
  await world.reaches('stuck');
  await world.repair({ action: 'settle', step: 'outer', withoutEffect: true, note: 'it has only waited' });
  await world.reaches('cancelled');
  expect(world.bookings).toEqual(['undo outer']);
});

const INNER_CALLS: Readonly<Record<string, (run: Run) => Promise<unknown>>> = {
  'a sleep': (run) => run.sleep('2s'),
  'a message': (run) => run.waitFor('approved'),
  'a step': (run) => run.step('quote', () => run.sleep('2s')),
};

/**
 * A step charges after an inner call, and gets no response. The run is cancelled before the step is
 * repeated. A process that crashes at once has not stored the end of the inner call.
 */
async function cancelAfterInnerCall(inner: string, fault: 'crash at once' | 'later crash' | 'timeout') {
  let charges = 0;
  const refunds: unknown[] = [];
  const world = await RepairWorld.create(({ run, delay }) => {
    const pay = async ({ key }: StepAttempt): Promise<string> => {
      await INNER_CALLS[inner]!(run);
      if (++charges > 1) return 'receipt';
      if (fault !== 'crash at once') await delay(fault === 'timeout' ? 60_000 : 500);
      if (fault !== 'timeout') app.crash();
      throw new Error(`no response for ${key}`);
    };
    return run.step('pay', pay, { undo: ({ result }) => void refunds.push(result) });
  });
  const app = await world.startOrder();
  void app.call(({ orders, flow }) => orders.send(flow, '1', 'approved')).catch(() => 'the process has died');
  await world.cluster.advance(5000);
  expect(charges).toBe(1);
  await world.repair(CANCEL);
  if (fault !== 'timeout') await world.cluster.run(app.start());
  return { world, refunds };
}

test.each(
  Object.keys(INNER_CALLS).flatMap((inner) => [[inner, 'crash at once'] as const, [inner, 'timeout'] as const]),
)('an operator gives the undo a charge that follows %s inside its step, after a %s', async (inner, fault) => {
  const { world, refunds } = await cancelAfterInnerCall(inner, fault);
  expect((await world.reaches('stuck')).stop).toEqual({
    kind: 'unknownOutcome',
    step: 'pay',
    of: 'before undo',
    obstacle: 'ended',
  });
  expect(refunds).toEqual([]);
  await world.repair({ action: 'settle', step: 'pay', result: 'receipt', note: 'the bank has it' });
  await world.reaches('cancelled');
  expect(refunds).toEqual(['receipt']);
});

test.each(Object.keys(INNER_CALLS))('the next owner gets past %s inside a step if its end is stored', async (inner) => {
  const { world, refunds } = await cancelAfterInnerCall(inner, 'later crash');
  await world.reaches('cancelled');
  expect(refunds).toEqual(['receipt']);
});

test('a cancelled run shows its wait as abandoned, during its undos and after them', async () => {
  const world = await RepairWorld.create(checkout);
  world.answers.set('undo charge', { afterMs: 4000 });
  await world.startOrder();
  await world.repair(CANCEL);
  const wait = { name: 'wait/packed/1', state: 'abandoned', due: null };
  expect((await world.reaches('undoing')).steps.at(-1)).toMatchObject(wait);
  expect((await world.reaches('cancelled')).steps.at(-1)).toMatchObject(wait);
});

test.each([
  [true, ['reserve', 'undo reserve']],
  [false, []],
])('the first step of a run without any trace counts as begun (undo: %s)', async (hasUndo, bookings) => {
  const world = await RepairWorld.create((tools) =>
    hasUndo ? checkout(tools) : tools.run.step('reserve', () => tools.bank.post('/bookings', 'reserve')),
  );
  const keys = new ServiceKeys('orders');
  const record = put(keys.run('checkout', '1'), JSON.stringify({ run: 'a', format: 1 }));
  await world.cluster.run(world.operator.txn({ then: [record, put(keys.timer(0, 'checkout', '1', ''), '')] }));
  await world.repair(CANCEL, 0);
  await world.startProcess();
  await world.reaches('cancelled');
  expect(world.bookings).toEqual(bookings);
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
  await world.cluster.jumpClocks('2h');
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

test.each([
  ['with its entry', true],
  ['without a trace, as 0.3.0 does', false],
])('a step behind a slow promise is undone if a killed process has begun it %s', async (_how, hasEntry) => {
  const world = await RepairWorld.create(async ({ run, book, delay }) => {
    await Promise.all([run.waitFor('packed'), delay(500).then(() => book('charge'))]);
  });
  world.answers.set('charge', { afterMs: 4000 });
  const app = await world.startOrder();
  app.crash();
  expect(world.bookings).toEqual(['charge']);
  const client = world.cluster.client();
  const { entries: stored } = await world.cluster.run(client.keys({ prefix: 'kit/' }));
  const entries = stored.filter(({ key }) => key.endsWith('/s/charge'));
  expect(entries).toHaveLength(1);
  if (!hasEntry) await world.cluster.run(client.delete(entries[0]!.key));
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

test('a transaction with a long key that a cancelled run has not asked for keeps its key', async () => {
  const name = 'ü'.repeat(50);
  const codeWith =
    (first: string, was?: string): OrderCode =>
    async ({ run, book }) => {
      await book(first, { as: 'charge', was });
      await run.tx(name, (tx) => tx.query('insert into stock values (-1)'), {
        undo: (tx) => tx.query('insert into stock values (1)'),
      });
    };
  const world = await RepairWorld.create(codeWith('charge'));
  const db = world.cluster.database();
  db.exec('create table stock (n int)');
  const changes = (): unknown[] => db.prepare('select n from stock').all();
  const app = await world.startProcess({ db });
  await app.run(({ orders, flow }) => orders.startRun(flow, ORDER.id, undefined));
  await world.cluster.until(() => changes().length > 0, 'the commit');
  world.code = codeWith('pay');
  await restart(world.cluster, app);
  await world.reaches('held');
  await world.repair(CANCEL);
  await world.reaches('stuck');
  world.code = codeWith('pay', 'charge');
  await restart(world.cluster, app);
  await world.reaches('cancelled');
  expect(changes()).toEqual([{ n: -1 }, { n: 1 }]);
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
  // The guards of the waits expire.
  await cluster.jumpClocks('20s');
  await cluster.advance('22s');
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

test('a run of a removed flow is cancelled by a version that declares it with an empty function', async () => {
  const world = await RepairWorld.create(checkout);
  (await world.startOrder()).crash();
  const without = await world.cluster.startProcess((options) => service('orders', options).start());
  expect(await world.repair(CANCEL)).toEqual({ isApplied: false });
  expect((await world.reaches('held')).reason).toContain('does not know the flow');
  without.crash();
  world.code = () => undefined;
  await world.startProcess();
  // No undo is dropped.
  for (const step of ['charge', 'reserve']) {
    await world.cluster.advance('30s');
    expect((await world.reaches('stuck')).reason).toContain(`no undo for its step ${step}`);
    await world.repair({ action: 'settle', step, note: 'by hand' });
  }
  await world.reaches('cancelled');
  expect([world.bookings, await keysOf(world.cluster, 'f/')]).toEqual([['reserve', 'charge'], []]);
});

test.each(['get', 'authorOf'] as const)('a cancel is kept if %s of its request fails', async (method) => {
  const world = await RepairWorld.create(checkout);
  const app = await world.startOrder();
  const real = Client.prototype[method] as (this: Client, key: string) => Promise<never>;
  let failures = 0;
  const spy = vi.spyOn(Client.prototype, method).mockImplementation(function (this: Client, key: unknown) {
    const isRequest = String(key).includes('/cancel-') && this !== world.operator;
    if (!isRequest || failures++ >= 2) return real.call(this, key as string);
    return Promise.reject(new KvorumError('ERR_TIMEOUT', 'no answer'));
  });
  onTestFinished(() => spy.mockRestore());
  expect(await world.repair(CANCEL)).toEqual({ isApplied: true });
  await world.reaches('cancelled');
  expect(world.bookings).toEqual(UNDONE);
  expect(reportsOf(app, /no answer/u)).toHaveLength(2);
});
