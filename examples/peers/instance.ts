/**
 * One instance of an order service, with a Kvorum node inside. All instances run this file with the
 * same settings, and together they are the cluster: there is no other server.
 */
import { isIPv6 } from 'node:net';
import { setTimeout as sleep } from 'node:timers/promises';
import Fastify, { type FastifyReply, type FastifyRequest } from 'fastify';

// Your project imports 'kvorum/client' and 'kvorum'.
import { put, token } from '../../src/client/index.ts';
import { startNode } from '../../src/index.ts';

const { HOST = '127.0.0.1', PORT = '8080', PEER_PORT = '7201', API_PORT = '7101', JOIN } = process.env;
const { BACKUP_TO, DATA_DIR, KVORUM_HTTP_TOKEN, KVORUM_SECRET, VERSION, ZONE } = process.env;
const addressOf = (port: string): string => `${isIPv6(HOST) ? `[${HOST}]` : HOST}:${port}`;
const stopping = new AbortController();
const { signal } = stopping;
for (const name of ['SIGINT', 'SIGTERM']) process.once(name, () => stopping.abort());

// The server listens first, so that the liveness probe passes while the node waits for its cluster.
// A request that arrives on an open connection during the stop is still forwarded, and gets no 503.
const app = Fastify({ logger: { level: 'warn' }, return503OnClosing: false });
// A connection that is kept alive would delay the stop, and so the handover of the vote.
app.addHook('onSend', async (_, reply) => {
  if (signal.aborted) reply.header('connection', 'close');
});
const started = Promise.withResolvers<void>();
let hasStarted = false;
app.get('/livez', () => 'ok');
app.get('/readyz', (_, reply) =>
  reply.code(hasStarted && !signal.aborted && node.readiness().ready ? 200 : 503).send(),
);

// Any instance takes a request, and the owner of the order changes it. A retry changes nothing.
type Order = { items: Record<string, number>; paid?: number };
type Route = { Params: { id: string }; Body: Order['items'] };
async function onRequest(request: FastifyRequest<Route>, reply: FastifyReply): Promise<void> {
  await started.promise;
  if (await instance.forward(request.params.id, request.raw, reply.raw)) reply.hijack();
}
const centsByItem = { type: 'object', additionalProperties: { type: 'integer', minimum: 0 } };
app.post<Route>('/orders/:id/items', { onRequest, schema: { body: centsByItem } }, ({ params, body }) =>
  orders.update(params.id, (order) => {
    if (order?.paid !== undefined) throw Object.assign(new Error('the order is paid'), { statusCode: 409 });
    return { items: { ...order?.items, ...body } };
  }),
);
app.post<Route>('/orders/:id/pay', { onRequest }, ({ params }) =>
  orders.update(
    params.id,
    (order) => order && { ...order, paid: Object.values(order.items).reduce((a, b) => a + b, 0) },
  ),
);
await app.listen({ host: HOST, port: Number(PORT) });

const node = await startNode({
  // Without JOIN, as on a laptop, the instance is a cluster of its own.
  ...(JOIN !== undefined && {
    join: JOIN.split(','), // one DNS name for all instances
    voters: 5, // further instances are spares, which take over the votes of those that go
    ephemeral: true, // the disk ends with the instance
  }),
  listen: addressOf(PEER_PORT),
  secret: KVORUM_SECRET,
  metadata: ZONE ? { zone: ZONE } : undefined,
  dataDir: DATA_DIR,
  backup: BACKUP_TO ? { to: BACKUP_TO, resume: JOIN !== undefined } : undefined, // survives a scale to zero
  // For commands and the console. Beyond loopback, the node is not ready without a token.
  http: { host: HOST, port: Number(API_PORT), ...(KVORUM_HTTP_TOKEN !== undefined && { token: KVORUM_HTTP_TOKEN }) },
  logger: app.log.child({}, { level: 'info' }),
  signal,
}).catch((error: unknown) => (signal.aborted ? process.exit(0) : fail(error)));
void node.failed.then(fail);

const client = node.client({ timeout: '20s' });
const instance = await client
  .shards('orders')
  .join({ instance: node.name, address: addressOf(PORT), version: VERSION, shards: 64 });
const orders = instance.entities<Order>({ prefix: 'orders/' });
hasStarted = true;
started.resolve();

// One instance at a time writes the report. The others wait here, until they stop.
const onError = (error: unknown): void => app.log.error(error, 'report failed');
await client.withElection('report', { repeat: true, value: node.name, signal, onError }, async (term) => {
  for (; !term.signal.aborted; await sleep(1000)) {
    const report = `${await client.count({ prefix: 'orders/' })} orders`;
    await client.txn({ if: [token('report').is(term.token)], then: [put('report', report)] });
  }
});

try {
  // Hands over the shards. In that second, busy connections end with a response, not in a request.
  await Promise.all([instance.close(), sleep(1000)]);
  // A connection that a caller leaves open must not use up the time of the node.
  setTimeout(() => app.server.closeAllConnections(), 5000).unref();
  await app.close();
  await client.close();
} finally {
  await node.close(); // hands over the vote, or stores the final backup
}

function fail(error: unknown): never {
  app.log.fatal(error, 'node stopped');
  process.exit(1);
}
