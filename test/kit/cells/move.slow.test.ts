/** Services move from one cluster to cells, with their databases. */
import { describe, expect, test } from 'vitest';
import { z } from 'zod';

import { Cells } from '../../../src/client/cells/cells.ts';
import { service, topic } from '../../../src/kit/index.ts';
import type { Service, ServiceOptions } from '../../../src/kit/index.ts';
import { SimCluster } from '../../../src/testing/index.ts';
import type { SimProcess } from '../../../src/testing/index.ts';
import { WriteHook } from './sets.ts';
import { alone, clientOf, keyIn, orderEvents, Shop } from './shop.ts';
import type { Orders, Placement } from './shop.ts';

const KEYS = [keyIn(0), keyIn(1)];
/** Index of the cluster that is none of the cells. It is the youngest, with the highest tokens. */
const OUTSIDE = 2;

function twoCells(given: ServiceOptions): ServiceOptions {
  return { cluster: new Cells('shop', [clientOf(given, 0), clientOf(given, 1)]) };
}

async function openWithOutside(): Promise<Shop> {
  const cluster = new SimCluster({ seed: 34, nodes: 1, cells: 3 });
  for (const cell of cluster.cells) await cell.start();
  return new Shop(cluster);
}

const WITH_PREVIOUS: Placement = {
  options: (given) => ({ ...twoCells(given), previousCluster: clientOf(given, OUTSIDE) }),
};

async function stop(app: SimProcess<Orders>): Promise<void> {
  await app.run(({ orders }) => orders.close());
  app.crash();
}

/** Runs both services on one cluster, and drains it. */
async function useAndDrain(shop: Shop, old: Placement): Promise<void> {
  const billing = await shop.startBilling(old);
  const app = await shop.startOrders(old);
  await app.run(({ vat }) => vat.set(21));
  await shop.publish(app, KEYS, 1);
  for (const id of KEYS) {
    await app.run(({ orders, checkout }) => orders.startRun(checkout, id, true));
    await app.run(({ orders, checkout }) => orders.send(checkout, id, 'go'));
  }
  await shop.cluster.advance('10s');
  await billing.run((running) => running.close());
  await stop(app);
}

describe.each([
  ['the home cell', () => Shop.open(), alone(0), {}],
  ['another cell', () => Shop.open(), alone(1), {}],
  ['none of the cells', openWithOutside, alone(OUTSIDE), WITH_PREVIOUS],
])('the old cluster is %s', (_, open, old, moved: Placement) => {
  test.each([
    ['with', {}],
    ['without', { db: null }],
  ])('drained services %s a database keep settings and results, and repeat no event', async (__, database) => {
    const shop = await open();
    await useAndDrain(shop, { ...old, ...database });
    const app = await shop.startOrders({ ...moved, ...database });
    await shop.publish(app, KEYS, 2);
    // The events wait for a subscriber that moves later.
    await shop.cluster.advance('12s');
    const billing = await shop.startBilling({ ...moved, ...database });
    const ids = [...KEYS, keyIn(0, 'new'), keyIn(1, 'new')];
    for (const id of ids)
      expect(await app.run(({ orders, checkout }) => orders.execute(checkout, id, KEYS.includes(id)))).toBe(21);
    await shop.untilBilled(4);
    await shop.cluster.advance(1000);
    expect(shop.charged.toSorted()).toEqual(ids.toSorted());
    expect(shop.billed.toSorted()).toEqual(KEYS.flatMap((key) => [`${key}:1`, `${key}:2`]).toSorted());
    expect([...app.errors, ...billing.errors]).toEqual([]);
  });

  test('unfinished runs, waiting events and unpublished rows are refused until they are drained', async () => {
    const shop = await open();
    const refusal = async (): Promise<string> => String(await shop.startOrders(moved).catch((error: unknown) => error));
    await (await shop.startBilling(old)).run((running) => running.close());
    let app = await shop.startOrders(old);
    await app.run(({ orders, checkout }) => orders.startRun(checkout, 'open', true));
    await shop.publish(app, KEYS, 1);
    await shop.cluster.advance(4000);
    await stop(app);
    expect(await refusal()).toMatch(/orders has unfinished runs.*billing has not processed 2 events.*Drain it first/su);

    const billing = await shop.startBilling(old);
    app = await shop.startOrders(old);
    await app.run(({ orders, checkout }) => orders.send(checkout, 'open', 'go'));
    await shop.cluster.advance('10s');
    await billing.run((running) => running.close());
    await app.run(({ orders }) => orders.close());
    await app.run(({ orders, checkout }) => orders.tx((tx) => tx.start(checkout, 'late', false)));
    expect(await refusal()).toContain('the table kit_outbox has 1 unpublished row of orders');

    app = await shop.startOrders(old);
    await shop.cluster.advance('5s');
    await stop(app);
    await shop.startOrders(moved);
    expect(shop.charged).toEqual(['open', 'late']);
    await expect(shop.startOrders(old)).rejects.toThrow(/orders runs on 2 cells|orders has moved to 2 cells/u);
  });
});

