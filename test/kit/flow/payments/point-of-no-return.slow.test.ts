/** An irreversible step is a point of no return. */
import { expect, test } from 'vitest';

import { NonRetryableError, type Run } from '../../../../src/kit/index.ts';
import { ORDER, PART, PaymentWorld, type Code, type Tools } from './payment-world.ts';

const charge = (run: Run, { post }: Tools): Promise<unknown> =>
  run.step('charge', post('charge'), { undo: post('refund') });
const ship = (run: Run, { post }: Tools): Promise<unknown> => run.step('ship', post('ship'), { irreversible: true });
const mail = (run: Run, { sdk }: Tools, name = 'mail'): Promise<unknown> =>
  run.step(name, () => sdk(name), { attempts: 3 });
const soldOut = (): Promise<never> => Promise.reject(new NonRetryableError('sold out'));

/** Returns a flow that makes these calls in turn. */
const flowOf =
  (...calls: Code[]): Code =>
  async (run, tools, input) => {
    for (const call of calls) await call(run, tools, input);
  };
const mailCall: Code = (run, tools) => mail(run, tools);
const packed: Code = (run) => run.waitFor('packed');

test('a step that uses up its attempts holds the run, and a retry continues there', async () => {
  const world = await PaymentWorld.start(flowOf(ship, mailCall), { mail: [503] });
  const { stop, reason } = await world.after('10s');
  expect([stop, reason]).toMatchObject([
    { kind: 'pointOfNoReturn', after: 'ship', step: 'mail' },
    expect.stringContaining('kvorum kit retry'),
  ]);
  await world.crash();
  await world.repair({ action: 'retry' });
  expect([(await world.after('10s')).state, world.count('mail')]).toEqual(['held', 6]);
  world.script['mail'] = ['ok'];
  expect([(await world.repair({ action: 'retry' })).state, world.bookings]).toEqual(['finished', ['ship', 'mail']]);
});

test('a retry after two days gives a step that was refused its 23 hours again', async () => {
  const world = await PaymentWorld.start(flowOf(ship, charge), { charge: [402, 503, 503, 503, 'ok'] });
  await world.cluster.jumpClocks('2d');
  await world.repair({ action: 'retry' });
  expect([(await world.after('40s')).state, world.bookings]).toEqual(['finished', ['ship', 'charge']]);
});

test('one retry continues all parallel steps that have used up their attempts', async () => {
  const both: Code = (run, tools) => Promise.all([mail(run, tools, 'a'), mail(run, tools, 'b')]);
  const world = await PaymentWorld.start(flowOf(ship, both), { a: [503], b: [503] });
  await world.after('10s');
  Object.assign(world.script, { a: ['ok'], b: ['ok'] });
  expect((await world.repair({ action: 'retry' })).state).toBe('finished');
});

test('an operator can settle the step that has failed', async () => {
  const world = await PaymentWorld.start(flowOf(charge, ship, mailCall), { mail: [503] });
  await world.after('10s');
  expect([(await world.settle('mail')).state, world.bookings]).toEqual(['finished', ['charge', 'ship']]);
});

test('a flow that catches the error goes on', async () => {
  const world = await PaymentWorld.start(
    flowOf(charge, ship, (run, tools) => mail(run, tools).catch(() => null)),
    { mail: [503] },
  );
  expect((await world.after('10s')).state).toBe('finished');
});

test('a retry does not repeat a step whose error has led to later steps', async () => {
  const apologize: Code = (run, tools) =>
    mail(run, tools).catch((error: unknown) =>
      run.step('voucher', tools.post('voucher')).then(() => Promise.reject(error as Error)),
    );
  const world = await PaymentWorld.start(flowOf(charge, ship, apologize), { mail: [503] });
  await world.after('10s');
  expect([(await world.repair({ action: 'retry' })).state, world.count('mail')]).toEqual(['held', 3]);
});

