/** Lists the samples that change shared state, each with the outcome of two callers at once. */
import { expect } from 'vitest';

import type { Race } from './race.ts';

const SEED = /^await \w+\.put\(.*/mu;
const OWN_LOCK = ['`orders/${id}`', '`orders/${caller}`'] as const;
const PAID_ONCE = { effects: ['paid'] };
const BILLS = `const bills = await (shared.bills ??= client.put('bills/7', '{"state":"open","total":900}')
    .then(() => client.shards('bills').join({ shards: 16 }))
    .then((instance) => instance.entities({ prefix: 'bills/' })));
  await sleep(3000)`;

export const OF_CLIENT: readonly Race[] = [
  {
    sample: ['README.md', 'client.transact('],
    state: "stored('stock/cup')",
    expected: { effects: ['ordered, 2 left', 'ordered, 2 left'], state: '2' },
    defect: ["request-1'", "request-' + caller"],
  },
  {
    sample: ['README.md', 'withFence(db'],
    state: "column('select state from bills union all select space from kvorum_fence')",
    expected: { state: ['paid', 'bills/42'] },
    defect: [/withFence\(db, lock, \(fenced\) => fenced/u, '(db'],
  },
  {
    sample: ['docs/coordinate/transactions.md', 'function transfer'],
    seed: /^await client\.transact.*/mu,
    state: "Promise.all([stored('wallets/ann'), stored('wallets/bob')])",
    expected: { effects: ['true', 'true'], state: ['70', '30'] },
    defect: ['${requestId}', '${caller}'],
  },
  {
    sample: ['docs/coordinate/transactions.md', 'give the cup back'],
    before: `const order = { id: caller, customer: 'ann', cents: 30 };
      await client.put('stock/cup', '5');
      await client.put('wallets/ann', '40')`,
    state: "Promise.all(['stock/cup', 'wallets/ann', 'sales/today'].map(stored))",
    expected: { effects: [], state: ['4', '10', '30'] },
    defect: ["await tx.add('stock/cup', 1);", ''],
  },
  {
    sample: ['docs/coordinate/transactions.md', 'Give a returned seat'],
    before: "const event = 'e', ticket = { customer: caller }",
    state: "Promise.all(['waiting/', 'tickets/'].map((prefix) => client.count({ prefix })))",
    expected: { effects: [], state: [0, 2] },
    defect: [/await tx\.list\((.*)\);/u, '(await client.list($1)).entries; await sleep(50);'],
  },
  {
    sample: ['docs/coordinate/transactions.md', 'pay your open orders'],
    before: `const customer = 'ann', id = caller;
      for (const old of ['a', 'b']) await client.put('open-orders/ann/' + old, 'true');
      try {`,
    after: '} catch (error) { effect(error.message) }',
    state: "client.count({ prefix: 'open-orders/' })",
    expected: { effects: ['pay your open orders first'], state: 3 },
    defect: [/await tx\.list\((.*)\);/u, '(await client.list($1)).entries;'],
  },
  {
    sample: ['docs/coordinate/keys-and-watches.md', 'another client was faster'],
    state: "(await client.get('orders/7')).version",
    expected: { effects: ['another client was faster'], state: 1 },
    defect: [", { condition: before?.modRevision ?? 'absent' }", ''],
  },
  {
    sample: ['docs/coordinate/keys-and-watches.md', 'stock.update('],
    seed: SEED,
    // Four sales compete for two pieces, so two of them must fail.
    before: `const Promise = { async all(sales) {
      for (const { reason } of await globalThis.Promise.allSettled(sales)) effect(reason?.message ?? 'sold');
      await together();
    } }`,
    expected: { effects: ['sold', 'sold', 'sold out', 'sold out', 'true', 'true'] },
    defect: ['stock.update(', '(async (key, change) => stock.put(key, change((await stock.get(key)).value)))('],
  },
  {
    sample: ['docs/coordinate/keys-and-watches.md', 'sold/9'],
    seed: SEED,
    expected: { effects: ['2', 'sold'] },
    defect: [/if: .*/u, 'if: [],'],
  },
  {
    sample: ['docs/coordinate/keys-and-watches.md', 'queue/1'],
    seed: SEED,
    expected: { effects: ['resize cat.jpg'] },
    defect: ['withLock(key', 'withLock(key + caller'],
  },
  {
    sample: ['docs/coordinate/keys-and-watches.md', 'revenue'],
    state: "client.counter('revenue').add(0)",
    expected: { state: 1290 },
    defect: [/, \{ once.*\}/u, ''],
  },
  {
    sample: ['docs/operate/cells.md', "cells.of('customer-42')"],
    seed: SEED,
    before: 'const connectCells = () => ({ of: connect, all: [], close() {} })',
    state: "(await client.get('carts/42')).version",
    expected: { state: 2 },
    defect: ["value('carts/42').is('open')", ''],
  },
  {
    sample: ['docs/coordinate/locks.md', 'accounts/7'],
    expected: {
      effects: ['shop-1', 'shop-1', expect.stringContaining('accounts/7'), expect.stringContaining('accounts/7')],
    },
  },
  {
    sample: ['docs/coordinate/locks.md', 'writeReports'],
    before:
      'const stop = new AbortController(), { signal } = stop, writeReports = () => pay().then(() => stop.abort())',
    expected: PAID_ONCE,
    defect: ["'report'", "'report' + caller"],
  },
  {
    sample: ['docs/coordinate/locks.md', 'fenced out'],
    // The first holder has lost the lock to the second when both write.
    before: `const lock = await client.lock('orders/42', { wait: '5s' });
      if ((shared.first ??= lock) === lock) await lock.release();
      try {`,
    after: '} catch (error) { effect(error.message); }',
    state: "(await client.get('orders/42')).version",
    expected: { effects: ['fenced out'], state: 1 },
    defect: ["token('orders/42').is(lock.token)", ''],
  },
  {
    sample: ['docs/coordinate/sharding.md', 'bank.charge'],
    // Both requests have reached the owner of the bill.
    before: `const id = '7', keys = (shared.keys ??= new Set());
      const bank = { charge: (total, { idempotencyKey: key }) => keys.has(key) || (keys.add(key), effect(total)) };
      ${BILLS}`,
    state: "JSON.parse(await stored('bills/7'))",
    expected: { effects: ['900'], state: { state: 'paid', total: 900 } },
    defect: ['`bills/${id}`', 'caller'],
  },
  {
    sample: ['docs/coordinate/sharding.md', "state: 'paying'"],
    // The bill is paid and refunded while the bank delays its response to the second caller.
    before: `const id = '7', bank = { charge: () => sleep(100 + 3000 * caller) }; ${BILLS}`,
    after: "if (caller === 0) await bills.update(id, (old) => ({ ...old, state: 'refunded' }))",
    state: "JSON.parse(await stored('bills/7')).state",
    expected: { state: 'refunded' },
    defect: ["old?.state === 'paying' ?", 'old ?'],
  },
  {
    sample: ['docs/start/add-kvorum-to-your-service.md', '// once-a-day.ts'],
    after: "await onceADay(client, 'report', async () => effect('sent'))",
    expected: { effects: ['sent'] },
    defect: ['withLock(', 'withLock(caller + '],
  },
  {
    sample: ['docs/start/add-kvorum-to-your-service.md', '// app.ts'],
    before: 'const Fastify = () => ({ post(path, handler) { this.handler = handler; }, setErrorHandler() {} })',
    after: "await buildApp(client).handler({ params: { id: '42' } })",
    expected: PAID_ONCE,
    defect: OWN_LOCK,
  },
  {
    sample: ['docs/reference/frameworks-and-build-tools.md', 'function POST'],
    before: 'const kvorum = connect',
    after: "effect((await POST(null, { params: { id: '42' } })).status)",
    expected: { effects: ['200', '200', 'paid'] },
    defect: OWN_LOCK,
  },
  {
    sample: ['docs/reference/frameworks-and-build-tools.md', '// handler.ts'],
    after: "effect((await handler({ pathParameters: { id: '42' } })).statusCode)",
    expected: { effects: ['200', '200', 'paid'] },
    defect: OWN_LOCK,
  },
];

/** Time in which two instances divide their shards, and finish the work that a sample has begun. */
const SETTLE = 'await sleep(10_000)';

export const OF_KIT: readonly Race[] = [
  {
    sample: ['docs/coordinate/transactions.md', 'function placeOrder'],
    before: "await client.put('stock/cup', '5')",
    after:
      "await together(); await placeOrder('ann', 'cup', 'r1'); await together(); effect(await stored('stock/cup'))",
    skip: '15m',
    state: "stored('stock/cup')",
    expected: { effects: ['4', '4'], state: '5' },
    defect: ['${requestId}', '${caller}'],
  },
  {
    sample: ['docs/coordinate/transactions.md', 'const refundAll'],
    before: `const orders = service('orders'), event = 'e';
      for (let at = 0; at < 60; at++) await client.put('tickets/e/' + at, '{"customer":"ann","cents":5}')`,
    after: 'await sleep(10_000)',
    state: "stored('wallets/ann')",
    expected: { effects: [], state: '300' },
    defect: ['count > 0;', 'count > 50;'],
  },
  {
    sample: ['docs/coordinate/transactions.md', 'a repeated webhook'],
    before: `const orders = service('orders'), payment = { id: 'p1', order: '7', cents: 500 };
      const refund = orders.flow('refund', (run) => run.step('refund', () => effect('refunded')));
      await orders.start();
      await client.put('orders/7', '{"state":"open","cents":500}')`,
    after: 'await sleep(5000)',
    state: "stored('orders/7')",
    expected: { effects: [], state: '{"state":"paid","cents":500}' },
    defect: [/if \(\(await tx.get\(`payments.*/u, ''],
  },
  {
    sample: ['README.md', 'orders.execute('],
    expected: { effects: [expect.stringContaining('charged 1290'), 'reserved'] },
    defect: ["checkout, 'order-1'", "checkout, 'order-' + caller"],
  },
  {
    sample: ['docs/workflows/tutorial.md', "run.sleep('10s')"],
    expected: { effects: ['charged 1290', 'done', 'done', 'reserved', 'shipped'].map((what) => `order-1: ${what}`) },
  },
  {
    sample: ['docs/workflows/tutorial.md', 'the card was declined'],
    expected: { effects: ['released', 'reserved', 'the card was declined', 'the card was declined'] },
  },
  {
    sample: ['docs/workflows/tutorial.md', "setState('failed')"],
    state: "column('select state from orders')",
    expected: { state: ['failed'] },
  },
  {
    sample: ['docs/workflows/tutorial.md', "place('order-3'"],
    state: "column('select state from orders')",
    expected: { state: ['paid'] },
  },
  {
    sample: ['docs/workflows/tutorial.md', 'accounting.on('],
    // The sample ends at the first sale that it sees, which may be that of the other caller.
    before: `const open = service; { const service = (...all) => Object.assign(open(...all), { close() {} })`,
    after: `} ${SETTLE}`,
    state: "column('select total from sales')",
    expected: { state: [1290, 1290] },
  },
  {
    sample: ['docs/workflows/events.md', 'idempotency-key'],
    tables: 'create table orders (id text, total int)',
    before: `const id = '42', total = 900, customer = 'ann';
      const request = { headers: { 'idempotency-key': 'click' }, body: { id, total } };
      const placed = z.object({ order: z.string(), total: z.int() });
      const orderEvents = topic('orders', { placed }, { key: 'order' });
      const orders = service('orders', { publishes: [orderEvents] });
      const checkout = orders.flow('checkout', (run) => run.step('charge', () => effect('charged')));
      orders.on(orderEvents.placed, () => effect('placed'));
      await orders.start()`,
    after: SETTLE,
    state: "column('select id from orders')",
    expected: { effects: ['charged', 'placed'], state: ['42'] },
    defect: ['once: { key, request: request.body }', ''],
  },
  {
    sample: ['docs/workflows/events.md', 'billing.on('],
    tables: 'create table invoices (id text, total int)',
    // The block publishes before it subscribes, so its transaction is put off.
    before: "const billing = service('billing'), orders = { tx(work) { this.work = work; } }",
    after: `const publisher = service('orders', { publishes: [orderEvents] });
      await billing.start(); await publisher.start(); await together();
      await publisher.tx(orders.work); ${SETTLE}`,
    state: "column('select total from invoices')",
    expected: { state: [1290, 1290] },
  },
  {
    sample: ['docs/workflows/flows.md', 'orders.startRun('],
    before: `const orders = service('orders'), order = { id: '42' };
      const bank = { charge: () => effect('charged') }, carrier = { send: () => effect('shipped') }`,
    after: `await orders.send(checkout, '42', 'packed'); ${SETTLE}`,
    expected: { effects: ['charged', 'shipped'] },
  },
  {
    sample: ['docs/workflows/flows.md', 'payouts.add('],
    before: `const worker = service('orders'), seller = 'ada', id = 'payout-' + caller;
      const payout = worker.flow('payout', (run) => run.step('pay', () => pay().then(() => effect(run.id))));
      const tx = (work) => worker.start().then(together).then(() => worker.tx(work));
      const orders = { flow: (...all) => worker.flow(...all), tx }`,
    after: SETTLE,
    expected: { effects: ['paid', 'payout-0', 'payout-1'] },
    defect: ['tx, seller', 'tx, id'],
  },
  {
    sample: ['docs/start/coming-from-temporal.md', 'mail.startRun('],
    before: "const cluster = null, user = { id: '7' }, mailer = { send: () => effect('sent') }",
    skip: '10m',
    expected: { effects: ['sent'] },
  },
];

const LISTEN = "await app.listen({ host: '127.0.0.1', port })";
const AT_OWNER = `async (request, reply) => {
  if (await instance.forward(request.params.id, request.raw, reply.raw)) reply.hijack();
}`;
/** Each caller sends three items of one cart to its own instance. */
const ADD_ITEMS = `await together();
  await Promise.all(['a', 'b', 'c'].map((item) => fetch('http://' + address + '/carts/42', {
    method: 'POST', headers: { 'content-type': 'application/json' }, body: JSON.stringify({ item: item + caller }),
  }).then((response) => response.text())))`;
const CART = "JSON.parse(await stored('carts/42')).sort()";
const ALL_ITEMS = { state: ['a0', 'a1', 'b0', 'b1', 'c0', 'c1'] };
/** Counts the updates of an order. Each is slow, so that an unguarded reader sees the old state. */
const ORDERS = `create table orders as select 42 as id, 'open' as state, 0 as updates;
  create function count_update() returns trigger language plpgsql as
    $$ begin perform pg_sleep(0.2); new.updates = old.updates + 1; return new; end $$;
  create trigger count_update before update on orders for each row execute function count_update()`;
const ORDER = "column('select state, updates from orders')";

/** These have no `defect`: in real time, a slow machine could keep the callers apart. */
export const ON_SERVERS: readonly Race[] = [
  { sample: ['docs/coordinate/sharding.md', 'import Fastify'], after: ADD_ITEMS, state: CART, expected: ALL_ITEMS },
  {
    sample: ['docs/coordinate/sharding.md', 'new pg.Pool'],
    tables: 'create table carts (id text primary key, items jsonb)',
    before: "const instance = await client.shards('carts').join({ address })",
    after: `app.post('/carts/:id', { onRequest: ${AT_OWNER} }, ({ params, body }) =>
      carts.update(params.id, (cart) => [...(cart ?? []), body.item])); ${LISTEN}; ${ADD_ITEMS}`,
    state: "(await column('select items from carts'))[0].sort()",
    expected: ALL_ITEMS,
  },
  {
    sample: ['docs/coordinate/sharding.md', 'instance.run('],
    // The block declares a route and calls it, so the server starts before the first request.
    before: `const id = '42';
      let listening;
      const listen = async () => { app.addHook('onRequest', ${AT_OWNER}); ${LISTEN}; await together(); };
      const fetch = (...all) => (listening ??= listen()).then(() => globalThis.fetch(...all))`,
    after: 'effect(response.status)',
    expected: { effects: ['200', '200', 'paid'] },
  },
  {
    sample: ['docs/coordinate/locks.md', '(db) => db.query('],
    tables: ORDERS,
    state: ORDER,
    expected: { state: ['paid', 2] },
  },
  {
    sample: ['docs/coordinate/locks.md', 'FENCE_SQL.table'],
    tables: ORDERS,
    state: ORDER,
    expected: { state: ['paid', 1] },
  },
];

/** Samples without a race here: another test runs their text with several callers, or none can. */
export const EXEMPT: readonly (readonly [page: string, text: string, reason: string])[] = [
  ['docs/start/quick-start.md', 'function sell', 'first-hour.process.test.ts: five customers'],
  ['docs/start/quick-start.md', 'withLock', 'first-hour.process.test.ts: two holders'],
  ['docs/start/quick-start.md', 'withElection', 'first-hour.process.test.ts: several candidates'],
  ['docs/start/quick-start.md', 'instance.entities', 'first-hour.process.test.ts: two workers'],
  [
    'docs/reference/frameworks-and-build-tools.md',
    'class OrdersController',
    'suites/package/samples.ts: two instances of NestJS',
  ],
  ['docs/coordinate/locks.md', 'sequelize.query', 'a single call, without the change that it guards'],
  ['docs/coordinate/locks.md', 'in /claim', 'single calls of two handlers, without the change that they guard'],
  ['docs/workflows/databases-and-orms.md', 'drizzle(pool', 'only test/suites/orm installs Drizzle'],
  ['docs/workflows/flows.md', 'cents: -1', 'a start that is refused, of an omitted flow'],
  ['docs/workflows/web-processes-and-workers.md', 'producer: true', 'parts of three files, with an omitted flow'],
];
