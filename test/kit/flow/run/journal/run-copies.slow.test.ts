/** A run waits for its rows in the database, which keep a restore from executing it again. */
import { describe, expect, test } from 'vitest';

import { KvorumError, service } from '../../../../../src/kit/index.ts';
import { ID, LedgerWorld, type Code } from '../../ledger-world.ts';

describe('a finished id', () => {
  const expire = ({ cluster }: LedgerWorld) => cluster.run(cluster.client().deleteRange({ prefix: 'kit/s/orders/d/' }));
  const execute = (world: LedgerWorld, id: string, input: number) =>
    world.call(({ orders, flow }) => orders.execute(flow, id, input));

  test('is reported, and does not run again', async () => {
    const world = await LedgerWorld.create();
    let charges = 0;
    await world.up((orders) => orders.flow('checkout', (run) => run.step('charge', () => ++charges)));
    await execute(world, ID, 1);
    await expire(world);
    await world.cluster.advance('1s');
    expect([...world.doubts]).toEqual([]);
    expect(await execute(world, ID, 1)).toBe(1);
    await world.cluster.advance('1s');
    expect([...world.doubts, ...world.reports]).toEqual(['repeated_id']);
  });

  test('runs again for a restart and for its own parent, but not for another parent', async () => {
    const world = await LedgerWorld.create();
    await world.up((orders) => {
      const child = orders.flow('pay', (run) => run.step('pay', world.effect('pay')));
      return orders.flow('checkout', async (run, input: number) => {
        await run.child(child, 'payment', null);
        if (input === 1) throw new Error('sold out');
        if (input === 2) run.continueAsNew(3);
      });
    });
    await expect(execute(world, ID, 1)).rejects.toThrow('sold out');
    await expire(world);
    await expect(execute(world, ID, 1)).rejects.toThrow('sold out');
    await world.call(({ orders, flow }) => orders.restart(flow, ID, { input: 2, repeat: ['child/pay/payment'] }));
    await execute(world, ID, 2);
    await expire(world);
    await expect(execute(world, 'other', 3)).rejects.toSatisfy((error) => KvorumError.is(error, 'ERR_CAS_FAILED'));
    expect(world.effects).toEqual(['pay', 'pay', 'pay']);
  });
});

describe('a late copy', () => {
  async function waiting() {
    const world = await LedgerWorld.create();
    const code: Code = (orders) =>
      orders.flow('checkout', async (run) => {
        await run.waitFor('wake');
        await run.step('pay', world.effect('pay'));
      });
    await world.up(code);
    await world.start();
    return { world, code };
  }

  test('is reported, and its run waits for it', async () => {
    const { world } = await waiting();
    world.intercept = () => Promise.reject(world.outage);
    await world.wake();
    await world.cluster.advance('2s');
    expect([...world.doubts, ...world.effects]).toEqual(['late_copy']);
    world.intercept = () => null;
    await world.cluster.advance('6s');
    expect((await world.order()).state).toBe('finished');
  });

  test('holds up no handoff', async () => {
    const { world, code } = await waiting();
    world.intercept = (statement) => (String(statement).includes('changed') ? new Promise(() => undefined) : null);
    await world.wake();
    await world.cluster.advance('1s');
    const before = world.now;
    await world.down();
    expect(world.now - before).toBeLessThan(5000);
    expect(world.effects).toEqual([]);
    world.intercept = () => null;
    await world.up(code);
    expect(world.effects).toEqual(['pay']);
  });

  test('a run does not act on a commit that the cluster has lost before its copy', async () => {
    const { world, code } = await waiting();
    const snapshot = await world.snapshot();
    world.intercept = () => Promise.reject(world.outage);
    await world.wake();
    await world.cluster.advance('2s');
    // The owner has not noticed the restore when the database returns.
    await world.replaceKeys(snapshot);
    world.intercept = () => null;
    await world.cluster.advance('12s');
    expect(world.effects).toEqual([]);
    // A real restore also ends its ownership, so it writes nothing more.
    world.crash();
    await world.up(code);
    await world.wake();
    await world.cluster.advance('12s');
    expect(world.effects).toEqual(['pay']);
  });

  test.each(['kit_journals', 'kit_runs'])('a run waits while %s refuses its row', async (table) => {
    const { world } = await waiting();
    world.exec(`create trigger refuse before insert on ${table} begin select raise(abort, 'refused'); end`);
    await world.wake();
    await world.cluster.advance('2s');
    expect([(await world.order()).state, world.effects.length]).toEqual(['running', table === 'kit_runs' ? 1 : 0]);
    world.exec('drop trigger refuse');
    await world.cluster.advance('6s');
    expect(world.rows('kit_runs')).toHaveLength(1);
  });
});

test.each([
  { keepRuns: '1m', report: 'ended, perhaps without reading its message paid' },
  { keepRuns: '30d', report: 'ended without reading its message paid' },
])(
  'a message for an ended run that a restore has brought back is reported (keepRuns: $keepRuns)',
  async ({ report, ...options }) => {
    const world = await LedgerWorld.create();
    const code: Code = (orders) => orders.flow('checkout', (run) => run.waitFor('paid', { timeout: '2s' }));
    await world.up(code, options);
    await world.start();
    const snapshot = await world.snapshot();
    await world.cluster.advance('3s');
    await world.cluster.jumpClocks('10h');
    await world.cluster.advance('2s');
    await world.restore(snapshot);
    await world.cluster.startProcess(async (given) => {
      const producer = service('orders', given);
      await producer.start({ producer: true });
      await producer.send({ name: 'checkout' }, ID, 'paid');
    });
    await world.up(code, options);
    expect(await world.order()).toMatchObject({ state: 'finished', result: null });
    expect([...world.doubts]).toEqual([]);
    expect(world.reports).toEqual([`KvorumError: the run has ${report}`]);
  },
);

test('a start for an ended run that a restore has brought back is reported', async () => {
  const world = await LedgerWorld.create();
  const code: Code = (orders) => orders.flow('checkout', (run) => run.waitFor('paid', { timeout: '2s' }));
  await world.up(code);
  await world.start();
  const snapshot = await world.snapshot();
  await world.cluster.advance('5s');
  await world.restore(snapshot);
  // The start reaches the cluster before the owner has learnt of the end.
  const lookUp = (): Promise<never> => Promise.reject(world.outage);
  world.intercept = (statement) => (String(statement).includes('union all select 0, 0') ? lookUp() : null);
  await world.up(code);
  await world.start();
  world.intercept = () => null;
  await world.cluster.advance('15s');
  expect(world.reports.filter((text) => text.includes('this start has no effect'))).toHaveLength(1);
});

test.each([true, false])('a start that a restore repeats is reported if it came late (%s)', async (isLate) => {
  const world = await LedgerWorld.create();
  const code: Code = (orders) => orders.flow('checkout', (run) => run.step('charge', world.effect('charge')));
  await world.up(code);
  const snapshot = await world.snapshot();
  if (isLate) await world.call(({ orders, flow }) => orders.execute(flow, ID, 1));
  await world.cluster.advance('1s');
  await world.start();
  await world.restore(snapshot);
  await world.up(code);
  await world.cluster.advance('15s');
  expect([(await world.order()).state, world.effects]).toEqual(['finished', ['charge']]);
  expect(world.doubts.has('repeated_id')).toBe(isLate);
});
