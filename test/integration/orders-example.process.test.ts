/**
 * Three instances of examples/orders get every request twice, while they are deployed and killed,
 * and while the leader is killed. Afterwards the books must agree.
 */
import type { ChildProcess } from 'node:child_process';
import { once } from 'node:events';
import path from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { expect, onTestFinished, test } from 'vitest';

import { PRICE_CENTS, type Order } from '../../examples/orders/shop.ts';
import { connect, json } from '../../src/client/index.ts';
import { Random } from '../../src/testing/random.ts';
import { spawnBound } from '../support/processes/bound-child.ts';
import { TEST_SEED } from '../support/seed.ts';
import { Cluster, freePorts } from '../support/processes/node-cluster.ts';
import { report } from '../support/processes/report.ts';
import { until } from '../../src/lab/until.ts';

const SERVER = path.join(import.meta.dirname, '../../examples/orders/server.ts');
const ITEMS = ['cup', 'mug'];
const CUSTOMERS = Array.from({ length: 12 }, (_, at) => `c${at}`);
const PIECES = 100_000;
const PAY_WITHIN_MS = 1500;
/** Orders between two faults. */
const ORDERS = 15;

test('the books of three instances agree after duplicates, a deploy and kills', { timeout: 240_000 }, async () => {
  const cluster = await Cluster.start();
  const endpoints = cluster.nodes.map(({ url }) => url);
  const ports = await freePorts(3);
  const random = new Random(TEST_SEED);
  const instances: ChildProcess[] = [];
  const stop = async (at: number, signal: NodeJS.Signals): Promise<void> => {
    const child = instances[at]!;
    if (child.kill(signal)) await once(child, 'exit');
  };
  const start = async (at: number): Promise<void> => {
    const variables = {
      PORT: String(ports[at]),
      PAY_WITHIN_MS: String(PAY_WITHIN_MS),
      KVORUM_ENDPOINTS: endpoints.join(),
    };
    const env = { ...process.env, ...variables };
    instances[at] = spawnBound([process.execPath, SERVER], { env, stdio: ['ignore', 'pipe', 'inherit'] });
    await once(instances[at].stdout!, 'data');
  };
  let isOver = false;
  onTestFinished(async () => {
    isOver = true;
    await Promise.all(instances.map((_, at) => stop(at, 'SIGKILL')));
  });
  await Promise.all(ports.map((_, at) => start(at)));

  /** Repeats a request until an instance decides. Resolves with null for a refusal. */
  const insist = async (route: string, key: string, body: object): Promise<Record<string, unknown> | null> => {
    for (let tries = 0; tries < 1000; tries++) {
      const init = { method: 'POST', headers: { 'content-type': 'application/json', 'idempotency-key': key } };
      const answer = await fetch(`http://127.0.0.1:${random.pick(ports)}${route}`, {
        ...init,
        body: JSON.stringify(body),
      })
        .then(async (response) => ({
          status: response.status,
          body: (await response.json()) as Record<string, unknown>,
        }))
        .catch(() => null);
      if (answer?.status === 200) return answer.body;
      if (answer?.status === 409) return null;
      expect(answer?.status ?? 500, JSON.stringify(answer)).toBeGreaterThanOrEqual(500);
      await delay(50);
    }
    throw new Error(`no instance has decided ${route}`);
  };
  let requests = 0;
  const post = async (route: string, body: object): Promise<Record<string, unknown> | null> => {
    const key = `r${++requests}`;
    const [one, other] = await Promise.all([insist(route, key, body), insist(route, key, body)]);
    expect(one).toEqual(other);
    return one;
  };

  for (const item of ITEMS) await post('/stock', { item, pieces: PIECES });
  const placed = new Map<string, string>();
  const wallets = new Map(CUSTOMERS.map((customer) => [customer, 0]));
  const credit = (customer: string, cents: number): unknown => wallets.set(customer, wallets.get(customer)! + cents);
  const shopping = Promise.all(
    CUSTOMERS.map(async (customer) => {
      for (; !isOver; await delay(random.float() * 200)) {
        const id = (await post('/orders', { customer, item: random.pick(ITEMS) }))?.['id'] as string | undefined;
        if (id === undefined) continue;
        placed.set(id, customer);
        if (random.chance(0.7)) {
          // Some payments race with the expiry.
          if (random.chance(0.3)) await delay(PAY_WITHIN_MS);
          const payment = { payment: id, order: id, cents: PRICE_CENTS + 100 };
          expect(await post('/webhooks/payment', payment)).toEqual({ booked: true });
          credit(customer, PRICE_CENTS + 100);
        }
        const [to, cents] = [random.pick(CUSTOMERS), random.between(1, 150)];
        if ((await post('/transfers', { from: customer, to, cents })) === null) continue;
        credit(customer, -cents);
        credit(to, cents);
      }
    }),
  );
  const someOrders = async (): Promise<void> => {
    const enough = placed.size + ORDERS;
    await Promise.race([shopping, until(() => placed.size >= enough, { what: `${ORDERS} orders` })]);
  };
  for (const [at, signal] of [
    [0, 'SIGTERM'],
    [1, 'SIGTERM'],
    [2, 'SIGTERM'],
    [0, 'SIGKILL'],
    [1, 'SIGKILL'],
  ] as const) {
    await someOrders();
    await stop(at, signal);
    if (signal === 'SIGTERM') expect(instances[at]!.exitCode).toBe(0);
    await start(at);
  }
  await someOrders();
  await (await cluster.leader()).kill('SIGKILL');
  await someOrders();
  isOver = true;
  await shopping;

  const client = connect(endpoints).with(json());
  onTestFinished(() => client.close());
  await until(async () => (await client.count({ prefix: 'open-orders/' })) === 0, {
    what: 'the expiry of unpaid orders',
  });
  const books = new Map<string, unknown>();
  for await (const { key, value } of client.entries({ end: 'kit/' })) books.set(key, value);
  for await (const { key, value } of client.entries({ start: 'kit0' })) books.set(key, value);
  const orders = [...books].filter(([key]) => key.startsWith('orders/')) as [string, Order][];
  expect(new Map(orders.map(([key, { customer }]) => [key.slice('orders/'.length), customer]))).toEqual(placed);
  const paid = orders.map(([, order]) => order).filter(({ state }) => state === 'paid');
  const expired = orders.filter(([, { state }]) => state === 'expired').length;
  report(`orders: seed ${TEST_SEED}, ${requests} requests, ${paid.length} orders paid, ${expired} expired`);
  expect([paid.length > 0, expired > 0, paid.length + expired]).toEqual([true, true, placed.size]);
  expect(books.get('revenue')).toBe(paid.length * PRICE_CENTS);
  for (const item of ITEMS)
    expect(books.get(`stock/${item}`)).toBe(PIECES - paid.filter((each) => each.item === item).length);
  for (const { customer } of paid) credit(customer, -PRICE_CENTS);
  expect(new Map(CUSTOMERS.map((customer) => [customer, books.get(`wallets/${customer}`) ?? 0]))).toEqual(wallets);
});