for (const [how, end, isCancelled] of [
  ['throws', 'failed', false],
  ['is cancelled', 'cancelled', true],
] as const) {
  const stopped = async (...calls: Code[]): Promise<PaymentWorld> => {
    const world = await PaymentWorld.start(flowOf(...calls, isCancelled ? packed : soldOut));
    if (isCancelled) await world.repair({ action: 'cancel' });
    return world;
  };

  test(`a run that ${how} is held before any undo, until an operator releases them`, async () => {
    const world = await stopped(charge, ship);
    await world.crash('2d');
    const { state, reason } = await world.order();
    expect([state, reason, world.bookings]).toEqual([
      'held',
      expect.stringContaining('kvorum kit undo'),
      ['charge', 'ship'],
    ]);
    const order = await world.repair({ action: 'undo' });
    expect([order.state, order.lastingSteps, world.bookings]).toEqual([end, ['ship'], ['charge', 'ship', 'refund']]);
  });

  test(`an operator can waive an undo of a run that ${how}`, async () => {
    const reserve: Code = (run, { post }) => run.step('reserve', post('reserve'), { undo: post('release') });
    const world = await stopped(reserve, charge, ship);
    expect((await world.settle('charge')).state).toBe('held');
    const order = await world.repair({ action: 'undo' });
    expect([order.state, order.lastingSteps, world.bookings.slice(3)]).toEqual([end, ['charge', 'ship'], ['release']]);
  });

  test(`a run without undos that ${how} ends`, async () => {
    expect((await (await stopped(ship)).order()).state).toBe(end);
  });

  test(`the open child of a run that ${how} is not cancelled before the release`, async () => {
    const parent = flowOf(
      (run) => void run.child(PART, 'payment', null).catch(() => null),
      (run) => run.sleep('2s'),
      ship,
      isCancelled ? packed : soldOut,
    );
    const world = await PaymentWorld.start(parent, {}, { child: flowOf(charge, packed) });
    await world.after('3s');
    if (isCancelled) await world.repair({ action: 'cancel' });
    expect([(await world.after('30s')).state, world.bookings]).toEqual(['held', ['charge', 'ship']]);
    expect([(await world.repair({ action: 'undo' })).state, world.bookings]).toEqual([
      end,
      ['charge', 'ship', 'refund'],
    ]);
  });
}

test('a deploy lets a run continue that has thrown, but not one that was cancelled', async () => {
  const world = await PaymentWorld.start(flowOf(charge, ship, soldOut));
  await world.deploy(flowOf(charge, ship, packed));
  expect((await world.after('2s')).state).toBe('waiting');
  expect((await world.repair({ action: 'cancel' })).stop).toMatchObject({ kind: 'pointOfNoReturn', isFinal: true });
  await expect(world.repair({ action: 'retry' })).rejects.toMatchObject({ code: 'ERR_CAS_FAILED' });
});

test('a refused irreversible step is no point of no return, and undo is refused without one', async () => {
  const world = await PaymentWorld.start(flowOf(charge, packed, ship), { ship: [422] });
  await expect(world.repair({ action: 'undo' })).rejects.toThrow('To undo an open run, cancel it');
  await world.send('packed');
  expect([(await world.after('2s')).state, world.bookings]).toEqual(['failed', ['charge', 'refund']]);
});

test.for([
  [{}, 'held'],
  [{ withoutEffect: true }, 'cancelled'],
] as const)(
  'a cancel waits for the outcome of an irreversible step, which is settled with %j',
  async ([decision, state]) => {
    const world = await PaymentWorld.start(flowOf(charge, ship), { ship: [503] });
    await world.repair({ action: 'cancel' });
    const count = world.count('ship');
    await world.crash();
    const { stop, reason } = await world.after('1m');
    expect([stop, world.count('ship'), world.bookings]).toMatchObject([
      { step: 'ship', obstacle: 'ended' },
      count,
      ['charge'],
    ]);
    expect(reason).toContain('kvorum kit settle --without-effect');
    expect([(await world.settle('ship', decision)).state, world.count('refund')]).toEqual([
      state,
      Number(state !== 'held'),
    ]);
  },
);

test.for([
  ['has succeeded', flowOf(ship), false, 'held'],
  ['has failed', flowOf(ship, soldOut), true, 'held'],
  ['has succeeded, and has an undo', flowOf(ship), true, 'failed'],
] as const)('a child with an irreversible step that %s', async ([, child, hasUndo, state]) => {
  const part: Code = (run, { post }) => run.child(PART, 'parcel', null, hasUndo ? { undo: post('recall') } : {});
  const world = await PaymentWorld.start(flowOf(charge, part, soldOut), {}, { child });
  expect([(await world.after('3s')).state, world.count('refund')]).toEqual([state, Number(state === 'failed')]);
});

test('a cancel does not reach a child while the code has not reached an open irreversible step', async () => {
  const begin = flowOf(
    (run) => void run.child(PART, 'payment', null).catch(() => null),
    (run) => run.sleep('2s'),
  );
  const bug: Code = (_run, _tools, input) => (input as { city: string }).city;
  const deploy = { child: flowOf(charge, packed) };
  const world = await PaymentWorld.start(flowOf(begin, ship), { ship: ['lost'] }, deploy);
  await world.after('20s');
  await world.deploy(flowOf(begin, bug, ship), deploy);
  await world.after('20s');
  await world.repair({ action: 'cancel' });
  expect([(await world.after('1m')).stop?.kind, world.bookings]).toEqual(['missingUndo', ['charge', 'ship']]);
  await world.deploy(flowOf(begin, ship), deploy);
  await world.after('15s');
  expect([(await world.settle('ship')).stop?.kind, world.bookings]).toEqual(['pointOfNoReturn', ['charge', 'ship']]);
});

