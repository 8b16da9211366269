import { request } from 'node:http';
import { Counter } from 'prom-client';
import { afterEach, beforeEach, expect, test } from 'vitest';

import type { Service } from '../../../src/kit/index.ts';
import { simCluster } from '../../../src/testing/index.ts';
import type { SimCluster } from '../../../src/testing/index.ts';
import { runWithSockets, simService } from '../sim.ts';
import { watchedDatabase } from './watched-database.ts';

let cluster: SimCluster;

beforeEach(async () => {
  cluster = await simCluster({ seed: 21 });
});
afterEach(() => cluster.close());

const run = <T>(promise: Promise<T>): Promise<T> => runWithSockets(cluster, promise);

async function get(service: Service, path: string): Promise<string> {
  const response = await fetch(`${service.healthUrl}${path}`);
  return `${response.status} ${(await response.text()).trim()}`;
}

test('an instance is ready from its start until it closes', async () => {
  const orders = simService(cluster, 'orders');
  const starting = orders.start({ address: '10.0.0.1:80', healthPort: 0 });
  await expect.poll(() => orders.healthUrl).toMatch(/^http:\/\/127\.0\.0\.1:\d+$/u);
  expect(await get(orders, '/healthz')).toBe('200 ok');
  expect(await get(orders, '/readyz')).toBe('503 the instance is starting');
  await run(starting);
  expect(await get(orders, '/readyz')).toBe('200 ok');

  const closing = orders.close();
  expect(await get(orders, '/readyz')).toBe('503 the instance is closing');
  expect(await get(orders, '/healthz')).toBe('200 ok');
  await run(closing);
  expect(orders.healthUrl).toBeNull();
});

test('without the cluster, an instance is ready if its transactions work', async () => {
  const database = watchedDatabase(cluster);
  const orders = simService(cluster, 'orders', { db: database.db, onError: () => undefined });
  const gateway = simService(cluster, 'gateway', { onError: () => undefined });
  await run(Promise.all([orders.start({ healthPort: 0 }), gateway.start({ healthPort: 0 })]));
  for (const node of cluster.nodes) node.pause();
  await cluster.advance(10_000);
  const late = simService(cluster, 'orders', { db: watchedDatabase(cluster).db, onError: () => undefined });
  const started = late.start({ healthPort: 0 });

  const lost = 'the instance has lost its lease and joins again';
  expect(await get(orders, '/readyz')).toBe(`200 ok, but ${lost}: transactions work, flows and events wait`);
  expect(await run(orders.tx(() => 'accepted'))).toBe('accepted');
  expect(await get(gateway, '/readyz')).toBe(`503 ${lost}`);
  await expect.poll(() => late.healthUrl).not.toBeNull();
  expect(await get(late, '/readyz')).toBe('503 the instance is starting');
  database.answer = () => Promise.reject(new Error('connection refused'));
  expect(await get(orders, '/readyz')).toBe('503 the database does not answer: connection refused');
  database.answer = () => Promise.resolve();

  for (const node of cluster.nodes) node.resume();
  await run(started);
  await cluster.advance(20_000);
  for (const service of [orders, gateway, late]) expect(await get(service, '/readyz')).toBe('200 ok');
  await run(Promise.all([orders, gateway, late].map((service) => service.close())));
});

test('an instance whose database fails or does not answer is not ready', async () => {
  const database = watchedDatabase(cluster);
  const orders = simService(cluster, 'orders', { db: database.db });
  await run(orders.start({ healthPort: 0 }));
  expect(await get(orders, '/readyz')).toBe('200 ok');

  database.answer = () => Promise.reject(new Error('connection refused'));
  expect(await get(orders, '/readyz')).toBe('503 the database does not answer: connection refused');

  const { promise, resolve } = Promise.withResolvers<void>();
  database.answer = () => promise;
  const asked = database.asked;
  const answers = Promise.all([get(orders, '/readyz'), get(orders, '/readyz')]);
  await expect.poll(() => database.asked).toBe(asked + 1);
  let isAnswered = false;
  void answers.then(() => (isAnswered = true));
  await expect
    .poll(async () => {
      await cluster.advance(2000);
      return isAnswered;
    })
    .toBe(true);
  expect(await answers).toEqual(Array(2).fill('503 the database has not answered within 2000 ms'));
  expect(database.asked).toBe(asked + 1);
  resolve();
  await expect.poll(() => get(orders, '/readyz')).toBe('200 ok');
  await run(orders.close());
});

