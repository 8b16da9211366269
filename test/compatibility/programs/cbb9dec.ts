/**
 * A shop that follows the manual of 0.10.0 (cbb9dec): keys, transactions, locks, entities, flows,
 * the command line, the test tools, etcd's API and cells. It must compile and run with this
 * version. Change it only by a step that docs/reference/upgrade-notes.md prescribes.
 */
import { deepEqual, equal, notEqual, ok, rejects } from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { writeFile } from 'node:fs/promises';
import path from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { setTimeout as sleep } from 'node:timers/promises';
import { promisify } from 'node:util';
import { z } from 'zod';

import { connect, connectCells, get, json, missing, put, token } from '../../../src/client/index.ts';
import type { Client, Entry, Lock } from '../../../src/client/index.ts';
import { KvorumError, startNode, type EmbeddedNode } from '../../../src/index.ts';
import { CancelledError, NonRetryableError, percent, service, sqlite, topic } from '../../../src/kit/index.ts';
import type { Flow, Service, ServiceOptions } from '../../../src/kit/index.ts';
import { checkReplay, crashEverywhere } from '../../../src/testing/index.ts';

const COMMAND = path.join(import.meta.dirname, '../../../cmd/kvorum.ts');

interface Order {
  readonly cents: number;
}

/** All that a producer knows of the flow. */
const CHECKOUT: Flow<Order, string> = { name: 'checkout' };
const SALES = topic('sales', { shipped: z.object({ order: z.string() }) }, { key: 'order' });

/** Runs everything on nodes with data in `dataDir`. Throws if a result is wrong. */
export async function run(dataDir: string): Promise<void> {
  const start = (name: string) => startNode({ dataDir: path.join(dataDir, name), http: { port: 0 } });
  await using node = await start('node');
  const url = node.url!;
  await embed(node);
  {
    await using client = connect(url, { timeout: '10s' });
    await storeOrders(client);
    await sellTickets(client);
    await coordinate(client);
    await keepCarts(client);
  }
  await useEtcd(url);
  await runFlows(url, dataDir);
  await crashFlows();

  await using first = await start('cell-0');
  await using second = await start('cell-1');
  await useCells([first.url!, second.url!]);
}

async function kvorum(...args: readonly string[]): Promise<string> {
  return (await promisify(execFile)(process.execPath, [COMMAND, ...args])).stdout;
}

async function embed(node: EmbeddedNode): Promise<void> {
  const { revision } = await node.put('stock/7', '3');
  const { entry } = await node.get('stock/7');
  deepEqual([new TextDecoder().decode(entry?.value), entry?.modRevision], ['3', revision]);
  await rejects(node.put('stock/7', '4', { condition: { type: 'absent' } }), (error) =>
    KvorumError.is(error, 'ERR_CAS_FAILED'),
  );
  ok(node.readiness().ready);
}

async function storeOrders(client: Client): Promise<void> {
  const orders = client.with(json<Order>());
  const { revision } = await orders.put('orders/1', { cents: 900 }, { condition: 'absent' });
  await orders.update('orders/1', (order) => ({ cents: order!.cents + 50 }));
  const stored: Entry<Order> | null = await orders.get('orders/1');
  deepEqual(stored?.value, { cents: 950 });
  equal((await orders.list({ prefix: 'orders/' })).entries.length, 1);

  const seen: number[] = [];
  for await (const { events } of orders.watch({ prefix: 'orders/', from: revision })) {
    for (const event of events) if (event.type === 'put') seen.push(event.value.cents);
    if (seen.length === 2) break;
  }
  deepEqual(seen, [900, 950]);

  const { succeeded, responses } = await client.txn({ if: [missing('word')], then: [put('word', 'a'), get('word')] });
  ok(succeeded);
  equal(responses[1].entry?.value, 'a');
}

async function sellTickets(client: Client): Promise<void> {
  const buy = (name: string): Promise<string> =>
    client.transact(
      async (tx) => {
        if (await tx.add('sold', 1, { max: 2 })) return 'ticket';
        tx.put(`waiting/${name}`, name, { ttl: '1h' });
        return 'waiting';
      },
      { once: { key: `buy/${name}`, request: { name } } },
    );
  const results: string[] = [];
  for (const name of ['ann', 'ann', 'bob', 'cem']) results.push(await buy(name));
  deepEqual(results, ['ticket', 'ticket', 'ticket', 'waiting']);
  notEqual((await client.get('waiting/cem'))!.lease, null);
  deepEqual(await client.transact((tx) => tx.list({ prefix: 'waiting/' })), [{ key: 'waiting/cem', value: 'cem' }]);
}

