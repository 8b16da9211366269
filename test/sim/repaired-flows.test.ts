/** Repairs a run at each of its points, and crashes its owner during each repair. */
import { expect, test } from 'vitest';

import { KvorumError, NonRetryableError } from '../../src/kit/index.ts';
import { simCluster } from '../../src/testing/index.ts';
import type { SimCluster } from '../../src/testing/index.ts';
import { keysOf } from '../kit/flow/flow-app.ts';
import type { FlowApp } from '../kit/flow/flow-app.ts';
import { RepairWorld } from '../kit/flow/repair/repair-world.ts';
import type { OrderCode } from '../kit/flow/repair/repair-world.ts';
import { crashAtPoints } from '../support/crash-points.ts';

const LIMIT_MS = 120_000;
const SETTLE = { action: 'settle', step: 'charge', note: 'by phone' } as const;

const checkout: OrderCode = async ({ run, book }) => {
  await run.tx('reserve', (tx) => tx.query('insert into stock values (-1)'), {
    undo: (tx) => tx.query('insert into stock values (1)'),
  });
  await Promise.all([book('charge'), book('voucher')]);
  await run.sleep(20);
  await book('ship');
};

const soldOut: OrderCode = async ({ book }) => {
  await book('charge');
  throw new NonRetryableError('sold out');
};

async function start(world: RepairWorld, db?: ReturnType<SimCluster['database']>): Promise<FlowApp> {
  const app = await world.startProcess(db === undefined ? {} : { db });
  await app.run(({ orders, flow }) => orders.startRun(flow, '1', undefined));
  return app;
}

/** Cancels after `delayMs`, and checks the books. Resolves with the number of bookings. */
async function cancelAfter(cluster: SimCluster, delayMs: number): Promise<number | 'finished'> {
  const world = new RepairWorld(cluster, checkout);
  const db = cluster.database();
  db.exec('create table stock (change int)');
  const app = await start(world, db);
  await cluster.advance(delayMs);
  const answer = await world.repair({ action: 'cancel' }, LIMIT_MS).catch((error: unknown) => error);
  const { state, repairs } = await world.reaches('cancelled', 'finished');
  await cluster.advance(100);
  const stock = db
    .prepare('select change from stock')
    .all()
    .map(({ change }) => change);
  const booked = world.bookings.filter((name) => !name.startsWith('undo '));
  const undone = world.bookings.filter((name) => name.startsWith('undo ')).map((name) => name.slice('undo '.length));
  expect(new Set(world.bookings).size).toBe(world.bookings.length);
  expect(await keysOf(cluster, 'f/')).toEqual([]);
  expect(app.errors.filter((error) => !KvorumError.is(error, 'ERR_RUN_FINISHED'))).toEqual([]);
  if (state === 'finished') {
    expect([answer, stock, booked.length, undone]).toMatchObject([{ code: 'ERR_RUN_FINISHED' }, [-1], 3, []]);
    return state;
  }
  expect([answer, repairs.length]).toEqual([{ isApplied: true }, 1]);
  expect([[], [-1, 1]]).toContainEqual(stock);
  expect(undone).toEqual(expect.arrayContaining(booked));
  // No request of a step follows its undo.
  for (const name of booked)
    expect(world.requests.lastIndexOf(name)).toBeLessThan(world.requests.indexOf(`undo ${name}`));
  return booked.length;
}

test(
  'a cancel at each point of a run undoes all that has happened, or comes too late',
  async () => {
    const outcomes = new Set<number | 'finished'>();
    for (let delayMs = 0; !outcomes.has('finished'); delayMs += 3) {
      const cluster = await simCluster({ seed: delayMs, nodes: 1 });
      outcomes.add(await cancelAfter(cluster, delayMs).finally(() => cluster.close()));
    }
    expect([...outcomes]).toEqual(expect.arrayContaining([2, 3, 'finished']));
  },
  LIMIT_MS,
);

test(
  'a cancel survives crashes',
  async () => {
    await crashAtPoints((cluster) => cancelAfter(cluster, 0));
  },
  LIMIT_MS,
);

test(
  'settle beside a step that succeeds late has one outcome, with crashes',
  async () => {
    await crashAtPoints(async (cluster) => {
      const world = new RepairWorld(cluster, ({ book }) => book('charge'));
      world.answers.set('charge', { afterMs: 300 });
      await start(world);
      await cluster.until(() => world.requests.length > 0, 'the charge');
      const answer = await world.repair({ ...SETTLE, result: 'cash' }, LIMIT_MS).catch((error: unknown) => error);
      const { result, repairs } = await world.reaches('finished');
      expect([result, repairs.length]).toEqual(KvorumError.is(answer) ? ['charge is booked', 0] : ['cash', 1]);
      expect(world.bookings).toEqual(['charge']);
    });
  },
  LIMIT_MS,
);

test(
  'retry, settle of an undo and restart each take effect once, with crashes',
  async () => {
    await crashAtPoints(async (cluster) => {
      const world = new RepairWorld(cluster, soldOut);
      world.answers.set('undo charge', 'refused');
      await start(world);
      await cluster.until(() => world.requests.includes('undo charge'), 'the refund');
      await world.repair({ action: 'retry' }, LIMIT_MS);
      await world.repair(SETTLE, LIMIT_MS);
      expect((await world.reaches('failed')).repairs.map(({ action }) => action)).toEqual(['retry', 'settle']);
      world.code = ({ book }) => book('charge');
      await world.repair({ action: 'restart', repeat: ['charge'] }, LIMIT_MS);
      expect((await world.reaches('finished')).repairs).toMatchObject([{ action: 'restart' }]);
      expect(world.bookings).toEqual(['charge', 'charge']);
    });
  },
  LIMIT_MS,
);
