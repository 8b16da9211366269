/** Tests services in simulated processes, as a user does. */
import { spawnSync } from 'node:child_process';
import path from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import fastify from 'fastify';
import { afterEach, expect, test } from 'vitest';

import type { Client } from '../../src/client/index.ts';
import { service } from '../../src/kit/index.ts';
import { simCluster } from '../../src/testing/index.ts';
import type { SimCluster } from '../../src/testing/index.ts';
import { SimBank, startOrders, statesOf } from './orders.ts';

const order = { id: '42', total: 900 };

let cluster: SimCluster;

afterEach(() => cluster.close());

test('a timeout of two days expires without two days of simulation', async () => {
  cluster = await simCluster({ seed: 51 });
  const bank = new SimBank(cluster);
  const app = await cluster.startProcess(startOrders, { db: cluster.database() });
  await app.run(({ place }) => place(order, 'click'));
  await cluster.advance('2s');
  expect(bank.bookings).toEqual(['/charges 900']);
  const paid = app.call(({ orders, checkout }) => orders.execute(checkout, order.id, order));
  const before = cluster.now;
  await cluster.skip('2d');
  await expect(cluster.run(paid)).rejects.toThrow('the order was not packed in time');
  expect(cluster.now - before).toBeLessThan(10_000);
  expect(bank.bookings).toEqual(['/charges 900', '/refunds 900']);
  expect(app.errors).toEqual([]);
});

test('another instance continues while the owner is paused, and the owner then changes nothing', async () => {
  cluster = await simCluster({ seed: 52, nodes: 1 });
  const bank = new SimBank(cluster);
  const db = cluster.database();
  const first = await cluster.startProcess(startOrders, { db });
  await first.run(({ place }) => place(order, 'click'));
  await cluster.until(() => bank.bookings.length === 1, 'the order is charged');
  first.pause();
  const second = await cluster.startProcess(startOrders, { db });
  await second.run(({ orders, checkout }) => orders.send(checkout, order.id, 'packed'));
  expect(await second.run(({ orders, checkout }) => orders.execute(checkout, order.id, order))).toBe('paid');
  first.resume();
  await cluster.advance('10s');
  expect(bank.bookings).toEqual(['/charges 900']);
  expect(statesOf(db)).toEqual({ 42: 'paid' });
});

test('a process that is cut off from the cluster accepts orders, which continue after that', async () => {
  cluster = await simCluster({ seed: 53, nodes: 1 });
  const bank = new SimBank(cluster);
  const db = cluster.database();
  const app = await cluster.startProcess(startOrders, { db });
  await cluster.advance('1s');
  app.disconnect();
  await app.run(({ place }) => place(order, 'click'));
  await cluster.advance('20s');
  expect([statesOf(db), bank.bookings]).toEqual([{ 42: 'open' }, []]);
  app.reconnect();
  await cluster.until(() => bank.bookings.length === 1, 'the order is charged');
});

test('orders wait while the cluster has no majority', async () => {
  cluster = await simCluster({ seed: 54 });
  const bank = new SimBank(cluster);
  const app = await cluster.startProcess(startOrders, { db: cluster.database() });
  for (const node of cluster.nodes.slice(1)) node.crash();
  await app.run(({ place }) => place(order, 'click'));
  await cluster.advance('20s');
  expect(bank.bookings).toEqual([]);
  await cluster.start();
  await cluster.until(() => bank.bookings.length === 1, 'the order is charged');
});

test('nothing of a process continues after its crash', async () => {
  cluster = await simCluster({ seed: 55, nodes: 1 });
  const log: string[] = [];
  cluster.serve('slow.example', async () => {
    await new Promise<void>((resolve) => void cluster.time.schedule(500, resolve));
    log.push('answered');
    return new Response('late');
  });
  const db = cluster.database();
  db.exec('create table log (text text)');
  const app = await cluster.startProcess(
    async (options, { fetch }) => {
      const orders = service('orders', options);
      await orders.start();
      const note = (text: string) => async (): Promise<void> => void log.push(text);
      void fetch('http://slow.example/').then(note('request'));
      options.environment?.after(500, () => log.push('timer'));
      void orders
        .tx(async (tx) => {
          await tx.query(`insert into log values ('in a transaction')`);
          await fetch('http://slow.example/');
        })
        .then(note('transaction'));
      return () => (options.cluster as Client).put('a', 'b').then(note('write'));
    },
    { db },
  );
  await cluster.advance(100);
  const call = app.call((write) => write(), { repeat: false });
  const waiting = app.call(() => 'answer');
  app.crash();
  await expect(call).rejects.toMatchObject({ code: 'ERR_CLOSED', outcome: 'unknown' });
  await cluster.advance('5s');
  // The requests had left the process.
  expect(log).toEqual(['answered', 'answered']);
  expect(db.prepare('select * from log').all()).toEqual([]);
  expect(await cluster.run(cluster.client().get('a'))).toBeNull();
  await expect(app.run(() => 1)).rejects.toMatchObject({
    code: 'ERR_CLOSED',
    message: 'process 1 is down: start it before',
  });
  await cluster.run(app.start());
  expect(await cluster.run(waiting)).toBe('answer');
});

