/** Tests flows on a cluster without faults. */
import { afterEach, beforeEach, expect, expectTypeOf, test } from 'vitest';

import { NonRetryableError } from '../../../src/kit/index.ts';
import type { Service } from '../../../src/kit/index.ts';
import { simCluster } from '../../../src/testing/index.ts';
import type { SimCluster } from '../../../src/testing/index.ts';
import { simService } from '../sim.ts';

let cluster: SimCluster;
let orders: Service;

beforeEach(async () => {
  cluster = await simCluster({ seed: 11, nodes: 1 });
  orders = simService(cluster, 'orders');
});

afterEach(async () => {
  await cluster.run(orders.close());
  cluster.close();
});

const start = async (): Promise<void> => {
  await cluster.run(orders.start());
  await cluster.advance(5000);
};

test('a run returns its result, also when it is executed again', async () => {
  const calls: string[] = [];
  const checkout = orders.flow('checkout', async (run, order: { total: number }) => {
    const charged = await run.step('charge', ({ key }) => {
      calls.push(key);
      return order.total;
    });
    return { charged };
  });
  await start();
  const first = cluster.run(orders.execute(checkout, '42', { total: 7 }));
  expectTypeOf(first).resolves.toEqualTypeOf<{ charged: number }>();
  expect(await first).toEqual({ charged: 7 });
  expect(await cluster.run(orders.execute(checkout, '42', { total: 7 }))).toEqual({ charged: 7 });
  expect(calls).toEqual([expect.stringMatching(/^orders\/checkout\/42\/\w{16}\/charge$/u)]);
});

test('a failed run undoes its steps in reverse order, and execute rejects with the failure', async () => {
  const log: string[] = [];
  const undone = (name: string): { undo: () => void } => ({ undo: () => void log.push(`undo ${name}`) });
  const checkout = orders.flow('checkout', async (run) => {
    await run.step('reserve', () => void log.push('reserve'), undone('reserve'));
    await run.step('charge', () => void log.push('charge'), undone('charge'));
    throw new NonRetryableError('not packed');
  });
  await start();
  const failure = await cluster.run(orders.execute(checkout, '1').catch((error: unknown) => error));
  expect(failure).toBeInstanceOf(NonRetryableError);
  expect(failure).toMatchObject({ message: 'not packed' });
  expect(log).toEqual(['reserve', 'charge', 'undo charge', 'undo reserve']);
});

test('messages before and after the wait arrive once, in order; a timeout returns null', async () => {
  const collect = orders.flow('collect', async (run) => {
    const got: unknown[] = [];
    for (let i = 0; i < 3; i++) got.push((await run.waitFor('item'))?.data);
    got.push(await run.waitFor('item', { timeout: '10s' }));
    await run.sleep('20s');
    return got;
  });
  await start();
  await cluster.run(orders.send(collect, 'a', 'item', 'early'));
  await cluster.run(orders.startRun(collect, 'a'));
  await cluster.advance(100);
  await cluster.run(orders.send(collect, 'a', 'item', 'second'));
  await cluster.run(orders.send(collect, 'a', 'item', 'third'));
  const before = cluster.now;
  expect(await cluster.run(orders.execute(collect, 'a'))).toEqual(['early', 'second', 'third', null]);
  expect(cluster.now - before).toBeGreaterThan(30_000 - 200);
  const late = orders.send(collect, 'a', 'item').catch((error: unknown) => error);
  expect(await cluster.run(late)).toMatchObject({ code: 'ERR_RUN_FINISHED' });
});
