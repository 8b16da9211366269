/** Services on two cells while one cell is away, or after its restore. */
import { describe, expect, test } from 'vitest';
import { z } from 'zod';

import { bytes } from '../../../src/client/index.ts';
import { Readiness } from '../../../src/kit/health/readiness.ts';
import { KitMetrics } from '../../../src/kit/health/metrics.ts';
import { service, topic } from '../../../src/kit/index.ts';
import type { KitContext } from '../../../src/kit/types.ts';
import type { SimProcess } from '../../../src/testing/index.ts';
import { keyIn, Shop } from './shop.ts';
import type { Orders } from './shop.ts';

function execute(app: SimProcess<Orders>, id: string): Promise<number> {
  return app.run(({ orders, checkout }) => orders.execute(checkout, id, false));
}

describe.each([0, 1])('while cell %i is away', (away) => {
  const other = 1 - away;
  const [waiting, working] = [keyIn(away), keyIn(other)];

  test('runs and events of the other cell continue at once, and the waiting events keep their order', async () => {
    const shop = await Shop.open();
    const { cluster } = shop;
    await shop.startBilling();
    const app = await shop.startOrders();
    await cluster.advance(4000);
    cluster.cell(away).nodes[0]!.pause();
    for (let n = 0; n < 8; n++) {
      const begin = cluster.now;
      await app.run(({ orders, checkout }) => orders.tx((tx) => tx.start(checkout, keyIn(away, `${n}-`), false)));
      await shop.publish(app, [waiting, working], n);
      await shop.untilBilled(n + 1);
      await execute(app, keyIn(other, `${n}-`));
      expect(cluster.now - begin).toBeLessThan(200);
      await cluster.advance(1000);
    }
    const metrics = await app.run(({ orders }) => orders.registry.metrics());
    expect(metrics).toContain(`kvorum_kit_cell_up{cell="${away}"} 0`);
    expect(metrics).toContain(`kvorum_kit_cell_up{cell="${other}"} 1`);
    expect(metrics).toContain(`kvorum_kit_outbox_lag_seconds{cell="${other}"} 0\n`);
    expect(metrics).toMatch(new RegExp(`kvorum_kit_outbox_lag_seconds\\{cell="${away}"\\} [1-9]`, 'u'));
    cluster.cell(away).nodes[0]!.resume();
    await shop.untilBilled(16);
    await cluster.until(() => shop.charged.length === 16, 'all runs have finished');
    expect(shop.billed.slice(8)).toEqual(Array.from({ length: 8 }, (_, n) => `${waiting}:${n}`));
  });

  test('its runs continue soon after its restart, which has renewed the lost lease of the instance', async () => {
    const shop = await Shop.open();
    const { cluster } = shop;
    const app = await shop.startOrders();
    await cluster.advance(4000);
    cluster.cell(away).crash();
    await app.run(({ orders, checkout }) => orders.tx((tx) => tx.start(checkout, waiting, false)));
    await cluster.advance(20_000);
    await cluster.cell(away).start();
    const begin = cluster.now;
    await cluster.until(() => shop.charged.length === 1, 'the run has finished');
    // An election and a pause between attempts. The lease would last for 5 s.
    expect(cluster.now - begin).toBeLessThan(3000);
  });

  test('an instance starts with the stored settings, and joins the cell when it is back', async () => {
    const shop = await Shop.open();
    const { cluster } = shop;
    const app = await shop.startOrders();
    await app.run(({ vat }) => vat.set(21));
    await cluster.advance(5000);
    cluster.cell(away).crash();
    app.crash();
    await cluster.run(app.start(), 2000);
    expect(await execute(app, working)).toBe(21);
    await cluster.cell(away).start();
    await cluster.run(cluster.client().put('kit/s/orders/s/vat', '7'));
    expect(await execute(app, waiting)).toBe(7);
    expect(await cluster.run(cluster.client().services.list('orders'))).toMatchObject({
      instances: [{ address: '10.0.0.1:80' }],
    });
  });

  test('an instance that closes hands over the shards of the other cell without waiting', async () => {
    const shop = await Shop.open();
    const { cluster } = shop;
    const [leaving, staying] = [await shop.startOrders(), await shop.startOrders()];
    await cluster.advance(8000);
    cluster.cell(away).nodes[0]!.pause();
    const closed = leaving.call(({ orders }) => orders.close());
    await cluster.advance(1500);
    const space = await cluster.run(cluster.cell(other).client().shards('orders').get());
    expect(space.instances).toHaveLength(1);
    expect(await execute(staying, working)).toBe(19);
    await cluster.run(closed, 30_000);
  });

  test('an instance that has started without the cell closes', async () => {
    const shop = await Shop.open();
    const billing = await shop.startBilling({ db: null });
    shop.cluster.cell(away).crash();
    billing.crash();
    await shop.cluster.run(billing.start(), 2000);
    await shop.cluster.run(billing.call((service) => service.close()));
    // The lease of the killed instance ends.
    await shop.cluster.advance(6000);
    expect((await shop.cluster.run(shop.cluster.cell(other).client().shards('billing').get())).instances).toEqual([]);
  });

  test('the first start of a subscriber waits for the cell, since it would miss events there', async () => {
    const shop = await Shop.open();
    const cell = shop.cluster.cell(away);
    cell.crash();
    const back = shop.cluster.now + 15_000;
    shop.cluster.time.schedule(15_000, () => void cell.nodes[0]!.start());
    await shop.startBilling({ db: null });
    expect(shop.cluster.now).toBeGreaterThan(back);
    expect(await shop.keys(away, 'kit/t/orders/c/billing/')).toHaveLength(128);
  });
});