test('services call each other by name, also with a framework of Node', async () => {
  cluster = await simCluster({ seed: 56, nodes: 1 });
  const payments = await cluster.startProcess(async (options, { serve }) => {
    const app = fastify();
    app.post('/charges', ({ body, headers }) => ({ body, key: headers['idempotency-key'] }));
    serve('payments-1:8080', async (request) => {
      const { method, url } = request;
      const headers = Object.fromEntries(request.headers);
      const { statusCode, payload } = await app.inject({
        method: method as 'POST',
        url,
        headers,
        payload: await request.text(),
      });
      return new Response(payload, { status: statusCode, headers: { 'content-type': 'application/json' } });
    });
    await service('payments', options).start({ address: 'payments-1:8080' });
  });
  const orders = await cluster.startProcess(async (options) => {
    const own = service('orders', options);
    const client = own.httpClient('payments', { timeout: '10s' });
    await own.start();
    return () => client.post('/charges', order, { idempotencyKey: 'k' });
  });
  expect(await orders.run((charge) => charge())).toMatchObject({ status: 200, body: { body: order, key: 'k' } });
  const charged = orders.call((charge) => charge());
  payments.crash();
  await cluster.run(payments.start());
  expect(await cluster.run(charged)).toMatchObject({ status: 200 });
});

test('a request to a host without a server fails, and does not leave the simulation', async () => {
  cluster = await simCluster({ seed: 57, nodes: 1 });
  cluster.serve('broken.example', () => Response.error());
  const app = await cluster.startProcess((_, { fetch }) => fetch);
  const failure = (url: string): Promise<unknown> => app.run((fetch) => fetch(url)).catch(({ cause }) => cause);
  expect(await failure('https://bank.example/')).toMatchObject({
    code: 'ECONNREFUSED',
    message: 'no simulated server at bank.example: provide it with cluster.serve()',
  });
  expect(await failure('https://broken.example/')).toMatchObject({ code: 'ECONNRESET' });
});

test('the same seed repeats a run', async () => {
  const story = async (seed: number): Promise<unknown[]> => {
    cluster = await simCluster({ seed });
    const bank = new SimBank(cluster);
    const app = await cluster.startProcess(startOrders, { db: cluster.database() });
    await app.run(({ place }) => place(order, 'click'));
    await cluster.until(() => bank.bookings.length === 1, 'the order is charged');
    app.crash();
    await cluster.run(app.start());
    await app.run(({ orders, checkout }) => orders.send(checkout, order.id, 'packed'));
    await app.run(({ orders, checkout }) => orders.execute(checkout, order.id, order));
    const facts = [cluster.now, cluster.time.executed];
    cluster.close();
    return facts;
  };
  expect(await story(58)).toEqual(await story(58));
  expect(await story(58)).not.toEqual(await story(59));
});

test('wrong use has stable error codes', async () => {
  cluster = await simCluster({ seed: 60, nodes: 1 });
  const invalid = { code: 'ERR_INVALID_ARGUMENT' };
  const memory = new DatabaseSync(':memory:');
  await expect(cluster.startProcess(() => 1, { db: memory })).rejects.toMatchObject(invalid);
  memory.close();
  await expect(cluster.skip('2 days')).rejects.toMatchObject(invalid);
  expect(() => cluster.serve('https://bank.example/', () => new Response())).toThrow(expect.objectContaining(invalid));
  cluster.serve('bank.example', () => 'no response' as never);
  expect(() => cluster.serve('bank.example', () => new Response())).toThrow(expect.objectContaining(invalid));
  const app = await cluster.startProcess((_, { fetch }) => fetch, { name: 'shop' });
  await expect(cluster.run(app.start())).rejects.toMatchObject({ ...invalid, message: 'shop is running' });
  await expect(app.run((fetch) => fetch('http://bank.example/'))).rejects.toMatchObject(invalid);
  const failing = cluster.startProcess(() => Promise.reject(new Error('no configuration')));
  await expect(failing).rejects.toThrow('no configuration');
  let starts = 0;
  const second = await cluster.startProcess(() => (++starts === 2 ? Promise.reject(new Error('no disk')) : starts));
  second.crash();
  const call = second.call((count) => count).catch(({ message }: Error) => message);
  await expect(cluster.run(second.start())).rejects.toThrow('no disk');
  expect(await call).toBe('no disk');
});

test('kvorum/testing does not load the kit', () => {
  cluster = { close: () => undefined } as SimCluster;
  const program = `
    import { registerHooks } from 'node:module';
    const urls = [];
    registerHooks({ load: (url, context, next) => (urls.push(url), next(url, context)) });
    await import('./src/testing/index.ts');
    console.log(urls.filter((url) => url.includes('/src/')).length, urls.filter((url) => url.includes('/src/kit/')));`;
  const { stdout, stderr } = spawnSync(process.execPath, ['--input-type=module', '--eval', program], {
    cwd: path.join(import.meta.dirname, '../..'),
    encoding: 'utf8',
  });
  expect(stderr).toBe('');
  expect(stdout).toMatch(/^\d{2,} \[\]\n$/u);
});
