/**
 * Shop program for the first release (2c618b9). It must compile and run with every later version,
 * so it never changes. Features of later releases need a program of their own.
 */
import { deepStrictEqual, ok, strictEqual } from 'node:assert/strict';

import {
  bytes,
  connect,
  createRevision,
  del,
  delPrefix,
  exists,
  get,
  json,
  lease as leaseOf,
  missing,
  modRevision,
  put,
  range,
  token,
  value,
  version,
} from '../../../src/client/index.ts';
import type {
  CampaignOptions,
  Client,
  Codec,
  ConnectOptions,
  Duration,
  Entry,
  Hold,
  InstanceStatus,
  Lease,
  Lock,
  LockOptions,
  Page,
  PutResult,
  RegisterOptions,
  Registration,
  ServiceInstance,
  Term,
  WatchBatch,
  WatchOptions,
} from '../../../src/client/index.ts';
import { ERRORS, KvorumError, startNode } from '../../../src/index.ts';
import type {
  ClusterInfo,
  EmbeddedNode,
  ErrorCode,
  GetAnswer,
  KvEntry,
  KvorumNode,
  ListAnswer,
  LockAnswer,
  LockInfo,
  Logger,
  MemberInfo,
  NodeOptions,
  Outcome,
  PutAnswer,
  Readiness,
  TxnAnswer,
  WatchEvent,
} from '../../../src/index.ts';
import { check, simCluster, type CheckResult, type SimCluster } from '../../../src/testing/index.ts';

interface Order {
  readonly state: 'open' | 'paid';
  readonly total: number;
}

/** Runs everything on a node with data in `dataDir`. Throws if a result is wrong. */
export async function run(dataDir: string): Promise<void> {
  const lines: string[] = [];
  const log = (_: object, message: string): void => void lines.push(message);
  const logger: Logger = { debug: log, info: log, warn: log, error: log };
  const options: NodeOptions = {
    name: 'shop-1',
    dataDir,
    secret: 'a secret of sixteen bytes or more',
    http: { host: '127.0.0.1', port: 0, maxInflightRequests: 1000 },
    limits: { maxValueBytes: 2 * 1024 * 1024 },
    timing: { heartbeatMs: 100, electionTimeoutMs: 1000 },
    store: { keepRevisions: 1000 },
    metadata: { zone: 'a' },
    logger,
  };
  const node: EmbeddedNode = await startNode(options);
  try {
    await embed(node);
    const local: Client = node.client({ owner: 'shop', timeout: '10s' });
    await sell(local);
    await local.close();
    const remote: ConnectOptions = { timeout: '10s', backoff: { baseMs: 10, maxMs: 100 }, sessionTtl: '30s' };
    const client = connect([node.url ?? ''], remote);
    await sell(client);
    await client.close();
  } finally {
    await node.close({ drainTimeoutMs: 1000 });
  }
  await simulate();
}

/** Calls of the node itself. */
async function embed(node: KvorumNode): Promise<void> {
  const written: PutAnswer = await node.put('stock/7', '3', { contentType: 'text/plain', timeoutMs: 5000 });
  ok(written.created);
  const answer: GetAnswer = await node.get('stock/7', { consistency: 'linearizable' });
  const entry: KvEntry | null = answer.entry;
  strictEqual(new TextDecoder().decode(entry?.value), '3');
  strictEqual(entry?.modRevision, written.revision);

  const refused: unknown = await node
    .put('stock/7', '4', { condition: { type: 'absent' } })
    .catch((error: unknown) => error);
  ok(KvorumError.is(refused, 'ERR_CAS_FAILED'));
  const code: ErrorCode = refused.code;
  const outcome: Outcome = refused.outcome;
  deepStrictEqual([outcome, refused.retryable, ERRORS[code].status], ['none', false, 412]);

  const sold: TxnAnswer = await node.txn({
    if: [{ key: 'stock/7', target: 'value', operator: '=', value: '3' }],
    then: [{ put: { key: 'stock/7', value: '2' } }],
  });
  ok(sold.succeeded);
  const listed: ListAnswer = await node.list({ prefix: 'stock/', limit: 10 });
  deepStrictEqual([listed.count, listed.nextCursor], [1, null]);

  const held: LockAnswer = await node.locks.acquire('till', { ttlMs: 10_000, waitMs: 0, owner: { cashier: 1 } });
  const info: LockInfo = await node.locks.get('till');
  strictEqual(info.holders[0]?.token, held.token);
  ok((await node.locks.release('till', { token: held.token })).released);
  const { id } = await node.leases.grant({ ttlMs: 10_000 });
  strictEqual((await node.leases.revoke(id)).deleted, 0);
  strictEqual((await node.counters.add('embedded', 2)).value, 2);

  const watch = await node.watch({ prefix: 'stock/', from: written.revision });
  const types: WatchEvent['type'][] = [];
  for await (const { events } of watch) {
    types.push(...events.map(({ type }) => type));
    if (types.length === 2) break;
  }
  deepStrictEqual(types, ['put', 'put']);
  strictEqual((await node.deleteRange({ prefix: 'stock/' })).deleted, 1);

  const cluster: ClusterInfo = node.cluster();
  const readiness: Readiness = node.readiness();
  const members: readonly MemberInfo[] = await node.members.list();
  deepStrictEqual([cluster.leader, readiness.ready, members.length], ['shop-1', true, 1]);
  strictEqual(members[0]?.metadata?.['zone'], 'a');
}

