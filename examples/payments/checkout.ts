/** The flow of an order: charge, book, wait for the parcel. A failure or a cancel refunds. */
import { eq } from 'drizzle-orm';
import { NonRetryableError } from 'kvorum/kit';

import { checkout, ledger, openShop, orders } from './shop.ts';
import type { Config } from './shop.ts';

export async function startWorker(config: Config) {
  const { pool, shop, stripe } = openShop(config);

  shop.flow(checkout, async (run, { id, total, paymentMethod }) => {
    const isOrder = eq(orders.id, id);

    await run.tx('begin', async (tx) => void (await tx.db.update(orders).set({ state: 'paying' }).where(isOrder)), {
      undo: (tx) => tx.db.update(orders).set({ state: 'cancelled' }).where(isOrder),
    });

    const payment = await run.step(
      'charge',
      async ({ key }) => {
        // A declined card has status 402, and is final. After a 5xx, the card may be charged.
        const intent = await stripe.paymentIntents.create(
          { amount: total, currency: 'eur', payment_method: paymentMethod, confirm: true, metadata: { order: id } },
          { idempotencyKey: key },
        );
        return intent.id;
      },
      {
        undo: ({ key, result }) => result && stripe.refunds.create({ payment_intent: result }, { idempotencyKey: key }),
      },
    );

    // The webhook may have come before the answer to the charge. It has waited for the run then.
    if ((await run.waitFor('paid', { timeout: '1d' })) === null) throw new NonRetryableError('no confirmation');

    await run.tx(
      'book',
      async (tx) => {
        await tx.db.insert(ledger).values({ order: id, amount: total });
        await tx.db.update(orders).set({ state: 'paid', payment }).where(isOrder);
      },
      { undo: (tx) => tx.db.insert(ledger).values({ order: id, amount: -total }) },
    );

    if ((await run.waitFor('shipped', { timeout: '7d' })) === null) throw new NonRetryableError('not shipped');

    await run.tx('close', async (tx) => void (await tx.db.update(orders).set({ state: 'shipped' }).where(isOrder)));
  });

  await shop.start();
  return { pool, shop };
}
