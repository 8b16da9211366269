/** A service stores text, and still opens the runs that a codec of its client has encoded. */
import { DatabaseSync } from 'node:sqlite';
import { afterEach, beforeEach, expect, test, vi } from 'vitest';
import { z } from 'zod';

import { Cells } from '../../src/client/cells/cells.ts';
import { bytes, json, text, type Client, type Codec } from '../../src/client/index.ts';
import { sqlite, topic, type ServiceOptions } from '../../src/kit/index.ts';
import { simCluster, type SimCluster } from '../../src/testing/index.ts';
import { kitEnvironment, simService } from './sim.ts';

const { placed } = topic('orders', { placed: z.object({ id: z.string() }) }, { key: 'id' });

/** Stands for a codec that encrypts, which refuses a value that it has not written. */
const hex: Codec<string> = {
  contentType: 'text/plain',
  encode: (value) => `#${Buffer.from(value).toString('hex')}`,
  decode(stored) {
    const written = Buffer.from(stored).toString();
    if (!written.startsWith('#')) throw new Error(`not encoded: ${written}`);
    return Buffer.from(written.slice(1), 'hex').toString();
  },
};
const VIEWS: Record<string, (client: Client) => unknown> = {
  json: (client) => client.with(json()),
  string: (client) => client.typed(z.string()),
  bytes: (client) => client.with(bytes),
  typed: (client) => client.typed(z.object({ total: z.number() })),
};

let cluster: SimCluster;
let warnings: unknown[];
beforeEach(() => {
  warnings = [];
  const warn = vi.spyOn(process, 'emitWarning').mockImplementation((message) => void warnings.push(message));
  return () => warn.mockRestore();
});
afterEach(() => cluster.close());

async function startOrders(given: unknown, db?: ServiceOptions['db']) {
  const log: string[] = [];
  const onError = (error: unknown): void => void log.push(String(error));
  const orders = simService(cluster, 'orders', { cluster: given as Client, db, onError });
  const greeting = orders.setting('greeting', z.string(), 'hello');
  const checkout = orders.flow('checkout', async (run, item: string) => {
    const reserved = await run.step('reserve', () => (log.push(`reserve ${item}`), item));
    return `${reserved} for ${String((await run.waitFor('paid'))!.data)}`;
  });
  orders.on(placed, ({ data }) => void log.push(`placed ${data.id}`));
  await cluster.run(orders.start());
  return { orders, greeting, checkout, log };
}

/** Returns a client through whose codec the kit writes, as 0.9.0 did. */
function asInRelease(codec: Codec<string>): Client {
  const client = cluster.client().with(codec);
  vi.spyOn(client, 'codecForKit').mockReturnValue({ codec: text, kind: 'text' });
  return client;
}

async function publishFrom(client: Client, id: string): Promise<void> {
  const producer = simService(cluster, 'orders', { cluster: client });
  await cluster.run(producer.start({ producer: true }));
  await cluster.run(producer.publish(placed, { id }));
  await cluster.run(producer.close());
}

/** Leaves the keys of a service that 0.10.0 has started with a custom codec. */
async function startedBefore(codec: Codec<string>): Promise<void> {
  const earlier = simService(cluster, 'orders', { cluster: asInRelease(codec) });
  await cluster.run(earlier.start());
  await cluster.run(earlier.close());
}

/** Returns the first characters of the values that flows have stored. */
async function formsOfRuns(): Promise<Set<string>> {
  const { entries } = await cluster.run(cluster.client().with(bytes).list({ prefix: 'kit/s/orders/f/' }));
  return new Set(entries.map(({ value }) => String.fromCodePoint(value[0]!)));
}

test.for(Object.keys(VIEWS))(
  'a service and a producer with a %s client get their events, settings and results',
  async (name) => {
    cluster = await simCluster({ nodes: 1 });
    const first = await startOrders(VIEWS[name]!(cluster.client()));
    await cluster.run(first.orders.publish(placed, { id: '1' }));
    await publishFrom(VIEWS[name]!(cluster.client()) as Client, '2');
    await cluster.run(first.greeting.set('welcome'));
    await cluster.run(first.orders.transact((tx) => tx.start(first.checkout, 'a', 'book')));
    await cluster.run(first.orders.startRun(first.checkout, 'b', 'pen'));
    const result = first.orders.execute(first.checkout, 'a', 'book');
    await cluster.advance('5s');
    await cluster.run(first.orders.send(first.checkout, 'a', 'paid', 9));
    expect(await cluster.run(result)).toBe('book for 9');
    await cluster.run(first.orders.close());
    expect(first.log.toSorted()).toEqual(['placed 1', 'placed 2', 'reserve book', 'reserve pen']);

    const second = await startOrders(VIEWS[name]!(cluster.client()));
    await cluster.run(second.orders.send(second.checkout, 'b', 'paid', 2));
    expect(await cluster.run(second.orders.execute(second.checkout, 'b', 'pen'))).toBe('pen for 2');
    expect([second.greeting.value, second.log]).toEqual(['welcome', []]);
  },
);

