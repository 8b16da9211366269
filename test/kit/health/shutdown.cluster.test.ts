import { once } from 'node:events';
import { createServer } from 'node:http';
import { connect } from 'node:net';
import type { AddressInfo } from 'node:net';
import { text } from 'node:stream/consumers';
import { fastify } from 'fastify';
import { afterEach, beforeEach, expect, test } from 'vitest';

import { sleep } from '../../../src/base/environment.ts';
import type { RequestServer, Service } from '../../../src/kit/index.ts';
import { simCluster } from '../../../src/testing/index.ts';
import type { SimCluster } from '../../../src/testing/index.ts';
import { kitEnvironment, runWithSockets, simService } from '../sim.ts';
import { watchedDatabase } from './watched-database.ts';

/** Time that a request takes. */
const WORK_MS = 300;
/** Interval at which the load balancer checks the instance. */
const PROBE_MS = 2000;

let cluster: SimCluster;
const errors: unknown[] = [];

beforeEach(async () => {
  cluster = await simCluster({ seed: 23 });
});
afterEach(() => {
  cluster.close();
  errors.length = 0;
});

const run = <T>(promise: Promise<T>): Promise<T> => runWithSockets(cluster, promise);
const wait = (ms: number): Promise<void> => sleep(kitEnvironment(cluster), ms);

/** Starts an HTTP server, which answers with the result of `work`. */
type Listen = (work: () => Promise<string>) => Promise<readonly [server: RequestServer, port: number]>;

const listenWithNode: Listen = async (work) => {
  const server = createServer((_, response) => {
    work().then(
      (text) => response.end(text),
      (error: unknown) => response.writeHead(500).end(String(error)),
    );
  });
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve));
  return [server, (server.address() as AddressInfo).port];
};

const listenWithFastify: Listen = async (work) => {
  const app = fastify();
  app.get('/', work);
  await app.listen({ host: '127.0.0.1', port: 0 });
  return [app, (app.server.address() as AddressInfo).port];
};

async function start(): Promise<Service> {
  const onError = (error: unknown): unknown => errors.push(error);
  const orders = simService(cluster, 'orders', { db: watchedDatabase(cluster).db, onError });
  await run(orders.start({ healthPort: 0 }));
  return orders;
}

test.each([
  ['a server of Node.js', listenWithNode],
  ['a fastify app', listenWithFastify],
])('%s answers each request of a shutdown', async (_, listen) => {
  const orders = await start();
  const [server, port] = await listen(async () => {
    await wait(WORK_MS);
    return await orders.tx(() => 'accepted');
  });
  const requests: Promise<string>[] = [];
  const send = async (): Promise<string> => (await fetch(`http://127.0.0.1:${port}/`)).text();
  /** Sends requests as long as the last check was successful. */
  const balanceLoad = async (): Promise<void> => {
    while ((await fetch(`${orders.healthUrl}/readyz`)).ok) {
      for (let ms = 0; ms < PROBE_MS; ms += 100) {
        requests.push(send());
        await wait(100);
      }
    }
  };
  const balanced = balanceLoad();
  await run(wait(500));
  const sent = requests.length;
  await run(Promise.all([orders.close({ server }), balanced]));
  expect(requests.length).toBeGreaterThan(sent + 10);
  expect(new Set(await Promise.all(requests))).toEqual(new Set(['accepted']));
  await expect(send()).rejects.toThrow('fetch failed');
  expect(errors).toEqual([]);
});

test('connections without a request are closed, and a request that arrives slowly is answered', async () => {
  const orders = await start();
  const [server, port] = await listenWithNode(() => Promise.resolve('accepted'));
  const [unused, slow] = [connect(port, '127.0.0.1'), connect(port, '127.0.0.1')];
  const isClosed = once(unused, 'close');
  slow.write('GET / HT');
  const answer = text(slow);
  await run(wait(100));
  const closing = orders.close({ server, delay: 0 });
  await run(isClosed);
  await run(wait(200));
  slow.write('TP/1.1\r\nhost: shop\r\n\r\n');
  await run(closing);
  expect(await answer).toMatch(/accepted$/u);
  expect(errors).toEqual([]);
});

test('a request that does not end is cut off, and the shards are handed over', async () => {
  const orders = await start();
  const [server, port] = await listenWithNode(() => new Promise(() => undefined));
  const request = fetch(`http://127.0.0.1:${port}/`).catch((error: unknown) => error);
  await run(wait(100));
  await run(orders.close({ server, delay: 0 }));
  expect(await request).toBeInstanceOf(TypeError);
  expect(errors).toEqual([expect.objectContaining({ code: 'ERR_TIMEOUT' })]);
  const { owners } = await cluster.run(cluster.client().shards('orders').get());
  expect(owners.every(({ lease }) => lease === null)).toBe(true);
});

test('a transaction works until the database is closed', async () => {
  const orders = await start();
  await run(orders.close());
  expect(await run(orders.tx(() => 'accepted'))).toBe('accepted');
  expect(() => orders.close({ delay: 'soon' })).toThrow('delay must be a duration');
});
