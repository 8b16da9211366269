/** Instances of one service that have different handlers. */
import { afterEach, beforeEach, expect, test } from 'vitest';

import { KvorumError } from '../../../../src/errors.ts';
import { NonRetryableError, service, topic } from '../../../../src/kit/index.ts';
import { listParked } from '../../../../src/kit/topic/inspection.ts';
import { simCluster } from '../../../../src/testing/index.ts';
import type { SimCluster } from '../../../../src/testing/index.ts';
import { Books, byOrder, orderEvents } from './books.ts';
import type { Entry, Instance } from './books.ts';

const ORDERS = Array.from({ length: 12 }, (_, i) => `o${i}`);
const HISTORY = 'kit/s/books/handlers';

let cluster: SimCluster;

beforeEach(async () => {
  cluster = await simCluster({ seed: 7, nodes: 1 });
});

afterEach(() => cluster.close());

async function expectAllEntered(books: Books): Promise<void> {
  await cluster.until(() => books.entries.length >= books.published.length, 'all events');
  expect(byOrder(books.entries)).toEqual(byOrder(books.published));
}

async function counted(instance: Instance, result: string): Promise<number | undefined> {
  const { values } = await instance.run((books) => books.registry.getSingleMetric('kvorum_kit_events_total')!.get());
  return values.find(({ labels }) => labels['result'] === result)?.value;
}

test.each(['crashed', 'closed'])('events wait for a new version whose only instance has %s', async (end) => {
  const books = new Books(cluster);
  await books.start(['paid']);
  const next = await books.start(['paid', 'refunded']);
  if (end === 'crashed') next.crash();
  else await books.close(next);
  await cluster.advance('70s');
  for (const name of ['refunded', 'paid'] as const) await books.publish(name, ORDERS);
  await cluster.advance('70s');
  expect(books.entries).toEqual([]);
  expect(books.reports).toEqual([expect.stringContaining('kvorum kit drop books orders --event refunded')]);
  await cluster.run(next.start());
  await expectAllEntered(books);
});

test('an old instance that starts while the new version is down skips none of its events', async () => {
  const books = new Books(cluster);
  const old = await books.start(['paid']);
  const next = await books.start(['paid', 'refunded']);
  next.crash();
  await books.close(old);
  await books.publish('refunded', ORDERS);
  await cluster.run(old.start());
  await cluster.advance('15s');
  await cluster.run(next.start());
  await expectAllEntered(books);
});

test.each([
  ['without a version', [undefined, undefined, undefined]],
  ['to the old build', ['1', '2', '1']],
  ['by a reverted commit', ['1', '2', '3']],
])('after a rollback %s, events wait until their handler is back', async (_, [first, second, third]) => {
  const books = new Books(cluster);
  await books.close(await books.start(['paid'], { version: first }));
  await books.close(await books.start(['paid', 'refunded'], { version: second }));
  await books.start(['paid'], { version: third });
  for (const name of ['refunded', 'paid'] as const) await books.publish(name, ORDERS);
  await cluster.advance('70s');
  expect(books.entries).toEqual([]);
  expect(books.reports).toEqual([expect.stringContaining('kvorum kit drop books orders --event refunded')]);
  await books.start(['paid', 'refunded']);
  await expectAllEntered(books);
});

test('events that were dropped, or have never had a handler, are ignored and counted', async () => {
  const books = new Books(cluster);
  await books.close(await books.start(['paid', 'refunded']));
  await books.drop('refunded');
  const next = await books.start(['paid']);
  for (const name of ['refunded', 'audited', 'paid'] as const) await books.publish(name, ORDERS);
  await cluster.until(() => books.entries.length === ORDERS.length, 'the later events');
  expect([await counted(next, 'ignored'), books.reports]).toEqual([2 * ORDERS.length, []]);
});

test('one drop also gives up the events that are parked behind other events', async () => {
  const books = new Books(cluster);
  await books.close(await books.start(['paid', 'refunded']));
  await books.start(['paid']);
  for (const name of ['refunded', 'paid', 'refunded', 'paid'] as const) await books.publish(name, ORDERS);
  await cluster.advance('15s');
  await books.drop('refunded');
  await cluster.advance('15s');
  expect(byOrder(books.entries)).toEqual(byOrder(books.published.filter(({ name }) => name === 'paid')));
});

test('parked events stay if the cluster has lost the history of their handler', async () => {
  const books = new Books(cluster);
  await books.close(await books.start(['paid', 'refunded']));
  const old = await books.start(['paid']);
  await books.publish('refunded', ORDERS);
  await cluster.advance('15s');
  await books.close(old);
  await cluster.run(cluster.client().delete(HISTORY));
  await cluster.run(old.start());
  await cluster.advance('15s');
  await books.start(['paid', 'refunded']);
  await expectAllEntered(books);
});

test.each([
  ['the first attempt of the owner', ['refunded'], 1],
  ['a retry of the owner', ['refunded'], 2],
  ['an attempt of a delegate', ['paid'], 1],
] as const)('a NonRetryableError in %s leaves the event to an operator at once', async (_, names, last) => {
  const books = new Books(cluster);
  const attempts = new Map<string, number>();
  const before = ({ order }: Entry): never => {
    attempts.set(order, (attempts.get(order) ?? 0) + 1);
    throw attempts.get(order)! < last ? new Error('the bank is closed') : new NonRetryableError('no such account');
  };
  await books.start(names, { before });
  await books.start(['refunded'], { before });
  await cluster.advance('10s');
  await books.publish('refunded', ORDERS);
  await cluster.advance('90s');
  expect([...attempts.values()]).toEqual(ORDERS.map(() => last));
  const parked = await cluster.run(listParked(cluster.client(), 'books'));
  expect(parked).toMatchObject(ORDERS.map(() => ({ due: null, error: 'no such account' })));
});

