/** Tests handlers that have to wait for a receiver, or that block the event loop. */
import { afterEach, beforeEach, expect, test } from 'vitest';

import { service, topic } from '../../../src/kit/index.ts';
import type { HttpClient, Service, Transaction } from '../../../src/kit/index.ts';
import { simCluster } from '../../../src/testing/index.ts';
import type { SimCluster, SimProcess, SimProcessOptions } from '../../../src/testing/index.ts';

const events = topic('orders', { paid: { type: 'object' } }, { key: 'order' });

let cluster: SimCluster;

beforeEach(async () => {
  cluster = await simCluster({ seed: 30, nodes: 1 });
});

afterEach(() => cluster.close());

function start(
  handler: (bank: HttpClient, tx: Transaction) => unknown,
  processOptions: SimProcessOptions = {},
): Promise<SimProcess<Service>> {
  return cluster.startProcess(async (options) => {
    const orders = service('orders', { ...options, publishes: [events] });
    const bank = orders.httpClient('bank', { url: 'https://bank.example' });
    orders.on(events.paid, (_event, tx) => handler(bank, tx));
    await orders.start();
    return orders;
  }, processOptions);
}

const publish = (app: SimProcess<Service>): Promise<void> =>
  app.run((orders) => orders.publish(events.paid, { order: '1' }));

/** Like a computation of 7 s: the function goes on before any timer or answer of its process. */
function compute(app: SimProcess<Service>): Promise<void> {
  app.pause();
  return new Promise((resolve) => {
    cluster.time.schedule(7000, resolve);
    cluster.time.schedule(7001, () => app.resume());
  });
}

test('a handler that gets Retry-After waits that long before each attempt', async () => {
  const calls: number[] = [];
  cluster.serve('bank.example', () => {
    calls.push(cluster.now);
    return new Response(null, { status: 429, headers: { 'retry-after': '20' } });
  });
  await publish(await start((bank) => bank.post('/charges')));
  await cluster.until(() => calls.length === 3, 'the third attempt begins');
  expect(Math.min(calls[1]! - calls[0]!, calls[2]! - calls[1]!)).toBeGreaterThanOrEqual(20_000);
});

test('a handler blocks the loop, and its transaction counts', async () => {
  const db = cluster.database();
  db.exec('create table invoices (id int)');
  let computed = 0;
  const app: SimProcess<Service> = await start(
    async (_bank, tx) => {
      computed++;
      await compute(app);
      await tx.query('insert into invoices values (1)');
    },
    { db },
  );
  await publish(app);
  await cluster.advance('30s');
  expect([computed, db.prepare('select * from invoices').all().length]).toEqual([1, 1]);
});

test('a handler without a database blocks the loop, and its event is parked with that cause', async () => {
  const app: SimProcess<Service> = await start(() => compute(app));
  await publish(app);
  await cluster.advance('45s');
  const { entries } = await cluster.run(cluster.client().list({ prefix: 'kit/s/orders/p/' }));
  expect(entries).toMatchObject([{ value: expect.stringContaining('blocked their event loop') }]);
});