test.for(Object.keys(VIEWS))('with a %s client, runs are stored as plain JSON', async (name) => {
  cluster = await simCluster({ nodes: 1 });
  const { orders, checkout } = await startOrders(VIEWS[name]!(cluster.client()));
  for (const id of ['open', 'ended']) await cluster.run(orders.startRun(checkout, id, 'book'));
  for (const id of ['ended', 'early']) await cluster.run(orders.send(checkout, id, 'paid', 3));
  await cluster.advance('5s');
  expect(await formsOfRuns()).toEqual(new Set(['{']));
  expect(warnings).toEqual([]);
});

test('a service on cells with JSON clients gets its events, and starts from the copies of its settings', async () => {
  cluster = await simCluster({ nodes: 1, cells: 2 });
  const cells = (): Cells => {
    const { id, all } = cluster.connectCells();
    return new Cells(
      id,
      all.map((client) => client.with(json<string>())),
    );
  };
  const first = await startOrders(cells());
  const ids = ['1', '2', '3', '4', '5', '6'];
  for (const id of ids) await cluster.run(first.orders.publish(placed, { id }));
  await cluster.run(first.greeting.set('welcome'));
  await cluster.advance('10s');
  await cluster.run(first.orders.close());
  expect(first.log.toSorted()).toEqual(ids.map((id) => `placed ${id}`));

  for (const node of cluster.cells[0]!.nodes) node.crash();
  expect((await startOrders(cells())).greeting.value).toBe('welcome');
});

test('runs and events that 0.9.0 has stored through a JSON client still open', async () => {
  const codec = json<string>();
  cluster = await simCluster({ nodes: 1 });
  const earlier = simService(cluster, 'orders', { cluster: asInRelease(codec) });
  const flow = earlier.flow('checkout', async (run, item: string) => {
    await run.step('reserve', () => `old ${item}`);
    await run.waitFor('paid');
    return 'done';
  });
  await cluster.run(earlier.start());
  for (const id of ['open', 'ended']) await cluster.run(earlier.startRun(flow, id, 'book'));
  for (const id of ['ended', 'early']) await cluster.run(earlier.send(flow, id, 'paid', 3));
  await cluster.advance('5s');
  await cluster.run(earlier.close());
  await publishFrom(asInRelease(codec), '1');
  expect(await formsOfRuns()).toEqual(new Set(['"']));

  const { orders, checkout, log } = await startOrders(cluster.client().with(codec));
  await cluster.run(orders.send(checkout, 'open', 'paid', 9));
  const results = ['open', 'ended', 'early'].map((id) => orders.execute(checkout, id, 'book'));
  expect(await cluster.run(Promise.all(results))).toEqual(['old book for 9', 'done', 'book for 3']);
  await cluster.advance('5s');
  expect(log.toSorted()).toEqual(['placed 1', 'reserve book']);
});

test('an instance starts beside the list of handlers that a JSON client of 0.9.0 has stored', async () => {
  cluster = await simCluster({ nodes: 1 });
  const list = { since: 1, topics: [['orders', ['placed']]], seen: 0 };
  await cluster.run(cluster.client().with(json()).put('kit/s/orders/h/earlier', JSON.stringify(list)));
  const { orders, log } = await startOrders(cluster.client());
  await cluster.run(orders.publish(placed, { id: '1' }));
  await cluster.advance('5s');
  expect(log).toEqual(['placed 1']);
});

test('a service with a text client gets the events of a producer of 0.9.0 with a JSON client', async () => {
  cluster = await simCluster({ nodes: 1 });
  const { log } = await startOrders(cluster.client());
  await publishFrom(asInRelease(json()), '1');
  await cluster.advance('5s');
  expect(log).toEqual(['placed 1']);
});

test.for(['with', 'without'])(
  'a custom codec causes no errors of events and settings, %s a database',
  async (variant) => {
    cluster = await simCluster({ nodes: 1 });
    await startedBefore(hex);
    using connection = new DatabaseSync(':memory:');
    const db = variant === 'with' ? sqlite(connection, { environment: kitEnvironment(cluster) }) : undefined;
    for (const id of ['1', '2']) {
      const { orders, greeting, checkout, log } = await startOrders(cluster.client().with(hex), db);
      expect(greeting.value).toBe(id === '1' ? 'hello' : 'welcome');
      await cluster.run(greeting.set('welcome'));
      await cluster.run(orders.publish(placed, { id }));
      await cluster.run(orders.startRun(checkout, id, 'book'));
      await cluster.run(orders.send(checkout, id, 'paid', 3));
      await cluster.advance('5m');
      await cluster.run(orders.close());
      expect(log.toSorted()).toEqual([`placed ${id}`, 'reserve book']);
    }
  },
);