test('a handler is tried again after a response such as 401', async () => {
  const books = new Books(cluster);
  const cause = new KvorumError('ERR_HTTP_RESPONSE', 'the token has expired', { details: { status: 401 } });
  let attempts = 0;
  await books.start(['paid'], {
    before: () => {
      if (++attempts === 1) throw new NonRetryableError(cause.message, { cause });
    },
  });
  await books.publish('paid', ['o1']);
  await expectAllEntered(books);
});

test('an operator gives up the events of a version that does not return', async () => {
  const books = new Books(cluster);
  await books.start(['paid']);
  (await books.start(['paid', 'refunded'])).crash();
  await books.publish('refunded', ORDERS);
  await cluster.advance('15s');
  expect(await books.parkedKeys()).toBe(ORDERS.length);
  await books.drop('refunded');
  for (const name of ['refunded', 'paid'] as const) await books.publish(name, ORDERS);
  await cluster.until(() => books.entries.length === ORDERS.length, 'the later events');
  expect(books.reports).toEqual([]);
});

test.each(['with', 'without'])('two programs of one service get all their events, %s a database', async (variant) => {
  const books = new Books(cluster, variant === 'with');
  const sales = await books.start(['paid']);
  await books.start(['refunded']);
  await cluster.advance('10s');
  for (const name of ['paid', 'refunded', 'paid'] as const) await books.publish(name, ORDERS);
  await expectAllEntered(books);
  await books.close(sales);
  for (const name of ['paid', 'refunded'] as const) await books.publish(name, ORDERS);
  await cluster.advance('10s');
  await cluster.run(sales.start());
  await expectAllEntered(books);
  expect(books.reports).toEqual([]);
});

test('a delegated event is tried again if its handler fails, or ends the process', async () => {
  const books = new Books(cluster);
  await books.start(['paid']);
  const attempts = new Map<string, number>();
  const refunds: Instance = await books.start(['refunded'], {
    before: async ({ order }) => {
      const attempt = (attempts.get(order) ?? 0) + 1;
      attempts.set(order, attempt);
      if (attempt === 1) throw new Error('the bank is closed');
      // Its transaction stays open, and those of the other orders wait.
      if (attempt === 2 && refunds.starts === 1) await new Promise(() => undefined);
    },
  });
  await cluster.advance('10s');
  for (const name of ['refunded', 'paid'] as const) await books.publish(name, ORDERS);
  await cluster.until(() => [...attempts.values()].includes(2), 'a second attempt');
  refunds.crash();
  await cluster.advance('10s');
  await cluster.run(refunds.start());
  await expectAllEntered(books);
  expect(new Set(books.reports)).toEqual(new Set(['the bank is closed']));
});

test('a program that lacks a topic of the other instances reports that', async () => {
  const books = new Books(cluster);
  const sales = await books.start(['paid']);
  const stock = topic('stock', { counted: { type: 'object' } }, { key: 'item' });
  await cluster.startProcess(
    async (options) => {
      const other = service('books', options);
      other.on(stock.counted, () => undefined);
      await other.start();
    },
    { db: books.database! },
  );
  await cluster.advance('10s');
  await cluster.jumpClocks('10m');
  await cluster.until(() => sales.errors.length > 0, 'the report');
  expect(books.reports).toEqual([expect.stringContaining('other instances of books subscribe to stock')]);
});

test('instances that subscribe to their topics in another order leave the history alone', async () => {
  const stock = topic('stock', { counted: { type: 'object' } }, { key: 'item' });
  const types = [orderEvents.paid, stock.counted];
  for (const order of [types, types.toReversed()]) {
    await cluster.startProcess(async (options) => {
      const books = service('books', options);
      for (const type of order) books.on(type, () => undefined);
      await books.start();
    });
  }
  await cluster.advance(100);
  const before = await cluster.run(cluster.client().get(HISTORY));
  await cluster.advance('2s');
  expect((await cluster.run(cluster.client().get(HISTORY)))!.modRevision).toBe(before!.modRevision);
});

test('events wait for a crashed version that a restored cluster has forgotten', async () => {
  const books = new Books(cluster);
  const client = cluster.client();
  await books.start(['paid']);
  const snapshot = await cluster.run(client.get(HISTORY));
  const next = await books.start(['paid', 'refunded']);
  next.crash();
  await cluster.advance('10s');
  await cluster.run(client.put(HISTORY, snapshot!.value));
  await books.publish('refunded', ORDERS);
  await cluster.advance('10s');
  expect((await cluster.run(client.get(HISTORY)))!.value).toContain('refunded');
  await cluster.run(next.start());
  await expectAllEntered(books);
});

test('a request to a delegate is repeated if the cluster loses it', async () => {
  const books = new Books(cluster, false);
  await books.start(['paid']);
  let isLost = false;
  const firstAttempts = Promise.withResolvers<void>();
  await books.start(['refunded'], { before: () => isLost || firstAttempts.promise });
  await cluster.advance('10s');
  await books.publish('refunded', ORDERS);
  await cluster.advance('2s');
  const { deleted } = await cluster.run(cluster.client().deleteRange({ prefix: 'kit/s/books/delegated/' }));
  expect(deleted).toBeGreaterThan(0);
  isLost = true;
  firstAttempts.reject(new Error('the bank is closed'));
  await expectAllEntered(books);
});

test('two programs that share a handler get all their events', async () => {
  const books = new Books(cluster);
  const sales = await books.start(['placed', 'paid']);
  await books.start(['placed', 'refunded']);
  await cluster.advance('10s');
  sales.crash();
  await books.publish('paid', ORDERS);
  await cluster.advance('15s');
  await cluster.run(sales.start());
  await expectAllEntered(books);
});
