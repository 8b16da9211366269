/**
 * One instance of an order service, with a Kvorum node inside. All instances run this file with the
 * same settings, and together they are the cluster: there is no other server.
 */
import { isIPv6 } from 'node:net';
import { setTimeout as sleep } from 'node:timers/promises';
import Fastify from 'fastify';

// Your project imports 'kvorum/client' and 'kvorum'.
import { missing, put, token } from '../../src/client/index.ts';
import { startNode } from '../../src/index.ts';

const { HOST = '127.0.0.1', PORT = '8080', PEER_PORT = '7201', API_PORT = '7101', JOIN } = process.env;
const { BACKUP_TO, DATA_DIR, KVORUM_HTTP_TOKEN, KVORUM_SECRET, VERSION, ZONE } = process.env;
const addressOf = (port: string): string => `${isIPv6(HOST) ? `[${HOST}]` : HOST}:${port}`;
const stopping = new AbortController();
const { signal } = stopping;
for (const name of ['SIGINT', 'SIGTERM']) process.once(name, () => stopping.abort());

// The server listens first, so that the liveness probe passes while the node waits for its cluster.
const app = Fastify({ logger: { level: 'warn' } });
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

// Any instance takes a payment, and routes it to the instance that owns the shard of the order.
type Payment = { Params: { id: string; account: string; cents: string } };
const PAYMENT = '/orders/:id/pay/:account/:cents(^\\d{1,9}$)';
const afterStart = { onRequest: () => started.promise };
app.post<Payment>(PAYMENT, afterStart, ({ params, url }) =>
  orders.route(params.id, (owner) =>
    fetch(`http://${owner.address}/owned${url}`, { method: 'POST', signal: owner.signal }),
  ),
);
app.post<Payment>(`/owned${PAYMENT}`, afterStart, ({ params: { id, account, cents } }) =>
  instance.run(id, () => pay(`orders/${id}`, `accounts/${account}`, Number(cents))),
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
  backup: BACKUP_TO ? { to: BACKUP_TO } : undefined,
  http: { host: HOST, port: Number(API_PORT), token: KVORUM_HTTP_TOKEN }, // for commands and the console
  logger: app.log.child({}, { level: 'info' }),
  signal,
}).catch((error: unknown) => (signal.aborted ? process.exit(0) : fail(error)));
void node.failed.then(fail);

const client = node.client({ timeout: '20s' });
const orders = client.shards('orders');
const instance = await orders.join({
  instance: node.name,
  address: addressOf(PORT),
  version: VERSION,
  shards: 64,
  onAcquire: () => undefined, // a real service loads the open orders of the shard here
});
hasStarted = true;
started.resolve();

// One instance at a time writes the report. The others wait here, until they stop.
while (!signal.aborted) {
  await client
    .withElection('report', { value: node.name, signal }, async (term) => {
      for (; !signal.aborted; await sleep(1000)) {
        term.guard();
        const report = `${await client.count({ prefix: 'orders/' })} orders are paid`;
        await client.txn({ if: [token('report').is(term.token)], then: [put('report', report)] });
      }
    })
    .catch(async (error: unknown) => {
      if (signal.aborted) return;
      app.log.error(error, 'report failed');
      await sleep(1000);
    });
}

try {
  await instance.close(); // hands over the shards
  await app.close();
  await client.close();
} finally {
  await node.close(); // hands over the vote, or stores the final backup
}

/** Charges an order once. The orders of an account have different owners, so it needs a lock. */
function pay(order: string, account: string, cents: number): Promise<string> {
  return client.withLock(account, { ttl: '5s', wait: '20s' }, async (lock) => {
    const [paid, charged] = await Promise.all([client.get(order), client.get(account)]);
    if (paid !== null) return 'paid before';
    const { succeeded } = await client.txn({
      // The token refuses an instance that was paused, and has lost the lock.
      if: [token(account).is(lock.token), missing(order)],
      then: [put(order, String(cents)), put(account, String(Number(charged?.value ?? 0) + cents))],
    });
    if (!succeeded) throw new Error(`the lock of ${account} has expired, or another account has paid`);
    return 'paid';
  });
}

function fail(error: unknown): never {
  app.log.fatal(error, 'node stopped');
  process.exit(1);
}
