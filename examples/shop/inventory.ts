/** Inventory service: reserves items, and packs what was paid. */
import { service } from '../../src/kit/index.ts';
import { inventoryEvents, Order, orderEvents } from './contracts.ts';
import { instance, onceOf } from './instance.ts';

const { app, db, cluster, run } = instance(`
  create table if not exists stock (
    item text primary key, initial int not null, available int not null check (available >= 0));
  create table if not exists reservations (
    "order" text primary key, item text not null, quantity int not null, state text not null)`);

const inventory = service('inventory', { cluster, db });

app.post('/reservations', async ({ body, headers }, reply) => {
  const order = Order.parse(body);
  const isReserved = await inventory.tx(
    async (tx) => {
      // A restarted checkout has a new idempotency key, and finds the reservation of its first run.
      const added = await tx.query(
        `insert into reservations ("order", item, quantity, state) values ($1, $2, $3, 'reserved')
         on conflict ("order") do update set item = excluded.item, quantity = excluded.quantity, state = 'reserved'
           where reservations.state = 'cancelled'`,
        [order.id, order.item, order.quantity],
      );
      if (added.rowCount === 0) return true;
      // Last, because other buyers of the item wait for its row until the commit.
      const { rowCount } = await tx.query(
        'update stock set available = available - $2 where item = $1 and available >= $2', //
        [order.item, order.quantity],
      );
      if (rowCount === 1) return true;
      await tx.query('delete from reservations where "order" = $1', [order.id]);
      return false;
    },
    { once: onceOf(headers, order) },
  );
  if (!isReserved) return reply.code(422).send({ message: `${order.item} is sold out` });
  return { reserved: order.quantity };
});

app.delete<{ Params: { order: string } }>('/reservations/:order', ({ params }) =>
  inventory.tx(async (tx) => {
    const { rows } = await tx.query<{ item: string; quantity: number }>(
      `update reservations set state = 'cancelled' where "order" = $1 and state != 'cancelled' returning item, quantity`,
      [params.order],
    );
    for (const { item, quantity } of rows) {
      await tx.query('update stock set available = available + $2 where item = $1', [item, quantity]);
    }
    return { cancelled: rows.length };
  }),
);

// Scenarios set the two variables.
inventory.on(orderEvents.charged, async ({ data: { order } }, tx) => {
  if ([order, 'all'].includes(process.env['SHOP_UNPRINTABLE_ORDER'] ?? ''))
    throw new Error('the label cannot be printed');
  if (order === process.env['SHOP_DEADLY_ORDER']) process.exit(1);
  const { rowCount } = await tx.query(
    `update reservations set state = 'packed' where "order" = $1 and state = 'reserved'`,
    [order],
  );
  // The order may have been cancelled meanwhile, because it was not packed in time.
  if (rowCount > 0) tx.publish(inventoryEvents.packed, { order, parcel: `parcel-${order}` });
});

await run(inventory);