test('an instance whose check waits behind transactions that succeed is ready', async () => {
  const database = watchedDatabase(cluster);
  const orders = simService(cluster, 'orders', { db: database.db });
  await run(orders.start({ healthPort: 0 }));
  const { promise, resolve } = Promise.withResolvers<void>();
  database.answer = () => promise;
  let answer: string | undefined;
  void get(orders, '/readyz').then((text) => (answer = text));
  await expect
    .poll(async () => {
      await cluster.advance(1000);
      await run(orders.tx(() => null));
      return answer;
    })
    .toBe('200 ok');
  resolve();
  await run(orders.close());
});

test('the metrics contain those of the kit and of the user', async () => {
  const orders = simService(cluster, 'orders');
  await run(orders.start({ healthPort: 0, healthHost: 'localhost' }));
  await cluster.advance(5000);
  new Counter({ name: 'orders_total', help: 'Accepted orders', registers: [orders.registry] }).inc(3);
  const metrics = await get(orders, '/metrics');
  expect(metrics).toMatch(/^200 /u);
  expect(metrics).toMatch(/^kvorum_kit_shards 256$/mu);
  expect(metrics).toMatch(/^orders_total 3$/mu);
  expect(await get(orders, '/unknown')).toMatch(/^404 /u);
  expect(await fetch(`${orders.healthUrl}/healthz`, { method: 'POST' })).toMatchObject({ status: 405 });
  await run(orders.close());
});

test.for([
  ['0.0.0.0', undefined, [401, 401, 401]],
  ['0.0.0.0', 'the-token-of-prometheus', [401, 401, 200]],
  ['127.0.0.1', 'the-token-of-prometheus', [401, 401, 200]],
] as const)('at %s with the token %s, only the probes need no token', async ([healthHost, metricsToken, expected]) => {
  const orders = simService(cluster, 'orders');
  await run(orders.start({ healthPort: 0, healthHost, metricsToken }));
  const statuses: number[] = [];
  for (const authorization of ['', 'Bearer a-wrong-token', 'Bearer the-token-of-prometheus']) {
    statuses.push((await fetch(`${orders.healthUrl}/metrics`, { headers: { authorization } })).status);
  }
  expect(statuses).toEqual(expected);
  expect(await get(orders, '/healthz')).toMatch(/^200 /u);
  await run(orders.close());
});

test('a web page that uses the name of another machine cannot read the metrics', async () => {
  const orders = simService(cluster, 'orders');
  await run(orders.start({ healthPort: 0 }));
  const url = new URL('/metrics', orders.healthUrl!);
  const statusOf = (headers: Record<string, string>): Promise<number | undefined> =>
    new Promise((resolve, reject) => {
      request(url, { headers }, (response) => {
        response.resume();
        resolve(response.statusCode);
      })
        .on('error', reject)
        .end();
    });
  expect(await statusOf({ host: 'page.example', 'accept-language': 'en' })).toBe(403);
  expect(await statusOf({ host: `[::1]:${url.port}`, 'accept-language': 'en' })).toBe(200);
  expect(await statusOf({ host: 'orders.internal' })).toBe(200);
  await run(orders.close());
});

test('a port that is in use ends the start', async () => {
  const [first, second] = [simService(cluster, 'orders'), simService(cluster, 'orders')];
  await run(first.start({ healthPort: 0 }));
  const healthPort = Number(new URL(first.healthUrl!).port);
  await expect(run(second.start({ healthPort }))).rejects.toMatchObject({ code: 'ERR_ADDRESS_IN_USE' });
  await expect(simService(cluster, 'orders').start({ healthPort: 70_000 })).rejects.toMatchObject({
    code: 'ERR_INVALID_ARGUMENT',
  });
  await run(first.close());
});