test('the next round begins without a point of no return', async () => {
  const world = await PaymentWorld.start((run, tools, input) =>
    input === null ? ship(run, tools).then(() => run.continueAsNew(2)) : charge(run, tools).then(soldOut),
  );
  expect([(await world.order()).state, world.bookings]).toEqual(['failed', ['ship', 'charge', 'refund']]);
});

test('a restart repeats an effect only if the operator names its step', async () => {
  const steps = flowOf(
    (run) => run.step('read', () => 1),
    (run, { post }) => run.step('greet', post('greet'), { optional: true }),
    charge,
    (run, { post }) => run.step('notify', post('notify')),
    (run) => run.tx('count', () => 1),
    (run) => run.child(PART, 'a', null),
    soldOut,
  );
  const world = await PaymentWorld.start(steps, {}, { child: () => 1 });
  const repeat = ['notify', 'count', 'child/part/a'];
  expect((await world.after('2s')).lastingSteps).toEqual(repeat);
  await expect(world.repair({ action: 'restart', repeat: repeat.slice(1) })).rejects.toThrow(
    'would do so again: "notify".',
  );
  await world.app.run(({ shop, flow }) => shop.restart(flow, ORDER.id, { repeat }));
  await world.after('2s');
  expect(world.count('notify')).toBe(2);
});

test('a restart needs * for the steps that the record has no room for', async () => {
  const names = Array.from({ length: 300 }, (_, i) => `transfer ${i}`);
  const world = await PaymentWorld.start((run) =>
    Promise.all(names.map((name) => run.step(name, ({ key }) => key.length))).then(soldOut),
  );
  const { lastingSteps = [] } = await world.after('2s');
  await expect(world.repair({ action: 'restart', repeat: lastingSteps.slice(0, -1) })).rejects.toThrow('again: "*"');
});

test('settle waives the undo of the step that has failed, and does not declare the step as done', async () => {
  const world = await PaymentWorld.start(flowOf(ship, charge, mailCall), { charge: [402] });
  expect([(await world.settle('charge')).state, world.count('mail')]).toEqual(['held', 0]);
  expect([(await world.repair({ action: 'undo' })).state, world.count('refund')]).toEqual(['failed', 0]);
});

test('an operator can waive the undo of a child that was open when the run was held', async () => {
  const parent: Code = (run, tools) =>
    Promise.all([run.child(PART, 'a', null, { undo: tools.post('recall') }), ship(run, tools).then(soldOut)]);
  const world = await PaymentWorld.start(parent, {}, { child: (run) => run.sleep('5s') });
  expect((await world.after('10s')).state).toBe('held');
  await world.settle('child/part/a');
  expect([(await world.repair({ action: 'undo' })).state, world.bookings]).toEqual(['failed', ['ship']]);
});

test('an operator can waive the undo of a transaction after a cancel', async () => {
  const reserve: Code = (run) => run.tx('reserve', () => 1, { undo: () => undefined });
  const world = await PaymentWorld.start(flowOf(reserve, ship, packed));
  await world.repair({ action: 'cancel' });
  expect(await world.settle('reserve')).toMatchObject({ repairs: [{ action: 'cancel' }, { action: 'settle' }] });
});

test('the effect of a child that has failed is among the lasting steps of its parent', async () => {
  const child = flowOf((run, { post }) => run.step('notify', post('notify')), soldOut);
  const world = await PaymentWorld.start((run) => run.child(PART, 'a', null), {}, { child });
  expect((await world.after('3s')).lastingSteps).toEqual(['child/part/a']);
});

test('an operator sees and can waive an undo that a deploy has added', async () => {
  const rest = [ship, packed, soldOut];
  const world = await PaymentWorld.start(flowOf((run, { post }) => run.step('charge', post('charge')), ...rest));
  await world.deploy(flowOf(charge, ...rest));
  await world.send('packed');
  expect((await world.after('2s')).steps[0]).toMatchObject({ name: 'charge', hasUndo: true });
  await world.settle('charge');
  expect([(await world.repair({ action: 'undo' })).state, world.bookings]).toEqual(['failed', ['charge', 'ship']]);
});