/** Stores strings unchanged, and returns an object for JSON. */
const lenient: Codec<unknown> = {
  contentType: 'text/plain',
  encode: (value) => (typeof value === 'string' ? value : JSON.stringify(value)),
  decode(stored) {
    const written = Buffer.from(stored).toString();
    return written.startsWith('{') ? (JSON.parse(written) as unknown) : written;
  },
};
/** Stands for a codec that encrypts into a JSON object. */
const envelope: Codec<string> = {
  contentType: 'application/json',
  encode: (value) => JSON.stringify({ sealed: hex.encode(value) }),
  decode: (stored) =>
    hex.decode(Buffer.from((JSON.parse(Buffer.from(stored).toString()) as { sealed: string }).sealed)),
};

test.for(Object.entries({ hex, lenient, envelope }))(
  'a publisher with the codec %s restarts, and relays its own events and those of a text client',
  async ([, codec]) => {
    cluster = await simCluster({ nodes: 1 });
    await startedBefore(codec as Codec<string>);
    const log: string[] = [];
    const billing = simService(cluster, 'billing');
    billing.on(placed, ({ data }) => void log.push(data.id));
    await cluster.run(billing.start());
    for (const id of ['1', '2']) {
      const client = cluster.client().with(codec as Codec<string>);
      const orders = simService(cluster, 'orders', { cluster: client, onError: (error) => log.push(String(error)) });
      await cluster.run(orders.start());
      await cluster.run(orders.publish(placed, { id: `own ${id}` }));
      await publishFrom(cluster.client(), `plain ${id}`);
      await cluster.advance('10s');
      await cluster.run(orders.close());
    }
    expect(log.toSorted()).toEqual(['own 1', 'own 2', 'plain 1', 'plain 2']);
  },
);

test.for(['{oops', 'null'])('the relay names the key of the value %s in its outbox', async (value) => {
  cluster = await simCluster({ nodes: 1 });
  const key = 'kit/s/orders/i/0-by-hand';
  await cluster.run(cluster.client().put(key, value));
  const errors: unknown[] = [];
  const orders = simService(cluster, 'orders', { onError: (error) => errors.push(error) });
  await cluster.run(orders.start());
  await cluster.advance('10s');
  expect(errors[0]).toMatchObject({ code: 'ERR_INVALID_ARGUMENT', details: { key } });
});

test.for(['this', 'an earlier'])(
  'a custom codec encodes inputs, results and messages, with a client of %s release',
  async (release) => {
    cluster = await simCluster({ nodes: 1 });
    await startedBefore(hex);
    const client = cluster.client().with({ ...hex });
    if (release === 'an earlier') Object.assign(client, { codecForKit: undefined });
    const failedParts = new Set<string>();
    const orders = simService(cluster, 'orders', { cluster: client, onError: (_, { part }) => failedParts.add(part) });
    const checkout = orders.flow('checkout', async (run, card: string) => {
      await run.step('charge', () => card);
      return (await run.waitFor('paid'))!.data;
    });
    await cluster.run(orders.start());
    for (const id of ['open', 'ended']) await cluster.run(orders.startRun(checkout, id, 'secret'));
    for (const id of ['ended', 'early']) await cluster.run(orders.send(checkout, id, 'paid', 'secret'));
    await cluster.advance('5s');

    const { entries } = await cluster.run(cluster.client().with(bytes).list({ prefix: '' }));
    const stored = entries.map(({ value }) => Buffer.from(value).toString()).join();
    expect(stored).not.toContain('secret');
    expect(stored).toContain(Buffer.from('secret').toString('hex'));
    expect(await cluster.run(orders.execute(checkout, 'ended', 'secret'))).toBe('secret');
    expect(warnings).toHaveLength(release === 'this' ? 1 : 0);
    expect([...failedParts]).toEqual([]);
  },
);

test('a new service refuses a custom codec, and stores nothing', async () => {
  cluster = await simCluster({ nodes: 1 });
  for (const producer of [false, true]) {
    const orders = simService(cluster, 'orders', { cluster: cluster.client().with(hex) });
    await expect(cluster.run(orders.start({ producer }))).rejects.toMatchObject({ code: 'ERR_CONFIG' });
  }
  expect(await cluster.run(cluster.client().count({ prefix: 'kit/' }))).toBe(0);
});

test('a service that keeps its custom codec refuses tx.start and tx.send, which would store clear text', async () => {
  cluster = await simCluster({ nodes: 1 });
  await startedBefore(hex);
  using connection = new DatabaseSync(':memory:');
  const db = sqlite(connection, { environment: kitEnvironment(cluster) });
  const { orders, checkout } = await startOrders(cluster.client().with(hex), db);
  for (const call of [
    () => orders.tx((tx) => tx.start(checkout, '1', 'secret')),
    () => orders.tx((tx) => tx.send(checkout, '1', 'paid', 'secret')),
    () => orders.transact((tx) => tx.start(checkout, '1', 'secret')),
    () => orders.transact((tx) => tx.send(checkout, '1', 'paid', 'secret')),
  ]) {
    await expect(cluster.run(call())).rejects.toThrow('would bypass the custom codec');
  }
  expect(await formsOfRuns()).toEqual(new Set());
  await cluster.run(orders.close());
});