describe.each([
  ['a cell', () => Shop.open(), 0],
  ['none of the cells', openWithOutside, OUTSIDE],
])('a producer runs on the old cluster, which is %s', (_, open, index) => {
  const checkout = { name: 'checkout' };
  const old = { ...alone(index), db: null };
  /** `hook` gets the writes to the old cluster. */
  const onCells = (hook: WriteHook): Placement => ({
    db: null,
    options: (given) => {
      const clientAt = (at: number) => (at === index ? hook.on(clientOf(given, at)) : clientOf(given, at));
      const cluster = new Cells('shop', [clientAt(0), clientAt(1)]);
      return index === OUTSIDE ? { cluster, previousCluster: clientAt(OUTSIDE) } : { cluster };
    },
  });
  async function openWithProducer(): Promise<[Shop, SimProcess<Service>]> {
    const shop = await open();
    await stop(await shop.startOrders(old));
    const producer = await shop.cluster.startProcess(async (given) => {
      const orders = service('orders', { ...given, cluster: clientOf(given, index) });
      await orders.start({ producer: true });
      return orders;
    });
    return [shop, producer];
  }

  test('a start just before the first write of the move stops the move, and later work is refused', async () => {
    const [shop, producer] = await openWithProducer();
    const id = keyIn(1);
    const hook: WriteHook = new WriteHook(async (__, perform) => {
      if (hook.writes === 1) await producer.call((orders) => orders.startRun(checkout, id, false));
      return await perform();
    });
    await expect(shop.startOrders(onCells(hook))).rejects.toThrow(/orders has unfinished runs/u);
    await producer.run((orders) => orders.startRun(checkout, 'second', false));
    const app = await shop.startOrders(old);
    await shop.cluster.until(() => shop.charged.length === 2, 'both runs have finished');
    await stop(app);
    await shop.startOrders(onCells(hook));
    for (const call of [
      (orders: Service) => orders.startRun(checkout, 'late', false),
      (orders: Service) => orders.send(checkout, 'late', 'go'),
      (orders: Service) => orders.publish(orderEvents.paid, { order: 'late', n: 1 }),
    ]) {
      await expect(producer.run(call)).rejects.toThrow(/orders has moved to 2 cells: pass those endpoints/u);
    }
  });

  test('after a move that has ended at its first write, a worker opens the old cluster again', async () => {
    const [shop, producer] = await openWithProducer();
    const crash = new WriteHook(async (__, perform) => {
      await perform();
      throw new Error('crash');
    });
    await expect(shop.startOrders(onCells(crash))).rejects.toThrow('crash');
    const start = () => producer.run((orders) => orders.startRun(checkout, '1', false));
    await expect(start()).rejects.toThrow(/has moved to 2 cells/u);
    await shop.startOrders(old);
    await start();
    await shop.cluster.until(() => shop.charged.length === 1, 'the run has finished');
  });
});

test('a move continues after crashes at all of its steps', async () => {
  const shop = await Shop.open();
  await useAndDrain(shop, alone(1));
  let placement: Placement = alone(1);
  const app = await shop.startOrders({ options: (given) => placement.options?.(given) ?? {} });
  await stop(app);
  placement = {};
  // Each start gets a little further than the last.
  for (let ms = 0.5; app.state !== 'running'; ms += 0.5) {
    app.crash();
    app.startAfter(0);
    await shop.cluster.advance(ms);
    expect(app.failure).toBeNull();
  }
  expect(app.starts).toBeGreaterThan(5);
  await shop.publish(app, KEYS, 2);
  await shop.startBilling();
  await shop.untilBilled(4);
  for (const id of KEYS) expect(await app.run(({ orders, checkout }) => orders.execute(checkout, id, true))).toBe(21);
  expect(shop.charged).toHaveLength(2);
  expect(shop.billed.toSorted()).toEqual(KEYS.flatMap((key) => [`${key}:1`, `${key}:2`]).toSorted());
});

test('a database of an unknown cluster needs previousCluster; with null, its new rows go to the cells', async () => {
  const shop = await openWithOutside();
  const app = await shop.startOrders(alone(OUTSIDE));
  await shop.cluster.advance(4000);
  await app.run(({ orders }) => orders.close());
  for (const id of KEYS) await app.run(({ orders, checkout }) => orders.tx((tx) => tx.start(checkout, id, false)));
  await expect(shop.startOrders({ options: twoCells })).rejects.toThrow(/none of the cells.*option previousCluster/u);
  await shop.startOrders({ options: (given) => ({ ...twoCells(given), previousCluster: null }) });
  await shop.cluster.until(() => shop.charged.length === 2, 'both runs have finished');
  // Later starts need no option.
  await shop.startOrders({ options: twoCells });
});

