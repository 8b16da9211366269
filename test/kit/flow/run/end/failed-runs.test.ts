/** Tests the report of failed runs whose error no caller gets. */
import { afterEach, beforeEach, expect, test, vi } from 'vitest';

import { KvorumError } from '../../../../../src/errors.ts';
import { NonRetryableError } from '../../../../../src/kit/index.ts';
import type { KitErrorContext, Service } from '../../../../../src/kit/index.ts';
import { simCluster } from '../../../../../src/testing/index.ts';
import type { SimCluster } from '../../../../../src/testing/index.ts';
import { simService } from '../../../sim.ts';

let cluster: SimCluster;
let reports: (KitErrorContext & { readonly message: string })[];

beforeEach(async () => {
  cluster = await simCluster({ seed: 73, nodes: 1 });
  reports = [];
});

afterEach(() => cluster.close());

async function start(cron?: string, client = cluster.client()): Promise<Service> {
  const onError = (error: unknown, context: KitErrorContext): void => {
    reports.push({ ...context, message: (error as Error).message });
  };
  const orders = simService(cluster, 'orders', { cluster: client, onError });
  const decline = (): never => {
    throw new NonRetryableError('declined');
  };
  orders.flow('pay', async (run, isWrapped?: boolean) => {
    await run.step('reserve', () => 1, { undo: () => 1 });
    await run.step('notify', decline).catch(() => undefined);
    try {
      await run.step('charge', decline);
    } catch (cause) {
      throw isWrapped === true ? new Error('not paid', { cause }) : cause;
    }
  });
  orders.flow('late', async (run) => {
    await run.waitFor('end');
    decline();
  });
  orders.flow(
    'report',
    () => {
      throw new Error('no data');
    },
    { cron },
  );
  await cluster.run(orders.start());
  await cluster.advance(5000);
  return orders;
}

test('a failed run that was only started is reported once, with its flow, id and step', async () => {
  const orders = await start();
  await cluster.run(orders.startRun({ name: 'pay' }, '1'));
  await cluster.advance(1000);
  const charge = { part: 'flow pay, step charge', key: '1' };
  expect(reports).toEqual([{ ...charge, message: 'declined' }]);
  await cluster.run(orders.startRun({ name: 'pay' }, '2', true));
  await cluster.advance(1000);
  await cluster.run(orders.startRun({ name: 'report' }, '3'));
  await cluster.advance(1000);
  expect(reports.slice(1)).toEqual([
    { ...charge, key: '2', message: 'not paid' },
    { part: 'flow report', key: '3', message: 'no data' },
  ]);
  await cluster.run(orders.close());
});

test('a failed run of a schedule is reported', async () => {
  // The clock begins at 22:13:20.
  const orders = await start('14 22 * * *');
  await cluster.advance(60_000);
  expect(reports).toEqual([{ part: 'flow report', key: 'report@2023-11-14T22:14Z', message: 'no data' }]);
  await cluster.run(orders.close());
});

test('a failed run is not reported if a caller gets its error, on any instance', async () => {
  const instances = [await start(), await start()];
  await cluster.advance(10_000);
  for (const [i, orders] of instances.entries()) {
    for (const id of ['a', 'b', 'c', 'd'].map((name) => `${name}${i}`)) {
      await expect(cluster.run(orders.execute({ name: 'pay' }, id))).rejects.toThrow('declined');
    }
  }
  await cluster.advance(1000);
  expect(reports).toEqual([]);
  for (const orders of instances) await cluster.run(orders.close());
});

test.each(['waits', 'has given up', 'is gone'])(
  'a run fails that an instance has executed, which %s',
  async (state) => {
    const [starter, other] = [await start(), await start()];
    await cluster.advance(10_000);
    const late = { name: 'late' };
    // Each instance owns some of the runs, and `other` waits for all of them.
    const ids = Array.from({ length: 16 }, (_, i) => `${i}`);
    await cluster.run(Promise.all(ids.slice(8).map((id) => starter.startRun(late, id))));
    const caller = new AbortController();
    const options = { signal: caller.signal };
    const results = Promise.allSettled(ids.map((id) => other.execute(late, id, undefined, options)));
    await cluster.advance(1000);
    if (state === 'has given up') caller.abort();
    if (state === 'is gone') await cluster.run(other.close());
    await cluster.advance(1000);
    await cluster.run(Promise.all(ids.map((id) => starter.send(late, id, 'end'))));
    await cluster.advance(1000);
    const errors = (await results).map((result) => result.status === 'rejected' && (result.reason as Error).message);
    const isReported = !errors.includes('declined');
    expect(new Set(reports.map(({ key }) => key))).toEqual(new Set(isReported ? ids : []));
    expect(reports).toHaveLength(isReported ? ids.length : 0);
    expect(isReported).toBe(state !== 'waits');
    for (const orders of [starter, other]) await cluster.run(orders.close());
  },
);

test('the error of a run is reported if the caller got no answer to its start', async () => {
  const starter = await start();
  const client = cluster.client();
  const other = await start(undefined, client);
  await cluster.advance(10_000);
  const late = { name: 'late' };
  const ids = Array.from({ length: 8 }, (_, i) => `${i}`);
  const { txn } = client;
  const lost = vi.spyOn(client, 'txn').mockImplementation(async (...call) => {
    await txn.apply(client, call);
    throw new KvorumError('ERR_TIMEOUT', 'no answer', { outcome: 'unknown' });
  });
  const started = Promise.allSettled(ids.map((id) => other.execute(late, id)));
  await cluster.advance(100);
  lost.mockRestore();
  await cluster.run(started);
  await cluster.advance(1000);
  await cluster.run(Promise.all(ids.map((id) => starter.send(late, id, 'end'))));
  await cluster.advance(1000);
  expect(reports).toHaveLength(ids.length);
  expect(new Set(reports.map(({ key }) => key))).toEqual(new Set(ids));
  for (const orders of [starter, other]) await cluster.run(orders.close());
});

test('a call whose signal was aborted before does not count as the last caller', async () => {
  const [waiting, other] = [await start(), await start()];
  await cluster.advance(10_000);
  const late = { name: 'late' };
  const ids = Array.from({ length: 8 }, (_, i) => `${i}`);
  const results = Promise.allSettled(ids.map((id) => waiting.execute(late, id)));
  await cluster.advance(1000);
  const signal = AbortSignal.abort();
  await cluster.run(Promise.allSettled(ids.map((id) => other.execute(late, id, undefined, { signal }))));
  await cluster.advance(1000);
  await cluster.run(Promise.all(ids.map((id) => other.send(late, id, 'end'))));
  await cluster.run(results);
  await cluster.advance(1000);
  expect(reports).toEqual([]);
  for (const orders of [waiting, other]) await cluster.run(orders.close());
});
