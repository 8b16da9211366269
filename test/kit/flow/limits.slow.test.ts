/** Tests schedules, limits and refusals of flows, and many runs at once. */
import { afterEach, beforeEach, expect, test, vi } from 'vitest';

import type { Service } from '../../../src/kit/index.ts';
import { shardOf } from '../../../src/kit/keys.ts';
import { simCluster } from '../../../src/testing/index.ts';
import type { SimCluster } from '../../../src/testing/index.ts';
import { simService } from '../sim.ts';

let cluster: SimCluster;
let orders: Service;

beforeEach(async () => {
  cluster = await simCluster({ seed: 13, nodes: 1 });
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
const failureOf = (promise: Promise<unknown>): Promise<unknown> =>
  cluster.run(promise.catch((error: unknown) => error));

test('a scheduled flow runs once for each time', async () => {
  const times: string[] = [];
  orders.flow('report', (run, time: string) => void times.push(`${run.id} ${time}`), { cron: '*/10 * * * * *' });
  await start();
  await cluster.advance(21_000);
  expect(times.slice(0, 2)).toEqual([
    'report@2023-11-14T22:13:30Z 2023-11-14T22:13:30.000Z',
    'report@2023-11-14T22:13:40Z 2023-11-14T22:13:40.000Z',
  ]);
  expect(new Set(times).size).toBe(times.length);
});

test('a run continues as new with an empty journal, and keeps its messages', async () => {
  const keys = new Set<string>();
  const count = orders.flow('count', async (run, sum: number): Promise<number> => {
    await run.step('add', ({ key }) => void keys.add(key));
    const next = await run.waitFor('number');
    return next?.data === 0 ? sum : run.continueAsNew(sum + Number(next?.data));
  });
  await start();
  await cluster.run(orders.startRun(count, 'a', 1));
  for (const number of [2, 3, 0]) await cluster.run(orders.send(count, 'a', 'number', number));
  expect(await cluster.run(orders.execute(count, 'a', 1))).toBe(6);
  expect(keys.size).toBe(3);
});

test('a run that exceeds a limit, or uses a name twice, says what to do', async () => {
  const many = orders.flow('many', async (run) => {
    await Promise.all(Array.from({ length: 1001 }, (_, i) => run.step(`step-${i}`, () => i)));
  });
  const twice = orders.flow('twice', async (run) => {
    for (const item of [1, 2]) await run.step('item', () => item);
  });
  const large = orders.flow('large', async (run) => {
    for (const item of [1, 2, 3]) await run.step(`item-${item}`, () => 'x'.repeat(400_000));
  });
  const messages = orders.flow('messages', async (run) => {
    for (let i = 0; i < 3; i++) await run.waitFor('item');
  });
  await start();
  for (let i = 0; i < 3; i++) await cluster.run(orders.send(messages, '1', 'item', 'x'.repeat(400_000)));
  for (const flow of [large, messages]) {
    const failure = await failureOf(orders.execute(flow, '1'));
    expect(failure).toMatchObject({ code: 'ERR_TOO_LARGE', message: expect.stringContaining('continueAsNew') });
  }
  for (const [flow, advice] of [
    [many, 'continueAsNew'],
    [twice, 'the name item before'],
  ] as const) {
    await cluster.run(orders.startRun(flow, '1'));
    await cluster.advance('5s');
    expect(await cluster.run(orders.run(flow, '1'))).toMatchObject({
      state: 'held',
      reason: expect.stringContaining(advice),
    });
  }
});

test.each([[10n], [() => 1], ['x'.repeat(1024 * 1024)]])('an input that cannot be stored is refused', async (input) => {
  const flow = orders.flow('any', (_run, _input: unknown) => 1);
  await start();
  expect(await failureOf(orders.execute(flow, '1', input))).toMatchObject({
    code: expect.stringMatching(/^ERR_(INVALID_ARGUMENT|TOO_LARGE)$/u),
  });
});

test('a thousand runs at once share commits', async () => {
  const flow = orders.flow('sum', async (run, number: number) => {
    const first = await run.step('first', () => number);
    return first + (await run.step('second', () => 1));
  });
  await start();
  const revision = async (): Promise<number> => (await cluster.run(cluster.client().list({ limit: 1 }))).revision;
  const before = await revision();
  const runs = Array.from({ length: 1000 }, (_, i) => orders.execute(flow, String(i), i));
  expect(await cluster.run(Promise.all(runs))).toEqual(runs.map((_, i) => i + 1));
  // A start is a commit of its caller. Alone, each run would need two more.
  expect((await revision()) - before).toBeLessThan(1500);
});

test('after an outage, an instance reads only some of the due runs at the same time', async () => {
  const client = cluster.client();
  const other = simService(cluster, 'orders');
  await cluster.run(other.start());
  const ids = Array.from({ length: 500 }, (_, i) => String(i));
  await cluster.run(Promise.all(ids.map((id) => other.startRun({ name: 'sum' }, id))));
  await cluster.run(other.close());
  const later = simService(cluster, 'orders', { cluster: client });
  const flow = later.flow('sum', () => 1);
  let reading = 0;
  let most = 0;
  const list = client.list.bind(client);
  vi.spyOn(client, 'list').mockImplementation(async (options) => {
    // Later shards are acquired meanwhile, which reads their marks and no run.
    if (!JSON.stringify(options).includes('/sum/')) return await list(options);
    most = Math.max(most, ++reading);
    try {
      return await list(options);
    } finally {
      reading--;
    }
  });
  await cluster.run(later.start());
  await cluster.run(Promise.all(ids.map((id) => later.execute(flow, id))));
  expect(most).toBeGreaterThan(10);
  expect(most).toBeLessThanOrEqual(64);
  await cluster.run(later.close());
});

test('an owner keeps only the newest results of a shard', async () => {
  const flow = orders.flow('quick', () => 1);
  await start();
  const ids = Array.from({ length: 120_000 }, (_, i) => `${i}`).filter((id) => shardOf(id) === 5);
  await cluster.run(Promise.all(ids.slice(0, 400).map((id) => orders.execute(flow, id))));
  expect(await cluster.run(cluster.client().count({ prefix: 'kit/s/orders/d/5/' }))).toBe(390);
});