test('unpublished rows go to the cells if a subscriber has moved, so that the old cluster is closed', async () => {
  const shop = await Shop.open();
  await (await shop.startBilling(alone(0))).run((running) => running.close());
  const app = await shop.startOrders(alone(0));
  await app.run(({ orders }) => orders.close());
  await shop.publish(app, KEYS, 1);
  await shop.startBilling();
  await expect(shop.startOrders(alone(0))).rejects.toThrow(/cannot connect billing/u);
  await shop.startOrders();
  await shop.untilBilled(2);
  expect(shop.billed.toSorted()).toEqual(KEYS.map((key) => `${key}:1`).toSorted());
});

test('unpublished rows go to the cells if a subscriber has moved from previousCluster', async () => {
  const shop = await openWithOutside();
  await (await shop.startBilling(alone(OUTSIDE))).run((running) => running.close());
  const app = await shop.startOrders(alone(OUTSIDE));
  await app.run(({ orders }) => orders.close());
  await shop.publish(app, KEYS, 1);
  await shop.startBilling(WITH_PREVIOUS);
  await shop.startOrders(WITH_PREVIOUS);
  await shop.untilBilled(2);
  expect(shop.billed.toSorted()).toEqual(KEYS.map((key) => `${key}:1`).toSorted());
});

test('rows that an instance of the old cluster commits after the move reach the cells, and are reported', async () => {
  const shop = await Shop.open();
  const billing = await shop.startBilling(alone(0));
  const old = await shop.startOrders(alone(0));
  await billing.run((running) => running.close());
  // `tx` works without a lease, so the move cannot see this instance.
  await old.run(({ orders }) => orders.close());
  const app = await shop.startOrders();
  await shop.startBilling();
  await shop.publish(old, KEYS, 1);
  for (const id of KEYS) await old.run(({ orders, checkout }) => orders.tx((tx) => tx.start(checkout, id, false)));
  await shop.cluster.advance('4s');
  await shop.cluster.jumpClocks('1m');
  await shop.cluster.until(() => shop.billed.length + shop.charged.length === 4, 'all rows have taken effect');
  expect(shop.billed.toSorted()).toEqual(KEYS.map((key) => `${key}:1`).toSorted());
  expect(shop.charged.toSorted()).toEqual(KEYS.toSorted());
  expect(app.errors).toMatchObject([0, 1].map(() => ({ code: 'ERR_CONFIG' })));
});

test('events that a topic keeps move to their cells, also if several instances start at once', async () => {
  const shop = await Shop.open();
  const prices = topic('prices', { set: z.object({ id: z.string() }) }, { key: 'id', retention: 'latest' });
  const create = (options: ServiceOptions) => service('prices', { ...options, publishes: [prices] });
  await shop.cluster.startProcess(async (options) => {
    const old = create({ ...options, cluster: clientOf(options, 1) });
    await old.start();
    for (const id of KEYS) await old.publish(prices.set, { id });
    await new Promise<void>((resolve) => void options.environment!.after(5000, resolve));
    await old.close();
    await Promise.all([1, 2, 3].map(() => create(options).start()));
  });
  const received: string[] = [];
  await shop.cluster.startProcess(async (options) => {
    const search = service('search', options);
    search.on(prices.set, ({ key }) => void received.push(key));
    await search.start();
  });
  await shop.cluster.advance('5s');
  expect(received.toSorted()).toEqual(KEYS.toSorted());
  for (const cell of [0, 1]) expect(await shop.keys(cell, 'kit/t/prices/e/')).toHaveLength(1);
});

test('a service without a database cannot return to previousCluster, also in an earlier release', async () => {
  const shop = await openWithOutside();
  await stop(await shop.startOrders({ ...alone(OUTSIDE), db: null }));
  await stop(await shop.startOrders({ ...WITH_PREVIOUS, db: null }));
  await expect(shop.startOrders({ ...alone(OUTSIDE), db: null })).rejects.toThrow(/has moved to 2 cells: pass those/u);
  const space = shop.cluster.cell(OUTSIDE).client().shards('orders');
  await expect(shop.cluster.run(space.join({ shards: 256, worker: () => Promise.resolve() }))).rejects.toMatchObject({
    code: 'ERR_INVALID_ARGUMENT',
  });
});

test('a database refuses another number of cells', async () => {
  const cluster = new SimCluster({ nodes: 1, cells: 4 });
  await cluster.start();
  const shop = new Shop(cluster);
  await stop(await shop.startOrders({ options: twoCells }));
  await expect(shop.startOrders()).rejects.toThrow(/belongs to 2 cells, but this instance has 4 cells/u);
});
