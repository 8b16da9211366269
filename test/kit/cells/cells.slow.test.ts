/** Services on cells that all answer. */
import { expect, test } from 'vitest';
import { z } from 'zod';

import { Cells } from '../../../src/client/cells/cells.ts';
import { cellOfKey } from '../../../src/kit/cells/cell-place.ts';
import { service, topic, type Run } from '../../../src/kit/index.ts';
import { runIdOf } from '../../../src/kit/flow/schedules/flow-schedule.ts';
import { shardOf } from '../../../src/kit/keys.ts';
import { listParked, requestParked } from '../../../src/kit/topic/inspection.ts';
import { alone, keyIn, orderEvents, Shop } from './shop.ts';

const KEYS = [keyIn(0), keyIn(1)];

test.each([2, 16])('on %i cells, a run is in the cell of its id, from its start to its record', async (count) => {
  const shop = await Shop.open(count);
  const app = await shop.startOrders();
  for (const cell of [0, count - 1]) {
    const id = keyIn(cell, 'k', count);
    await app.run(({ orders, checkout }) => orders.tx((tx) => tx.start(checkout, id, true)));
    await app.run(({ orders, checkout }) => orders.send(checkout, id, 'go'));
    expect(await app.run(({ orders, checkout }) => orders.execute(checkout, id, true))).toBe(19);
    expect(await app.run(({ orders, checkout }) => orders.run(checkout, id))).toMatchObject({ state: 'finished' });
    expect(await shop.keys(cell, 'kit/s/orders/d/')).toEqual([`kit/s/orders/d/${shardOf(id)}/checkout/${id}`]);
    const space = await shop.cluster.run(shop.cluster.cell(cell).client().shards('orders').get());
    expect(space.shards).toBe(256 / count);
  }
  expect(shop.ordersDb.prepare('select id from kit_runs').all()).toHaveLength(2);
  expect(app.errors).toEqual([]);
});

test('a run of another cell than the home cell is cancelled and restarted', async () => {
  const shop = await Shop.open();
  const app = await shop.startOrders();
  const id = keyIn(1);
  await app.run(({ orders, checkout }) => orders.startRun(checkout, id, true));
  await shop.cluster.advance(4000);
  await app.run(({ orders, checkout }) => orders.cancel(checkout, id));
  await shop.cluster.advance(500);
  expect(await app.run(({ orders, checkout }) => orders.run(checkout, id))).toMatchObject({ state: 'cancelled' });
  await app.run(({ orders, checkout }) => orders.restart(checkout, id, { input: false }));
  expect(await app.run(({ orders, checkout }) => orders.execute(checkout, id, false))).toBe(19);
});

test.each([
  ['with', {}],
  ['without', { db: null }],
])('services %s a database get the events of both cells, each key in order', async (_, placement) => {
  const shop = await Shop.open();
  const billing = await shop.startBilling(placement);
  const app = await shop.startOrders(placement);
  for (const n of [1, 2, 3]) await shop.publish(app, KEYS, n);
  await shop.untilBilled(6);
  for (const key of KEYS) {
    expect(shop.billed.filter((line) => line.startsWith(`${key}:`))).toEqual([1, 2, 3].map((n) => `${key}:${n}`));
  }
  expect([...app.errors, ...billing.errors]).toEqual([]);
});

test('each cell deletes its processed events', async () => {
  const shop = await Shop.open();
  await shop.startBilling({ db: null });
  await shop.publish(await shop.startOrders({ db: null }), KEYS, 1);
  await shop.untilBilled(2);
  await shop.cluster.advance('15s');
  for (const cell of [0, 1]) expect(await shop.keys(cell, 'kit/t/orders/e/')).toEqual([]);
});

test('a transaction invalidates a cache whose name belongs to another cell, on all instances', async () => {
  const shop = await Shop.open();
  const [one, other] = [await shop.startOrders(), await shop.startOrders()];
  await shop.cluster.advance(4000);
  const read = (): Promise<number> => other.run(({ prices }) => prices.get('tea'));
  expect([await read(), await read()]).toEqual([1, 1]);
  await one.run(({ orders, prices }) => orders.tx((tx) => tx.invalidate(prices, 'tea')));
  await shop.cluster.advance(200);
  expect(await read()).toBe(2);
});

test('a schedule starts each run once, in the cell of its id', async () => {
  const shop = await Shop.open();
  const ids: string[] = [];
  await shop.cluster.startProcess(async (options) => {
    const reports = service('reports', options);
    reports.flow('report', (run) => run.step('write', () => void ids.push(run.id)), { cron: '*/2 * * * * *' });
    await reports.start();
  });
  await shop.cluster.until(() => ids.length === 8, '8 runs');
  expect(new Set(ids).size).toBe(8);
  expect(new Set(ids.map((id) => cellOfKey(id, 2))).size).toBe(2);
});

