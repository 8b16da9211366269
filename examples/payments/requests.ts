/** Requests of the web process. It is a producer: it has no code of the flow, and no shards. */
import { eq } from 'drizzle-orm';
import { KvorumError } from 'kvorum/kit';

import { checkout, openShop, orders } from './shop.ts';
import type { Config, Order } from './shop.ts';

export async function startRequests(config: Config) {
  const { pool, orm, shop, stripe } = openShop(config);
  await shop.start({ producer: true });

  /** A message may come after the end of its run. Its sender must not repeat it then. */
  async function send(id: string, message: string, once: string): Promise<void> {
    try {
      await shop.send(checkout, id, message, null, { once });
    } catch (error) {
      if (!KvorumError.is(error, 'ERR_RUN_FINISHED')) throw error;
    }
  }

  return {
    pool,
    shop,

    /** The row and the start are committed together, and once for each idempotency key. */
    place: (order: Order, key: string) =>
      shop.tx(
        async (tx) => {
          await tx.db.insert(orders).values({ id: order.id, total: order.total, state: 'open' });
          tx.start(checkout, order.id, order);
          return { id: order.id };
        },
        { once: { key, request: order } },
      ),

    find: async (id: string) => await orm.query.orders.findFirst({ where: eq(orders.id, id) }),

    ship: (id: string) => send(id, 'shipped', id),

    cancel: (id: string) => shop.cancel(checkout, id, { reason: 'by the customer' }),

    /** Throws for a wrong signature. */
    async webhook(body: string, signature: string): Promise<void> {
      const event = stripe.webhooks.constructEvent(body, signature, config.stripe.webhookSecret);
      if (event.type !== 'payment_intent.succeeded') return;
      const { order } = event.data.object.metadata;
      if (order !== undefined) await send(order, 'paid', event.id);
    },
  };
}
