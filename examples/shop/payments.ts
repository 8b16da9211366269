/** Payment service: charges each order once, although the bank sometimes does not answer. */
import { z } from 'zod';

import { KvorumError, NonRetryableError, service } from '../../src/kit/index.ts';
import { instance } from './instance.ts';

const { app, db, cluster, run } = instance(`
  create table if not exists payments (id text primary key, "order" text not null, amount int not null)`);

const payments = service('payments', { cluster, db });
const bank = payments.httpClient('bank', { url: process.env['SHOP_BANK'], timeout: '2s' });

const Charge = z.object({ order: z.string(), amount: z.int().positive() });
const Refund = z.object({ order: z.string() });

// The flow repeats a request until the bank has answered. Each order is charged and refunded at most
// once. So the keys and the rows follow from the order, and not from the run: if the cluster is
// restored from a snapshot, it has lost the results of later runs, and repeats these.
const charge = payments.flow('charge', async (flow, { order, amount }: z.infer<typeof Charge>) => {
  await flow.step('bank', () => bank.post('/charges', { order, amount }, { idempotencyKey: `${order}/charge` }), {
    irreversible: true,
  });
  await flow.tx('book', (tx) =>
    tx.query(`insert into payments (id, "order", amount) values ($1, $2, $3) on conflict (id) do nothing`, [
      `${order}/charge`,
      order,
      amount,
    ]),
  );
  return { charged: amount };
});

const refund = payments.flow('refund', async (flow, { order }: z.infer<typeof Refund>) => {
  const amount = await flow.tx('find', async (tx) => {
    const { rows } = await tx.query<{ amount: number }>('select amount from payments where id = $1', [
      `${order}/charge`,
    ]);
    return rows[0]?.amount ?? null;
  });
  if (amount === null) return { refunded: 0 };
  await flow.step('bank', () => bank.post('/refunds', { order, amount }, { idempotencyKey: `${order}/refund` }), {
    irreversible: true,
  });
  await flow.tx('book', (tx) =>
    tx.query(`insert into payments (id, "order", amount) values ($1, $2, $3) on conflict (id) do nothing`, [
      `${order}/refund`,
      order,
      -amount,
    ]),
  );
  return { refunded: amount };
});

// `execute` refuses another amount for the same order, and instance.ts responds with 422.
app.post('/charges', async ({ body }, reply) => {
  const request = Charge.parse(body);
  // A restarted checkout would get the result of its first charge, although that money has gone back.
  if ((await payments.run(refund, request.order)) !== null) {
    return reply.code(402).send({ message: `the payment of order ${request.order} was cancelled: place a new order` });
  }
  try {
    return await payments.execute(charge, request.order, request);
  } catch (error) {
    if (!(error instanceof NonRetryableError)) throw error;
    return reply.code(402).send(bodyOfBank(error));
  }
});

app.post('/refunds', async ({ body }, reply) => {
  const request = Refund.parse(body);
  try {
    return await payments.execute(refund, request.order, request);
  } catch (error) {
    if (!(error instanceof NonRetryableError)) throw error;
    // Status 500 would open the breaker of the caller, for the charges of other orders too.
    return reply.code(422).send(bodyOfBank(error));
  }
});

/** Returns the body with which the bank has refused, such as `{ message: 'card declined' }`. */
function bodyOfBank({ cause, message }: NonRetryableError): unknown {
  return (KvorumError.is(cause, 'ERR_HTTP_RESPONSE') ? cause.details['body'] : null) ?? { message };
}

await run(payments);
