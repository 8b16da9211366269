/** Order service: accepts orders, and leads each of them from the reservation to the parcel. */
import { KvorumError, NonRetryableError, service } from '../../src/kit/index.ts';
import type { Run, Transaction } from '../../src/kit/index.ts';
import { inventoryEvents, Order, orderEvents, Packed } from './contracts.ts';
import { instance, onceOf } from './instance.ts';

const { app, db, cluster, run } = instance(`
  create table if not exists orders (
    id text primary key, item text not null, quantity int not null, total int not null,
    state text not null, parcel text, placed_at bigint not null);
  create table if not exists sales (item text primary key, sold int not null, revenue int not null)`);

const orders = service('orders', { cluster, db });
const inventory = orders.httpClient('inventory', { timeout: '5s', concurrency: 50 });
const payments = orders.httpClient('payments', { timeout: '10s', concurrency: 50 });
const bank = orders.httpClient('bank', { url: process.env['SHOP_BANK'], timeout: '2s' });

/** `rolling-deploy` deploys version 2, which charges before it reserves, and goes back to 1. */
const deployed = process.env['SHOP_VERSION'];
/** In `renamed-step`, a step of this name calls the bank itself, under the key of the step. */
const { SHOP_BANK_STEP: bankStep, SHOP_BANK_STEP_WAS: was } = process.env;
/** In `faulty-deploy`, the checkout needs a field that no order has. */
const needsAddress = process.env['SHOP_NEEDS_ADDRESS'] === '1';
const packingTimeout = process.env['SHOP_PACKING_TIMEOUT'] ?? '2d';

const reserveFirst = (flow: Run<Order>, order: Order): Promise<void> => checkOut(flow, order, [reserve, charge]);
const chargeFirst = (flow: Run<Order>, order: Order): Promise<void> => checkOut(flow, order, [charge, reserve]);

// Another order of steps needs a version. A rollback keeps version 2 for the runs that have it.
const checkout =
  deployed === '2'
    ? orders.flow('checkout', chargeFirst, { version: 2, earlier: { 1: reserveFirst } })
    : orders.flow('checkout', reserveFirst, { earlier: deployed === '1' ? { 2: chargeFirst } : {} });

// `httpClient` sends the key of the step or undo, so Kvorum repeats each until it has a response.
function reserve(flow: Run<Order>, order: Order): Promise<unknown> {
  return flow.step('reserve', () => inventory.post('/reservations', order), {
    undo: () => inventory.delete(`/reservations/${order.id}`),
  });
}

function charge(flow: Run<Order>, order: Order): Promise<unknown> {
  const request = { order: order.id, amount: order.total };
  if (bankStep !== undefined)
    return flow.step(bankStep, () => bank.post('/charges', request), { was, irreversible: true });
  return flow.step('charge', () => payments.post('/charges', request), {
    undo: () => payments.post('/refunds', { order: order.id }),
  });
}

async function checkOut(flow: Run<Order>, order: Order, steps: readonly (typeof reserve)[]): Promise<void> {
  await flow.step('accept', () => null, { undo: ({ key }) => markCancelled(order.id, key) });
  // A new step needs no version: the runs that are past it skip it.
  if (deployed !== undefined) await flow.step('greet', () => `Thank you for order ${order.id}`, { added: 'skip' });
  for (const step of steps) await step(flow, order);
  if (needsAddress && !('address' in order)) throw new Error('the order has no address');
  await flow.tx('order the parcel', (tx) => tx.publish(orderEvents.charged, { order: order.id }));

  const packed = await flow.waitFor('packed', { timeout: packingTimeout, schema: Packed });
  if (packed === null) throw new NonRetryableError('the order was not packed in time');

  const confirm = async (tx: Transaction): Promise<void> => {
    await tx.query(`update orders set state = 'paid', parcel = $2 where id = $1`, [order.id, packed.data.parcel]);
    const { id, ...sale } = order;
    tx.publish(orderEvents.paid, { order: id, ...sale });
  };
  // A cancel may come during the last step, too.
  await flow.tx('confirm', confirm, { undo: (tx) => addSale(tx, order.item, -order.quantity, -order.total) });
}

orders.on(inventoryEvents.packed, ({ data }, tx) => {
  tx.send(checkout, data.order, 'packed', data);
});

// A projection: each paid order counts once.
orders.on(orderEvents.paid, ({ data }, tx) => addSale(tx, data.item, data.quantity, data.total));

async function addSale(tx: Transaction, item: string, quantity: number, total: number): Promise<void> {
  await tx.query(
    `insert into sales (item, sold, revenue) values ($1, $2, $3)
     on conflict (item) do update
       set sold = sales.sold + excluded.sold, revenue = sales.revenue + excluded.revenue`,
    [item, quantity, total],
  );
}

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
    { once: onceOf(headers, order) },
  );
});

// Answers when all is undone. Status 404: the checkout has not started yet.
app.delete<{ Params: { id: string } }>('/orders/:id', async ({ params: { id } }, reply) => {
  const found = await orders.run(checkout, id);
  if (found === null) return reply.code(404).send({ message: `order ${id} has no checkout` });
  await orders.cancel(checkout, id, { author: 'customer' }).catch((error: unknown) => {
    // The checkout has ended, or is being undone.
    if (!KvorumError.is(error, 'ERR_RUN_FINISHED') && !KvorumError.is(error, 'ERR_CAS_FAILED')) throw error;
  });
  try {
    await orders.execute(checkout, id, Order.parse(found.input));
    return reply.code(409).send({ message: `order ${id} is paid` });
  } catch (error) {
    // A CancelledError, or the error of a declined card.
    if (!NonRetryableError.is(error)) throw error;
    await markCancelled(id); // a checkout that had not begun has undone nothing
    return { state: 'cancelled' };
  }
});

async function markCancelled(order: string, once?: string): Promise<void> {
  await orders.tx(async (tx) => void (await tx.query(`update orders set state = 'cancelled' where id = $1`, [order])), {
    once,
  });
}

await run(orders);
