/** The web process: `node web.ts`. It has no login, so it listens only on this machine. */
import { once } from 'node:events';
import fastify from 'fastify';
import { KvorumError } from 'kvorum/kit';
import { Stripe } from 'stripe';
import { z } from 'zod';

import { startRequests } from './requests.ts';
import { configFromEnvironment, Order, variable } from './shop.ts';

interface OfOrder {
  Params: { id: string };
}

const requests = await startRequests(configFromEnvironment());
const app = fastify();

app.setErrorHandler((error, _, reply) => {
  if (error instanceof z.ZodError || error instanceof Stripe.errors.StripeSignatureVerificationError) reply.code(400);
  else if (KvorumError.is(error, 'ERR_NOT_FOUND')) reply.code(404);
  else if (KvorumError.is(error, 'ERR_IDEMPOTENCY_MISMATCH')) reply.code(422);
  else if (KvorumError.is(error, 'ERR_RUN_FINISHED') || KvorumError.is(error, 'ERR_CAS_FAILED')) reply.code(409);
  return reply.send(error);
});

app.post('/orders', ({ body, headers }) =>
  requests.place(Order.parse(body), z.string().min(1).parse(headers['idempotency-key'])),
);
app.get<OfOrder>(
  '/orders/:id',
  async ({ params }, reply) => (await requests.find(params.id)) ?? reply.code(404).send(),
);
app.post<OfOrder>('/orders/:id/ship', ({ params }) => requests.ship(params.id));
app.post<OfOrder>('/orders/:id/cancel', ({ params }) => requests.cancel(params.id));

await app.register(async (webhooks) => {
  // The signature covers the text as it was sent.
  webhooks.addContentTypeParser('application/json', { parseAs: 'string' }, (_, body, done) => done(null, body));
  webhooks.post('/webhooks/stripe', ({ body, headers }) =>
    requests.webhook(String(body), String(headers['stripe-signature'])),
  );
});

await app.listen({ host: '127.0.0.1', port: Number(variable('PORT')) });
console.log('the web process has started');

await once(process, 'SIGTERM');
await requests.shop.close({ server: app });
await requests.pool.end();