test('an instance is ready while it has any cell, and names the others', async () => {
  const stateOf = (...alive: boolean[]): Promise<unknown> => {
    const environment = { now: () => 0, after: () => () => undefined };
    const cells = alive.map((isAlive, index) => ({
      cell: { index },
      instance: { isAlive },
      database: null,
      environment,
    }));
    const contexts = cells as unknown as KitContext[];
    const readiness = new Readiness(contexts[0]!, contexts, new KitMetrics().registry);
    readiness.started();
    return readiness.state();
  };
  expect(await stateOf(true, true)).toEqual({ isReady: true, reason: 'ok' });
  expect(await stateOf(false, true)).toEqual({
    isReady: true,
    reason: 'ok, but the instance has no lease in cell 0: flows and events of 1 of 2 cells wait',
  });
  expect(await stateOf(false, false)).toEqual({
    isReady: false,
    reason: 'the instance has lost its lease in cell 0, cell 1 and joins again',
  });
});

test('after the restore of one cell, its outbox is published again, and its runs come back', async () => {
  const shop = await Shop.open();
  const { cluster } = shop;
  const billing = await shop.startBilling();
  const app = await shop.startOrders();
  const client = cluster.cell(1).client().with(bytes);
  const snapshot = await cluster.run(client.list({ prefix: 'kit/', limit: 1000 }));
  const keys = [keyIn(0), keyIn(1)];
  await shop.publish(app, keys, 1);
  await shop.untilBilled(2);
  billing.crash();
  await shop.publish(app, keys, 2);
  const [direct, committed] = [keyIn(1, 'direct'), keyIn(1, 'committed')];
  await app.run(({ orders, checkout }) => orders.startRun(checkout, direct, true));
  await app.run(({ orders, checkout }) => orders.tx((tx) => tx.start(checkout, committed, true)));
  await execute(app, keyIn(0));
  await cluster.advance(500);

  // A restore ends all leases.
  await cluster.run(client.deleteRange({ prefix: 'kit/' }));
  for (const { key, value, lease } of snapshot.entries) if (lease === null) await cluster.run(client.put(key, value));
  for (const { lease } of (await cluster.run(client.shards('orders').get())).instances) {
    await cluster.run(cluster.node('c1n1').call((node) => node.leases.revoke(lease)));
  }
  await cluster.run(billing.start());
  await shop.untilBilled(4);
  await cluster.advance(3000);
  expect(shop.billed.toSorted()).toEqual(keys.flatMap((key) => [`${key}:1`, `${key}:2`]).toSorted());
  expect(shop.charged).toEqual([keyIn(0)]);
  expect(await app.run(({ orders, checkout }) => orders.run(checkout, committed))).toMatchObject({ state: 'waiting' });
  expect(await app.run(({ orders, checkout }) => orders.run(checkout, direct))).toMatchObject({ state: 'waiting' });
});

test('an old instance leaves the events of an absent cell to a handler that was deployed meanwhile', async () => {
  const shop = await Shop.open();
  const { cluster } = shop;
  const schema = z.object({ order: z.string() });
  const returns = topic('returns', { announced: schema, refunded: schema }, { key: 'order' });
  const startBilling = (hasRefunds: boolean): Promise<SimProcess<void>> =>
    cluster.startProcess(
      async (options) => {
        const billing = service('billing', options);
        billing.on(returns.announced, () => undefined);
        if (hasRefunds) billing.on(returns.refunded, ({ data }) => void shop.billed.push(data.order));
        await billing.start();
      },
      { db: shop.billingDb },
    );
  await startBilling(false);
  const app = await shop.startOrders({ options: () => ({ publishes: [returns] }) });
  await cluster.advance('5s');
  cluster.cell(1).crash();
  await cluster.advance('10s');
  const next = await startBilling(true);
  await app.run(({ orders }) => orders.publish(returns.refunded, { order: keyIn(1) }));
  await cluster.advance('20s');
  // The old instance is first in the cell.
  next.pause();
  await cluster.cell(1).start();
  await cluster.advance('3s');
  next.resume();
  await cluster.advance('20s');
  expect(shop.billed).toEqual([keyIn(1)]);
});
