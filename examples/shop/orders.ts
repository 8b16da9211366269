/** Order service: accepts orders, and leads each of them from the reservation to the parcel. */
import { NonRetryableError, service } from '../../src/kit/index.ts';
import { inventoryEvents, Order, orderEvents, Packed } from './contracts.ts';
import { instance } from './instance.ts';

const { app, db, cluster, run } = instance(`
  create table if not exists orders (
    id text primary key, item text not null, quantity int not null, total int not null,
    state text not null, parcel text, placed_at bigint not null);
  create table if not exists sales (item text primary key, sold int not null, revenue int not null)`);

const orders = service('orders', { cluster, db });
const inventory = orders.httpClient('inventory', { timeout: '5s', concurrency: 50 });
const payments = orders.httpClient('payments', { timeout: '10s', concurrency: 50 });

/** The scenario `rolling-deploy` adds and reorders steps while orders are open, and goes back. */
const isNextVersion = process.env['SHOP_VERSION'] === '2';
const packingTimeout = process.env['SHOP_PACKING_TIMEOUT'] ?? '2d';

const checkout = orders.flow('checkout', async (flow, order: Order) => {
  await flow.step('accept', () => null, { undo: () => setState(order.id, 'cancelled') });
  const reserve = (): Promise<unknown> =>
    flow.step('reserve', () => inventory.post('/reservations', order), {
      undo: () => inventory.delete(`/reservations/${order.id}`),
    });
  const charge = (added?: 'run'): Promise<unknown> =>
    flow.step('charge', () => payments.post('/charges', { order: order.id, amount: order.total }), {
      undo: () => payments.post('/refunds', { order: order.id }),
      added,
    });
  if (isNextVersion) {
    await flow.step('greet', () => `Thank you for order ${order.id}`, { added: 'skip' });
    await charge('run'); // also for orders that have reserved already
    await reserve();
  } else {
    await reserve();
    await charge();
  }
  await flow.tx('order the parcel', (tx) => tx.publish(orderEvents.charged, { order: order.id }));

  const packed = await flow.waitFor('packed', { timeout: packingTimeout, schema: Packed });
  if (packed === null) throw new NonRetryableError('the order was not packed in time');

  await flow.tx('confirm', async (tx) => {
    await tx.query(`update orders set state = 'paid', parcel = $2 where id = $1`, [order.id, packed.data.parcel]);
    const { id, ...sale } = order;
    tx.publish(orderEvents.paid, { order: id, ...sale });
  });
});

orders.on(inventoryEvents.packed, ({ data }, tx) => {
  tx.send(checkout, data.order, 'packed', data);
});

// A projection: each paid order counts once.
orders.on(orderEvents.paid, async ({ data }, tx) => {
  await tx.query(
    `insert into sales (item, sold, revenue) values ($1, $2, $3)
     on conflict (item) do update
       set sold = sales.sold + excluded.sold, revenue = sales.revenue + excluded.revenue`,
    [data.item, data.quantity, data.total],
  );
});

app.post('/orders', ({ body, headers }) => {
  const order = Order.parse(body);
  return orders.tx(
    async (tx) => {
      await tx.query(
        `insert into orders (id, item, quantity, total, state, placed_at) values ($1, $2, $3, $4, 'open', $5)`,
        [order.id, order.item, order.quantity, order.total, Date.now()],
      );
      tx.start(checkout, order.id, order);
      return { order: order.id };
    },
    { once: headers['idempotency-key'] },
  );
});

async function setState(order: string, state: string): Promise<void> {
  await orders.tx((tx) => tx.query('update orders set state = $2 where id = $1', [order, state]));
}

await run(orders);
