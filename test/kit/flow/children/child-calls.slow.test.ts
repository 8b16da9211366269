/** `run.child` and `run.children`, as the function of a flow and an operator see them. */
import { expect, expectTypeOf, test } from 'vitest';

import { showRun } from '../../../../cmd/output/run-output.ts';
import { NonRetryableError } from '../../../../src/kit/index.ts';
import type { Run } from '../../../../src/kit/index.ts';
import { PAYOUT, PAYROLL, PayrollWorld, statusesOf, wages } from './payroll-world.ts';

const codeOf = (promise: Promise<unknown>): Promise<unknown> => promise.catch(({ code }: { code: string }) => code);

test('a parent gets the result or error of each child once, and both link to each other', async () => {
  const world = await PayrollWorld.begin(async (run) => {
    const first = await run.child(PAYOUT, 'ada', 'continues');
    expectTypeOf(first).toEqualTypeOf<string>();
    const second = await run.child(PAYOUT, 'bob', 'refused').catch((error) => NonRetryableError.is(error));
    const all = await run.children('pay', PAYOUT, [...wages(1), { id: 'cy', input: 'refused' }]);
    const none = await run.children('nobody', PAYOUT, []);
    return [first, second, statusesOf(all), none, await run.child(PAYOUT, 'dan', 'waits')];
  });
  expect(await world.parent()).toMatchObject({ state: 'waiting' });
  expect(await world.child('dan')).toMatchObject({ state: 'waiting', parent: { flow: 'payroll', id: 'june' } });
  // The results of the children expire, and the parent is replayed.
  await world.cluster.run(world.cluster.client().deleteRange({ prefix: 'kit/s/hr/d/' }));
  await world.deploy();
  await world.go('dan');
  const outcomes = ['pay e0', 'NonRetryableError: cy has no account'];
  expect(await world.outcome()).toEqual(['pay ada', true, outcomes, [], 'pay dan']);
  expect([world.counts.requests, world.app.errors, await world.openKeys()]).toEqual([5, [], 0]);
  expect((await world.parent()).steps).toMatchObject([
    { name: 'child/payout/ada', type: 'child', state: 'finished', result: 'pay ada', children: { ids: ['ada'] } },
    { name: 'child/payout/bob', state: 'failed' },
    { name: 'pay', children: { flow: 'payout', count: 2, succeeded: 1, failed: 1, ids: ['cy', 'e0'] } },
    { name: 'nobody' },
    { name: 'child/payout/dan' },
  ]);
  expect(showRun(await world.parent())).toMatch(/2 children: 1 succeeded, 1 failed\n[^]*\npay +payout +cy\n/u);
  expect(showRun((await world.child('dan'))!)).toMatch(/^parent +payroll june$/mu);
});

test('a failed parent cancels its open children, and then undoes those that have succeeded', async () => {
  const world = await PayrollWorld.begin(async (run, own) => {
    const { reclaim } = own;
    await own.step(run, 'reserve');
    const list = [...wages(1), { id: 'ada', input: 'waits' } as const];
    await Promise.all([
      run.children('pay', PAYOUT, list, { undo: reclaim }),
      run.sleep('5s').then(() => run.child(PAYOUT, 'bob', 'refused', { undo: reclaim })),
    ]);
  });
  expect(String(await world.outcome())).toContain('bob has no account');
  expect(world.bookings.slice(3)).toEqual(['undo pay ada', 'reclaim pay e0', 'undo reserve']);
  expect([(await world.child('ada'))?.state, await world.openKeys()]).toEqual(['cancelled', 0]);
});

test('a parent that returns waits for its open children, and a cancel still reaches them', async () => {
  const world = await PayrollWorld.begin((run) =>
    Promise.race([run.child(PAYOUT, `${run.id}/ada`, 'waits'), run.sleep('1s').then(() => 'late')]),
  );
  await world.startRun('july');
  await world.deploy();
  await world.app.run((hr) => hr.cancel(PAYROLL, 'july'));
  await world.go('june/ada');
  expect(await world.outcome()).toBe('late');
  expect([world.bookings, await world.openKeys()]).toEqual([['pay june/ada', 'pay july/ada', 'undo pay july/ada'], 0]);
});

test('a parent continues as new after its children, and keeps none of their keys', async () => {
  const world = await PayrollWorld.begin((run, { bookings }) => {
    if (bookings.length === 2) return run.waitFor('close');
    void run.children('pay', PAYOUT, wages(1));
    return run.continueAsNew(null);
  });
  // The record and the wait.
  expect([world.bookings, await world.openKeys()]).toEqual([['pay e0', 'pay e0'], 2]);
});

test('a parent fails with a child that it does not await', async () => {
  const world = await PayrollWorld.begin((run) => void run.child(PAYOUT, 'bob', 'refused'));
  expect(String(await world.outcome())).toContain('bob has no account');
});

test('the id of another run or call is refused, and runs again after a restart of the parent', async () => {
  const world = await PayrollWorld.create(async (run) => {
    const taken = [await codeOf(run.child(PAYOUT, 'open', null)), await codeOf(run.child(PAYOUT, 'ended', null))];
    await run.children('first', PAYOUT, wages(1));
    throw new NonRetryableError(String([...taken, await codeOf(run.child(PAYOUT, 'e0', null))]));
  });
  await world.start();
  await world.app.run((hr) => hr.startRun(PAYOUT, 'open', 'waits').then(() => hr.execute(PAYOUT, 'ended', null)));
  const refusals = { message: 'ERR_CAS_FAILED,ERR_CAS_FAILED,ERR_CAS_FAILED' };
  expect(await world.outcome()).toMatchObject(refusals);
  await world.app.run((hr) => hr.restart(PAYROLL, 'june', { repeat: ['first'] }));
  expect(await world.outcome()).toMatchObject(refusals);
  expect(world.bookings.slice(2)).toEqual(['pay e0', 'pay e0']);
});

