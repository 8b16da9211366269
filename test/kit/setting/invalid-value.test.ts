/** Tests that all instances use the same value while the stored value of a setting is invalid. */
import { afterEach, beforeEach, expect, test } from 'vitest';
import { z } from 'zod';

import type { Client } from '../../../src/client/index.ts';
import { simCluster } from '../../../src/testing/index.ts';
import type { SimCluster } from '../../../src/testing/index.ts';
import { simService } from '../sim.ts';

const KEY = 'kit/s/orders/s/vat';
const INITIAL = 19;

let cluster: SimCluster;
let client: Client;

beforeEach(async () => {
  cluster = await simCluster({ seed: 12, nodes: 1 });
  client = cluster.client();
});
afterEach(() => cluster.close());

async function start(name = 'orders') {
  const service = simService(cluster, name, { onError: () => undefined });
  const vat = service.setting('orders/vat', z.number(), INITIAL);
  await cluster.run(service.start());
  return { service, vat };
}

async function store(...values: readonly string[]): Promise<void> {
  for (const value of values) await cluster.run(client.put(KEY, value));
  await cluster.advance(100);
}

async function compact(): Promise<void> {
  const { revision } = await cluster.run(client.put('other', ''));
  await cluster.run(client.compact(revision));
}

test.each([
  { history: ['7', '21', '"22 %"'], expected: 21 },
  { history: ['21', '"22 %"', 'not JSON', '{}'], expected: 21 },
  { history: ['"22 %"', '{}'], expected: INITIAL },
])('an instance that starts after the values $history uses $expected', async ({ history, expected }) => {
  await store(...history);
  expect((await start()).vat.value).toBe(expected);
});

test('a value from before a deletion is not the last valid one', async () => {
  await store('21');
  await cluster.run(client.delete(KEY));
  await store('{}');
  expect((await start()).vat.value).toBe(INITIAL);
});

test.each(['orders', 'payments'])('the last valid value outlives the history and all instances of %s', async (name) => {
  const first = await start(name);
  await store('21', '{}');
  await cluster.run(first.service.close());
  await compact();
  await store('[]');
  expect((await start(name)).vat.value).toBe(21);
  // A service may not write the keys of another one.
  expect(await cluster.run(client.count({ prefix: `kit/s/${name}/fallback/` }))).toBe(1);
});

test('the start is refused if the last valid value is lost, until the setting is corrected', async () => {
  const first = await start();
  await store('7', '{}');
  await cluster.run(first.service.close());
  // The fallback of the earlier mistake, 7, is not the last valid value.
  await store('21', '[]');
  await compact();
  await expect(start()).rejects.toMatchObject({ code: 'ERR_CONFIG', message: expect.stringContaining(KEY) });
  await store('22');
  expect((await start()).vat.value).toBe(22);
});

test('a setting that is declared after the start gets the last valid value', async () => {
  await store('21', '{}');
  const { service } = await start('payments');
  await cluster.run(client.put('kit/s/bank/s/fee', '2'));
  await cluster.run(client.put('kit/s/bank/s/fee', '{}'));
  const late = [service.setting('orders/vat', z.number(), INITIAL), service.setting('bank/fee', z.number(), 1)];
  await cluster.advance(100);
  expect(late.map(({ value }) => value)).toEqual([21, 2]);
});

test('a correction that overtakes the search for the last valid value stays in use', async () => {
  const { vat } = await start();
  const changes: number[] = [];
  vat.onChange((value) => changes.push(value));
  await store('21', '{}', '22');
  expect(changes).toEqual([21, 22]);
});
