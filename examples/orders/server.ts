/**
 * One instance of the shop: `node examples/orders/server.ts`. It has no login and checks no
 * signature of a webhook, so it listens only on this machine.
 */
import { once } from 'node:events';
import Fastify, { type FastifyReply, type FastifyRequest } from 'fastify';
import { z } from 'zod';

import { service } from '../../src/kit/index.ts';
import { openShop } from './shop.ts';

const { PORT = '8080', PAY_WITHIN_MS = '60000', KVORUM_ENDPOINTS = 'http://127.0.0.1:7101' } = process.env;

// Names become parts of keys, so they must not contain the separator.
const Name = z.string().regex(/^[\w-]{1,64}$/u);
const Amount = z.number().int().positive().max(1e9);
const requestOf = ({ headers }: FastifyRequest): string => Name.parse(headers['idempotency-key']);
const respond = (reply: FastifyReply, result: object): FastifyReply =>
  reply.code('refused' in result ? 409 : 200).send(result);

const orders = service('orders', { cluster: KVORUM_ENDPOINTS });
const shop = openShop(orders, Number(PAY_WITHIN_MS));
const app = Fastify();

// Any other error becomes a 500, after which the caller repeats the request with the same key.
app.setErrorHandler((error, _, reply) => (error instanceof z.ZodError ? reply.code(400) : reply).send(error));
app.post('/stock', (request) => {
  const { item, pieces } = z.object({ item: Name, pieces: Amount }).parse(request.body);
  return shop.restock(requestOf(request), item, pieces);
});
app.post('/orders', async (request, reply) => {
  const { customer, item } = z.object({ customer: Name, item: Name }).parse(request.body);
  return respond(reply, await shop.order(requestOf(request), customer, item));
});
app.get<{ Params: { id: string } }>(
  '/orders/:id',
  async ({ params }, reply) => (await shop.find(Name.parse(params.id))) ?? reply.code(404).send(),
);
app.post('/webhooks/payment', async ({ body }, reply) => {
  const { payment, order, cents } = z.object({ payment: Name, order: Name, cents: Amount }).parse(body);
  return respond(reply, await shop.pay(payment, order, cents));
});
app.post('/transfers', async (request, reply) => {
  const { from, to, cents } = z.object({ from: Name, to: Name, cents: Amount }).parse(request.body);
  return respond(reply, await shop.transfer(requestOf(request), from, to, cents));
});

await orders.start();
console.log(`the shop listens at ${await app.listen({ host: '127.0.0.1', port: Number(PORT) })}`);

await Promise.race([once(process, 'SIGTERM'), once(process, 'SIGINT')]);
await orders.close({ server: app, delay: 0 });