async function coordinate(client: Client): Promise<void> {
  await client.withLock('till', { ttl: '15s', wait: '5s' }, async (lock: Lock) => {
    ok((await client.txn({ if: [token('till').is(lock.token)], then: [put('till', 'open')] })).succeeded);
  });
  await using _term = await client.election('relay').campaign({ value: 'me' });
  equal((await client.election('relay').leader()).value, 'me');
  equal(await client.counter('visits').add(5), 5);

  await using _registration = await client.services.register('payments', { address: '127.0.0.1:9' });
  await using picker = client.services.pick('payments');
  await picker.ready();
  equal(picker.next().address, '127.0.0.1:9');
}

async function keepCarts(client: Client): Promise<void> {
  await using instance = await client.shards('carts').join({ address: '127.0.0.1:9', shards: 16 });
  const carts = instance.entities<string[]>({ prefix: 'carts/' });
  while (instance.owned.length < 16) await sleep(20);
  const add = (item: string) => instance.run('42', () => carts.update('42', (cart) => [...(cart ?? []), item]));
  await Promise.all([add('cup'), add('pot')]);
  deepEqual((await client.with(json<string[]>()).get('carts/42'))?.value.toSorted(), ['cup', 'pot']);
}

async function useEtcd(url: string): Promise<void> {
  const call = async (route: string, request: object): Promise<{ kvs?: { value: string }[] }> => {
    const response = await fetch(new URL(`/v3/${route}`, url), { method: 'POST', body: JSON.stringify(request) });
    equal(response.status, 200);
    return (await response.json()) as { kvs?: { value: string }[] };
  };
  const key = btoa('greeting');
  await call('lease/grant', { ID: '7', TTL: 600 });
  await call('kv/put', { key, value: btoa('hello'), lease: '7' });
  equal((await call('kv/range', { key })).kvs?.[0]?.value, btoa('hello'));
  await call('lease/revoke', { ID: '7' });
  equal((await call('kv/range', { key })).kvs, undefined);
}

/** A provider that books each idempotency key once, and loses its first response to each charge. */
class Provider {
  readonly bookings = new Map<string, string>();

  book(key: string, booking: string): void {
    const isFirst = !this.bookings.has(key);
    if (isFirst) this.bookings.set(key, booking);
    if (isFirst && booking.startsWith('charge')) throw new Error('the connection was closed');
  }

  bookingsOf(order: string): string[] {
    return [...this.bookings.values()].filter((booking) => booking.endsWith(` ${order}`));
  }
}

/** Declares the service, and does not start it. `payment` names the step that charges. */
function declareOrders(options: ServiceOptions, provider: Provider, payment: { step: string; was?: string }): Service {
  const { step, ...renamed } = payment;
  const orders = service('orders', { ...options, strict: 'exact', publishes: [SALES], onError() {} });
  const label = orders.flow('label', (run, parcel: number) => run.step('print', () => `label ${parcel}`));
  orders.flow(CHECKOUT, async (run, { cents }) => {
    await run.step(step, ({ key }) => provider.book(key, `charge ${cents} ${run.id}`), {
      undo: ({ key }) => provider.book(key, `refund ${cents} ${run.id}`),
      timeout: '30s',
      ...renamed,
    });
    await run.sleep('10ms', { name: 'pause' });
    const packed = await run.waitFor('packed', { timeout: '1d', schema: z.object({ parcel: z.int().nullable() }) });
    const parcel = packed?.data.parcel ?? null;
    if (parcel === null) throw new NonRetryableError('sold out');
    const printed = await run.child(label, `${run.id}/label`, parcel);
    await run.step('ship', ({ key }) => provider.book(key, `ship ${run.id}`), { irreversible: true });
    await run.tx('publish', (tx) => tx.publish(SALES.shipped, { order: run.id }));
    return printed;
  });
  return orders;
}

