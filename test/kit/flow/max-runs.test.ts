/** Tests the limit of unfinished runs. */
import { DatabaseSync } from 'node:sqlite';
import { afterEach, beforeEach, expect, test } from 'vitest';

import { runInContext } from '../../../src/kit/calls/call-context.ts';
import { startRun } from '../../../src/kit/flow/requests/requests.ts';
import type { Flow } from '../../../src/kit/flow/api/types.ts';
import { service, sqlite } from '../../../src/kit/index.ts';
import type { Service, ServiceOptions } from '../../../src/kit/index.ts';
import { ServiceKeys } from '../../../src/kit/keys.ts';
import type { KitContext } from '../../../src/kit/types.ts';
import { simCluster } from '../../../src/testing/index.ts';
import type { SimCluster } from '../../../src/testing/index.ts';
import { kitEnvironment, simService } from '../sim.ts';

let cluster: SimCluster;
let connection: DatabaseSync;
let orders: Service;
let reports: unknown[];
let flow: Flow<unknown, unknown>;
/** Ids of the runs that have begun, and the data of their messages. */
let begun: [string, unknown?][];

beforeEach(async () => {
  cluster = await simCluster({ seed: 61, nodes: 1 });
  connection = new DatabaseSync(':memory:');
  [reports, begun] = [[], []];
  await open();
});

afterEach(async () => {
  await cluster.run(orders.close());
  cluster.close();
  connection.close();
});

async function open(options: ServiceOptions = { maxRuns: 3 }): Promise<void> {
  const db = sqlite(connection, { environment: kitEnvironment(cluster) });
  orders = simService(cluster, 'orders', { db, onError: (error) => reports.push(error), ...options });
  flow = orders.flow('checkout', async (run) => {
    begun.push([run.id]);
    for (let i = 0; i < 2; i++) begun.push([run.id, (await run.waitFor('packed'))?.data]);
  });
  await cluster.run(orders.start());
  await cluster.advance(5000);
}

const startAll = (ids: readonly string[]): Promise<void> =>
  cluster.run(
    orders.tx((tx) => {
      for (const id of ids) tx.start(flow, id, null);
    }),
  );
const send = (id: string, data: number): Promise<void> =>
  cluster.run(orders.tx((tx) => tx.send(flow, id, 'packed', data)));
const idsOf = (): readonly string[] => begun.flatMap(([id, ...data]) => (data.length === 0 ? [id] : []));

test('starts above the limit wait in the outbox with their messages, and other messages continue', async () => {
  await startAll(['1', '2', '3', '4', '5', '6']);
  await cluster.advance(10_000);
  expect(idsOf().toSorted()).toEqual(['1', '2', '3']);
  expect(reports).toEqual([expect.objectContaining({ code: 'ERR_OVERLOADED', details: { limit: 3 } })]);
  // The run 5 has not started. A message in the cluster would end after 23 h.
  await send('5', 1);
  await cluster.advance(3000);
  expect(await keysOf('5')).toEqual([]);

  for (const data of [1, 2]) await send('2', data);
  await cluster.advance(5000);
  expect(idsOf().slice(3)).toEqual(['4']);

  // Another owner of the outbox continues.
  await cluster.run(orders.close());
  begun = [];
  await open();
  await send('5', 2);
  for (const id of ['1', '3', '4']) for (const data of [1, 2]) await send(id, data);
  await cluster.advance(5000);
  expect(begun.filter(([id]) => id === '5')).toEqual([['5'], ['5', 1], ['5', 2]]);
  expect(idsOf()).toContain('6');
  expect(connection.prepare("select id from kit_outbox where service = ''").all()).toEqual([]);
});

test('starts that wait begin after a deploy without the limit', async () => {
  await startAll(['1', '2', '3', '4', '5']);
  await cluster.advance(5000);
  expect(idsOf()).toHaveLength(3);
  await cluster.run(orders.close());
  begun = [];
  await open({});
  expect(idsOf().toSorted()).toEqual(['4', '5']);
});

/** Keys of a run in the cluster. */
async function keysOf(id: string): Promise<readonly unknown[]> {
  const prefix = new ServiceKeys('orders').run('checkout', id);
  return (await cluster.run(cluster.client().keys({ prefix }))).entries;
}

test('a run that another instance has started gets the messages that wait with another start of it', async () => {
  await startAll(['1', '2', '3', '4']);
  await cluster.advance(5000);
  await send('4', 1);
  await cluster.advance(1000);
  // By an instance that counts the runs for itself.
  const context = { client: cluster.client(), keys: new ServiceKeys('orders'), environment: kitEnvironment(cluster) };
  await cluster.run(startRun(context as KitContext, { flow: 'checkout', id: '4', input: null }));
  await send('4', 2);
  await cluster.advance(5000);
  expect(begun.filter(([id]) => id === '4')).toEqual([['4'], ['4', 1], ['4', 2]]);
});

test('a message waits with the start of its run that comes later in the same transaction', async () => {
  await startAll(['1', '2', '3']);
  await cluster.advance(5000);
  await cluster.run(
    orders.tx((tx) => {
      tx.send(flow, '4', 'packed', 1);
      tx.start(flow, '4', null);
    }),
  );
  await cluster.advance(3000);
  // A message in the cluster would end after 23 h.
  expect(await keysOf('4')).toEqual([]);
});

test('other starts are refused above the limit, except those that exist', async () => {
  for (const id of ['1', '2', '3']) await cluster.run(orders.startRun(flow, id));
  const refused = {
    code: 'ERR_OVERLOADED',
    outcome: 'none',
    message: expect.stringContaining('kvorum kit runs orders'),
  };
  const start = (id: string): Promise<unknown> =>
    cluster.run(orders.startRun(flow, id).catch((error: unknown) => error));
  expect(await start('4')).toMatchObject(refused);
  expect(await start('3')).toBeUndefined();
  for (const data of [1, 2]) await send('2', data);
  await cluster.advance(3000);
  expect(await cluster.run(orders.execute(flow, '2'))).toBeUndefined();
  expect(await start('4')).toBeUndefined();
  expect(await start('5')).toMatchObject(refused);
  await cluster.advance(10_000);
  expect(await start('5')).toMatchObject(refused);
});

test('starts with an invalid input take no room', async () => {
  for (const id of ['1', '2', '3']) {
    const starting = orders.startRun(flow, id, 1n);
    await expect(cluster.run(starting)).rejects.toMatchObject({ code: 'ERR_INVALID_ARGUMENT' });
  }
  await cluster.run(orders.startRun(flow, '4'));
});

test('a run that a transaction starts has the trace of the transaction', async () => {
  const trace = '00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01';
  await runInContext({ trace }, () => startAll(['1']));
  await cluster.advance(1000);
  const record = await cluster.run(cluster.client().get(new ServiceKeys('orders').run('checkout', '1')));
  expect(JSON.parse(record!.value)).toMatchObject({ trace });
});

test('an invalid limit is refused', () => {
  expect(() => service('orders', { maxRuns: 0 })).toThrow(expect.objectContaining({ code: 'ERR_INVALID_ARGUMENT' }));
});
