/** Runs the blocks of docs/workflows/recipes.md in simulated workers. */
import { stripTypeScriptTypes } from 'node:module';
import { compileFunction } from 'node:vm';
import { afterEach, beforeEach, expect, test } from 'vitest';

import { NonRetryableError, oneAtATime, service } from '../../src/kit/index.ts';
import type { Service } from '../../src/kit/index.ts';
import { simCluster } from '../../src/testing/index.ts';
import type { SimCluster } from '../../src/testing/index.ts';
import { readPage } from '../support/pages.ts';

let cluster: SimCluster;
let db: ReturnType<SimCluster['database']>;
let calls: string[];

beforeEach(async () => {
  cluster = await simCluster({ seed: 3, nodes: 1 });
  db = cluster.database();
  calls = [];
});

afterEach(() => cluster.close());

const note = (call: string): void => void calls.push(call);
const pause = (ms: number): Promise<void> => new Promise((resolve) => void cluster.time.schedule(ms, resolve));

/** Starts a worker with the block below a heading. `clients`: the names that the block uses. */
async function worker(
  heading: string,
  clients: object,
): Promise<<T>(call: (orders: Service) => Promise<T>) => Promise<T>> {
  const section = readPage('docs/workflows/recipes.md').split(`\n## ${heading}`)[1]!;
  const code = stripTypeScriptTypes(/```ts skip\n([^]*?)```/u.exec(section)![1]!);
  const app = await cluster.startProcess(
    async (options) => {
      const orders = service('orders', options);
      const names = { orders, NonRetryableError, oneAtATime, ...clients };
      Reflect.apply(compileFunction(code, Object.keys(names)), null, Object.values(names));
      await orders.start();
      return orders;
    },
    { db },
  );
  await cluster.advance('3s');
  return (call) => app.run(call);
}

async function passDays(...days: number[]): Promise<void> {
  for (const each of days) {
    await cluster.advance('1s');
    await cluster.skip(`${each}d`);
    await cluster.advance('12s');
  }
}

test('the waits of an order share its deadline', async () => {
  const call = await worker('A deadline', { bank: { charge: () => note('charge'), refund: () => note('refund') } });
  await call((orders) => orders.startRun({ name: 'order' }, '1'));
  await passDays(2);
  await call((orders) => orders.send({ name: 'order' }, '1', 'packed'));
  expect(calls).toEqual(['charge']);
  await passDays(1);
  expect(calls).toEqual(['charge', 'refund']);
});

test('a payment returns its redirect, and is closed with or without the webhook', async () => {
  const createPayment = (id: string): object => ({ id: `pay ${id}`, redirectUrl: `/3ds/${id}` });
  const call = await worker('A redirect', { bank: { createPayment, captureOrCancel: note } });
  for (const id of ['1', '2'])
    expect(await call((orders) => orders.execute({ name: 'authorization' }, id))).toBe(`/3ds/${id}`);
  await call((orders) => orders.send({ name: 'completion' }, '2', 'returned'));
  await cluster.advance('3s');
  expect(calls).toEqual(['pay 2']);
  await passDays(1);
  expect(calls).toEqual(['pay 2', 'pay 1']);
});

test('a small import ends long before a large one that began earlier', async () => {
  const rows = (file: string, from: number, count: number): string[] =>
    Array.from({ length: file === 'large' ? 60 : 3 }, (_, i) => `${file} ${i}`).slice(from, from + count);
  const store = (row: string): Promise<void> => pause(300).then(() => note(row));
  const call = await worker('An import', { files: { rows }, catalog: { store } });
  const imports = oneAtATime<object>('imports', { name: 'import' });
  for (const file of ['large', 'small']) await call((orders) => imports.add(orders, file, file, { file, from: 0 }));
  await cluster.until(() => calls.length === 63, 'all rows');
  expect(new Set(calls).size).toBe(63);
  expect(calls.findLastIndex((row) => row.startsWith('small'))).toBeLessThan(23);
});

test('an address that only a step loads is in neither the cluster nor the database', async () => {
  const welcome = (email: string): string => (note(email), email);
  const call = await worker('Personal data', {
    customers: { find: () => ({ email: 'ada@mail.test' }) },
    mail: { welcome },
  });
  await call((orders) => orders.execute({ name: 'welcome' }, '1', 'customer-7'));
  const { entries } = await cluster.run(cluster.client().list({ prefix: 'kit/' }));
  for (const stored of [entries, db.prepare('select * from kit_runs').all()]) {
    expect(JSON.stringify(stored)).toContain('customer-7');
    expect(JSON.stringify(stored)).not.toContain('ada@');
  }
  expect(calls).toEqual(['ada@mail.test']);
});