test.for<[string, (run: Run<null>) => Promise<unknown>, string]>([
  ['a child inside a step', (run) => run.step('s', () => run.child(PAYOUT, 'a', null)), 'inside of a step'],
  ['an id that occurs twice', (run) => run.children('twice', PAYOUT, [...wages(1), ...wages(1)]), 'twice'],
  ['a list without ids', (run) => run.children('ids', PAYOUT, ['a'] as never), 'id of a child'],
  ['too many children', (run) => run.children('many', PAYOUT, wages(20_001)), 'the limit is 20000'],
  ['a large input', (run) => run.children('input', PAYOUT, wages(1, '-'.repeat(5000) as never)), '4 KiB'],
  [
    'more single children than a journal holds',
    (run) => Promise.all(wages(1001).map(({ id }) => run.child(PAYOUT, id, null))),
    'more than 1000 steps',
  ],
])('%s holds the parent before any child pays', async ([, call, problem]) => {
  const world = await PayrollWorld.begin((run) => codeOf(call(run)));
  await world.cluster.advance('5s');
  const parent = await world.app.run((hr) => hr.run(PAYROLL, 'june'));
  expect(parent).toMatchObject({ state: 'held', stop: { kind: 'mistake', problem: expect.stringContaining(problem) } });
  expect(world.bookings).toEqual([]);
});

test('a child whose result is too large is held, and is not undone', async () => {
  const world = await PayrollWorld.begin((run) => run.children('result', PAYOUT, wages(1, 'large')));
  await world.cluster.advance('5s');
  const child = await world.app.run((hr) => hr.run(PAYOUT, 'e0'));
  expect([child?.state, child?.reason, world.bookings]).toEqual(['held', expect.stringContaining('4 KiB'), ['pay e0']]);
});

test('other children than those of the journal hold the parent, and a cancel reaches the begun ones', async () => {
  const code = (count: number) => (run: Run<null>) => run.children('pay', PAYOUT, wages(count, 'waits'));
  const world = await PayrollWorld.begin(code(2));
  expect((await world.parent()).steps).toMatchObject([{ state: 'open', children: { ids: ['e0', 'e1'] } }]);
  await world.deploy(code(3));
  await world.app.run((hr) => hr.send(PAYROLL, 'june', 'wake up'));
  await world.cluster.advance('1s');
  expect(await world.parent()).toMatchObject({
    state: 'held',
    reason: expect.stringMatching(/2 children/u) as unknown,
  });
  await world.cancel();
  expect(await world.outcome()).toMatchObject({ name: 'CancelledError' });
  expect(world.bookings.toSorted()).toEqual(['pay e0', 'pay e1', 'undo pay e0', 'undo pay e1']);
});

test('settle is refused while a child is open, and the undo of another flow gets no results', async () => {
  const world = await PayrollWorld.begin((run, { reclaim }) =>
    run.children('pay', PAYOUT, [...wages(1), { id: 'ada', input: 'hangs' }], { undo: reclaim }),
  );
  await world.deploy((run, { reclaim }) => run.children('pay', { name: 'voucher' }, [], { undo: reclaim as never }));
  await world.cancel();
  await world.cluster.advance('12s');
  const settle = (flow: typeof PAYROLL | typeof PAYOUT, id: string): Promise<unknown> =>
    world.app.run((hr) => hr.settle(flow, id, { step: 'pay', note: 'by hand' }));
  await expect(settle(PAYROLL, 'june')).rejects.toThrow('waits for child runs');
  await settle(PAYOUT, 'ada');
  await world.cluster.advance('12s');
  expect([(await world.parent()).state, world.bookings]).toEqual(['stuck', ['pay e0', 'pay ada']]);
});

test('an undo that fails for one child is done for the others, and can be settled', async () => {
  const undone: string[] = [];
  const undo = ({ id }: { readonly id: string }): unknown =>
    id === 'e1' ? Promise.reject(new Error('the account is closed')) : undone.push(id);
  const world = await PayrollWorld.begin(async (run) => {
    await run.children('pay', PAYOUT, wages(3), { undo });
    throw new NonRetryableError('wrong month');
  });
  await world.deploy();
  await world.app.run((hr) => hr.settle(PAYROLL, 'june', { step: 'pay', note: 'by hand' }));
  expect(String(await world.outcome())).toContain('wrong month');
  expect(undone).toEqual(['e0', 'e2']);
});

test.each(['veto', 'child'])('of a message and a child that end during a replay, the %s is first', async (first) => {
  let cacheMs = 0;
  const world = await PayrollWorld.begin(async (run, { cluster }) => {
    const veto = run.waitFor('veto').then(() => 'veto');
    await new Promise<void>((resolve) => void cluster.time.schedule(cacheMs, resolve));
    void run.child(PAYOUT, 'bob', 'waits');
    return await Promise.race([veto, run.child(PAYOUT, 'ada', 'waits').then(() => 'child')]);
  });
  cacheMs = 9000;
  await world.deploy();
  await world.go('bob');
  if (first === 'child') await world.go('ada');
  await world.app.run((hr) => hr.send(PAYROLL, 'june', 'veto'));
  if (first === 'veto') await world.go('ada');
  expect(await world.outcome()).toBe(first);
});