async function runFlows(url: string, dataDir: string): Promise<void> {
  const provider = new Provider();
  const order = { cents: 900 };
  using workerDatabase = new DatabaseSync(path.join(dataDir, 'orders.db'));
  using webDatabase = new DatabaseSync(path.join(dataDir, 'orders.db'));
  await using worker = declareOrders({ cluster: [url], db: sqlite(workerDatabase) }, provider, { step: 'charge' });
  await using web = service('orders', { cluster: [url], db: sqlite(webDatabase), strict: 'exact' });
  const shipped = Promise.withResolvers<string>();
  worker.on(SALES.shipped, ({ data }) => shipped.resolve(data.order));
  const rules = worker.setting('rules', z.object({ share: percent() }), { share: 100 });
  await worker.start({ version: '1' });
  await web.start({ producer: true });
  ok(rules.value.share.isEnabledFor('ann'));

  await web.tx((tx) => tx.start(CHECKOUT, 'a', order), { once: 'request-1' });
  await web.send(CHECKOUT, 'a', 'packed', { parcel: 7 }, { once: 'webhook-1' });
  equal(await web.execute(CHECKOUT, 'a', order), 'label 7');
  deepEqual([provider.bookingsOf('a'), await shipped.promise], [['charge 900 a', 'ship a'], 'a']);

  await kvorum('kit', 'start', 'orders', 'checkout', 'b', '--input', JSON.stringify(order), '--endpoints', url);
  await kvorum('kit', 'send', 'orders', 'checkout', 'b', 'packed', '--data', '{"parcel":null}', '--endpoints', url);
  await rejects(web.execute(CHECKOUT, 'b', order), /sold out/u);
  deepEqual(provider.bookingsOf('b'), ['charge 900 b', 'refund 900 b']);

  for (const id of ['cancelled', 'open']) {
    await worker.startRun(CHECKOUT, id, order);
    while ((await worker.run(CHECKOUT, id))?.state !== 'waiting') await sleep(20);
  }
  await worker.cancel(CHECKOUT, 'cancelled', { reason: 'asked for' });
  await rejects(worker.execute(CHECKOUT, 'cancelled', order), CancelledError);
  deepEqual(provider.bookingsOf('cancelled'), ['charge 900 cancelled', 'refund 900 cancelled']);

  const exported = path.join(dataDir, 'runs.json');
  await writeFile(exported, await kvorum('kit', 'export', 'orders', '--endpoints', url));
  deepEqual(await heldBy({ step: 'pay' }, exported), ['open']);
  deepEqual(await heldBy({ step: 'pay', was: 'charge' }, exported), []);
}

/** Returns the exported runs that a deploy with another name of the charge would hold. */
async function heldBy(payment: { step: string; was?: string }, exported: string): Promise<string[]> {
  const held = await checkReplay(async (options) => {
    const orders = declareOrders(options, new Provider(), payment);
    await orders.start();
    return orders;
  }, exported);
  return held.map(({ id }) => id);
}

async function crashFlows(): Promise<void> {
  let scenarios = 0;
  await crashEverywhere(async (cluster) => {
    const keys = new Set<string>();
    const app = await cluster.startProcess(async (options: ServiceOptions) => {
      const payouts = service('payouts', { ...options, strict: 'exact' });
      const payout = payouts.flow('payout', (run, _cents: number) =>
        run.step('pay', ({ key }) => void keys.add(key), { irreversible: true }),
      );
      await payouts.start();
      return { payouts, payout };
    });
    await app.run(({ payouts, payout }) => payouts.execute(payout, '1', 900));
    equal(keys.size, 1);
    scenarios++;
  });
  ok(scenarios > 1);
}

async function useCells(urls: readonly string[]): Promise<void> {
  await kvorum('cells', 'init', ...urls);
  await using cells = await connectCells(urls.map((url) => [url]));
  // Stored data depends on the cell of each name.
  const names = ['a', 'customer-42', 'customer-43', 'zoé', '東京', '🙂'];
  equal(names.map((name) => cells.indexOf(name)).join(''), '110001');
  await cells.of('customer-42').put('carts/42', 'open');
  deepEqual(await Promise.all(cells.all.map((cell) => cell.count({ prefix: 'carts/' }))), [0, 1]);
}