test('a strict schedule starts a run again that another cell has lost, and not after its end', async () => {
  const { cluster, ordersDb: db } = await Shop.open();
  const time = Date.parse('2023-11-15T00:00Z');
  const names = Array.from({ length: 20 }, (_, at) => `report-${at}`);
  const name = names.find((each) => cellOfKey(each, 2) === 0 && cellOfKey(runIdOf(each, time), 2) === 1)!;
  let [calls, written] = [0, 0];
  const start = () =>
    cluster.startProcess(
      async (options) => {
        const reports = service('reports', options);
        const report = async (run: Run): Promise<void> => {
          calls++;
          await run.sleep('5s');
          await run.step('write', () => void written++);
        };
        reports.flow(name, report, { cron: '0 0 * * *' });
        await reports.start();
      },
      { db },
    );
  const lose = (part: string) =>
    cluster.run(
      cluster
        .cell(1)
        .client()
        .deleteRange({ prefix: `kit/s/reports/${part}/` }),
    );
  const first = await start();
  await cluster.advance('5s');
  await cluster.jumpClocks('2h');
  await cluster.until(() => calls === 1, 'the run begins');
  await cluster.advance('1s');
  first.crash();
  for (const runsOrTimers of ['f', 'w']) await lose(runsOrTimers);
  db.exec('delete from kit_journals');

  await start();
  await cluster.advance('30s');
  expect(written).toBe(1);
  // The result is gone before the schedule has seen it.
  await lose('d');
  await cluster.advance('70s');
  expect(written).toBe(1);
});

test('an instance without the handler delegates the events of both cells; a parked event is replayed', async () => {
  const shop = await Shop.open();
  const events = topic(
    'stock',
    { added: z.object({ id: z.string() }), sold: z.object({ id: z.string() }) },
    { key: 'id' },
  );
  const sold: string[] = [];
  let isBroken = false;
  const start = (isNew: boolean) =>
    shop.cluster.startProcess(async (options) => {
      const stock = service('stock', { ...options, publishes: [events] });
      stock.on(events.added, () => undefined);
      const sell = ({ key }: { readonly key: string }): void => {
        if (isBroken) throw new Error('broken');
        sold.push(key);
      };
      if (isNew) stock.on(events.sold, sell, { attempts: 1 });
      await stock.start({ weight: isNew ? 1 : 1000 });
      return stock;
    });
  const old = await start(false);
  await start(true);
  for (const id of KEYS) await old.run((stock) => stock.publish(events.sold, { id }));
  await shop.cluster.until(() => sold.length === 2, 'both events are handled');
  isBroken = true;
  const key = keyIn(1);
  await old.run((stock) => stock.publish(events.sold, { id: key }));
  await shop.cluster.advance('8s');
  const client = shop.cluster.cell(1).client();
  expect(await shop.cluster.run(listParked(client, 'stock'))).toMatchObject([{ key, due: null }]);
  isBroken = false;
  await shop.cluster.run(requestParked(client, 'replay', { service: 'stock', topic: 'stock', key }, 60_000));
  await shop.cluster.until(() => sold.length === 3, 'the parked event is handled');
});

test('a service refuses a number of cells that does not divide its shards, in each form', () => {
  const cells = ['http://127.0.0.1:1', 'http://127.0.0.1:2', 'http://127.0.0.1:3'];
  const forms = [
    cells.join(';'),
    cells.map((cell) => [cell]),
    [cells.join(';')],
    new Cells('x', Array.from({ length: 3 })),
  ];
  for (const cluster of forms)
    expect(() => service('orders', { cluster })).toThrow(/on 3 cells: it needs 1, 2, 4, 8 or 16/u);
  expect(() => service('orders', { cluster: cells, previousCluster: null })).toThrow(/only for a move to cells/u);
});

test('an instance with one cell as its cluster is refused, and changes nothing', async () => {
  const shop = await Shop.open();
  await shop.startBilling({ db: null });
  const before = await shop.keys(1, 'kit/');
  await expect(shop.startBilling({ db: null, ...alone(1) })).rejects.toMatchObject({
    code: 'ERR_CONFIG',
    message: expect.stringContaining('billing runs on 2 cells, but this instance has only the endpoints of cell 1'),
  });
  expect(await shop.keys(1, 'kit/')).toEqual(before);
});

test.each([
  ['the publisher', (shop: Shop) => shop.startOrders(), (shop: Shop) => shop.startBilling(alone(0))],
  ['a subscriber', (shop: Shop) => shop.startBilling(), (shop: Shop) => shop.startOrders(alone(1))],
])('while %s of a topic runs on cells, a service on one cell is refused', async (_, onCells, onCluster) => {
  const shop = await Shop.open();
  await onCells(shop);
  await expect(onCluster(shop)).rejects.toThrow(/the topic orders cannot connect \w+, which runs on cells, with/u);
});

test.each([
  ['orders', (shop: Shop) => shop.startOrders(alone(0)), (shop: Shop) => shop.startBilling()],
  ['billing', (shop: Shop) => shop.startBilling(alone(1)), (shop: Shop) => shop.startOrders()],
  ['orders', (shop: Shop) => shop.startOrders(alone(1)), (shop: Shop) => shop.startOrders()],
])('while %s runs on one cell, its topic or its service is refused on cells', async (name, onCluster, onCells) => {
  const shop = await Shop.open();
  await onCluster(shop);
  await expect(onCells(shop)).rejects.toThrow(`- ${name} has 1 running instance`);
});

test.each([
  ['publisher', {}, alone(0)],
  ['subscriber', alone(0), {}],
])(
  'events of an undeclared topic wait in the outbox if only its %s runs on cells',
  async (_, publisher, subscriber) => {
    const shop = await Shop.open();
    await shop.startBilling(subscriber);
    const app = await shop.startOrders({
      options: (given) => ({ ...(publisher as ReturnType<typeof alone>).options?.(given), publishes: [] }),
    });
    await app.run(({ orders }) => orders.publish(orderEvents.paid, { order: keyIn(0), n: 1 }));
    await shop.cluster.advance('6s');
    expect(await shop.keys(0, 'kit/t/orders/e/')).toEqual([]);
    expect(app.errors).toMatchObject([{ code: 'ERR_CONFIG', details: { topic: 'orders' } }]);
  },
);