/** Uses the client library with any transport. Leaves nothing behind. */
async function sell(client: Client): Promise<void> {
  const orders = client.with(json<Order>());
  const first: PutResult<Order> = await orders.put('orders/1', { state: 'open', total: 12 }, { condition: 'absent' });
  const order: Entry<Order> | null = await orders.get('orders/1');
  deepStrictEqual([order?.value.state, order?.modRevision], ['open', first.revision]);
  await client.with(bytes).put('raw', new Uint8Array([0, 255]));
  const marked: Codec<string> = {
    contentType: 'text/plain',
    encode: (text) => new TextEncoder().encode(`!${text}`),
    decode: (data) => new TextDecoder().decode(data).slice(1),
  };
  await client.with(marked).put('word', 'abc');
  strictEqual((await client.get('word'))?.value, '!abc');

  const { succeeded, responses } = await client.txn({
    if: [
      value('word').is('!abc'),
      exists('raw'),
      missing('none'),
      version('word').is(1),
      leaseOf('word').is(null),
      createRevision('orders/1').is(first.revision),
      modRevision('orders/1').is(first.revision),
    ],
    then: [put('word', 'd'), get('word'), range({ prefix: 'orders/' }), del('raw'), delPrefix('none/')],
  });
  ok(succeeded);
  deepStrictEqual([responses[1].entry?.value, responses[2].entries.length, responses[3].deleted], ['d', 1, 1]);
  const page: Page<Entry> = await client.list({ prefix: 'orders/', limit: 1 });
  deepStrictEqual([page.entries.length, page.nextCursor], [1, null]);

  const ttl: Duration = '15s';
  const locking: LockOptions = { ttl, wait: '5s', owner: 'till 1' };
  const lock: Lock = await client.lock('orders/1', locking);
  lock.guard();
  ok(!lock.signal.aborted && lock.remaining() > 0);
  ok((await client.txn({ if: [token('orders/1').is(lock.token)], then: [put('word', 'e')] })).succeeded);
  await lock.release();
  const permit: Hold = await client.semaphore('tills', 2, { wait: 0 });
  await permit.close();
  const campaign: CampaignOptions = { value: 'me', ttl };
  const term: Term = await client.election('relay').campaign(campaign);
  await term.proclaim('still me');
  strictEqual((await client.election('relay').leader()).value, 'still me');
  await term.resign();
  await client.barrier('opening', 1).enter();
  const visits = client.counter('visits');
  strictEqual((await visits.add(5)) - (await visits.add(-5)), 5);

  const lease: Lease = await client.lease({ ttl, owner: { till: 1 } });
  await client.put('present', 'yes', { lease });
  await lease.close();
  strictEqual(await client.get('present'), null);

  const watching = { prefix: 'orders/', prev: true } satisfies WatchOptions;
  const watch = orders.watch(watching);
  await watch.ready();
  await orders.put('orders/1', { state: 'paid', total: 12 });
  for await (const batch of watch) {
    const { events }: WatchBatch<Order> = batch;
    const [event] = events;
    ok(event?.type === 'put');
    deepStrictEqual([event.value.state, event.prev?.value.state], ['paid', 'open']);
    break;
  }

  const address: RegisterOptions = { address: '127.0.0.1:9', version: '1.0', metadata: { zone: 'a' }, ttl };
  const registration: Registration = await client.services.register('payments', address);
  const status: InstanceStatus = registration.status;
  strictEqual(status, 'passing');
  const picker = client.services.pick('payments');
  await picker.ready();
  const instance: ServiceInstance = picker.next();
  strictEqual(instance.address, '127.0.0.1:9');
  picker.succeeded(instance, 3);
  await picker.close();
  await registration.close();

  await client.deleteRange({ prefix: 'orders/' });
  await client.delete('word');
}

/** Uses the simulator and the checker, as tests of the shop do. */
async function simulate(): Promise<void> {
  const cluster: SimCluster = await simCluster({ seed: 1, nodes: 3 });
  await cluster.run(cluster.node('n1').call((node) => node.put('orders/1', 'paid')));
  cluster.leader?.crash();
  await cluster.until(() => cluster.leader !== null, 'a new leader');
  cluster.close();
  const result: CheckResult = check([], { model: 'kv' });
  strictEqual(result.verdict, 'ok');
}
