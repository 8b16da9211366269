/**
 * The scenario `database-failover`: PostgreSQL fails over to a replica that lacks its last second.
 * Some orders then need a person. The scenario lists them, and checks that the kit has named each
 * event and start that it could not repair.
 */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';

import { connect, json } from '../../src/client/index.ts';
import type { Client } from '../../src/client/index.ts';
import { deploy, openCheckouts, until } from './operations.ts';
import type { Stage } from './stage.ts';
import type { Shop } from './shop.ts';

const LOST_MS = 1000;
/** An order whose reservation is lost is cancelled after this time. */
const PACKING = '15s';
/** Orders before and after the failover. */
const ORDERS = 30;
/** Time after the last checkout in which the reports and the projection must be complete. */
const PATIENCE_MS = 30_000;
const REPORT = /has lost the transaction of the (?<what>.+) with the key "(?<order>[^"]+)"/gu;

interface PublishedEvent {
  readonly topic: string;
  readonly event: string;
  readonly key: string;
  readonly data: { readonly total?: number };
}

interface Findings {
  /** Mistakes of the kit. */
  readonly problems: readonly string[];
  /** Problems that the failover has left for a person. */
  readonly tasks: readonly string[];
}

export async function databaseFailover(stage: Stage): Promise<readonly string[]> {
  const clients = stage.shop.cellUrls.map((urls) => connect(urls));
  try {
    return await failOver(stage, clients);
  } finally {
    await Promise.all(clients.map((client) => client.close()));
  }
}

async function failOver(stage: Stage, clients: readonly Client[]): Promise<readonly string[]> {
  const { shop, regulars, log, server, leave } = stage;
  if (server === null) throw new Error('this scenario needs a PostgreSQL server that it can kill');
  await deploy(shop, 'orders', { SHOP_PACKING_TIMEOUT: PACKING });
  const events: PublishedEvent[] = [];
  const end = new AbortController();
  const watches = clients.map((client) =>
    client.with(json<object>()).watch({ prefix: 'kit/t/', filter: 'put', signal: end.signal }),
  );
  await Promise.all(watches.map((watch) => watch.ready()));
  const watching = watches.map(async (watch) => {
    for await (const batch of watch) {
      for (const change of batch.events) {
        const [, , topic, kind] = change.key.split('/');
        if (kind !== 'e' || change.type !== 'put') continue;
        for (const event of [change.value].flat()) events.push({ topic, ...event } as PublishedEvent);
      }
    }
  });

  const moreOrders = async (): Promise<void> => {
    const accepted = shop.accepted.size;
    await until(() => shop.accepted.size >= accepted + ORDERS, 'new orders');
  };
  /** Orders that were in progress during the lost second. */
  const affected = new Set<string>();
  await regulars.orderDuring(async () => {
    await moreOrders();
    const before = await shop.orderStates();
    await server.copyToReplica();
    await sleep(LOST_MS);
    log('failing over');
    server.failOver();
    // Each customer has at most one order on its way.
    await moreOrders();
    for (const order of shop.accepted) if ((before.get(order) ?? 'open') === 'open') affected.add(order);
    await moreOrders();
  });
  log('waiting for the last checkouts');
  await until(async () => (await openCheckouts(shop)).length === 0, 'the end of all checkouts', 2000);
  const deadline = performance.now() + PATIENCE_MS;
  let findings = await inspect(shop, events, affected);
  while (findings.problems.length > 0 && performance.now() < deadline) {
    await sleep(1000);
    findings = await inspect(shop, events, affected);
  }
  end.abort();
  await Promise.all(watching);
  leave(findings.tasks);
  return findings.problems;
}

async function inspect(
  shop: Shop,
  events: readonly PublishedEvent[],
  affected: ReadonlySet<string>,
): Promise<Findings> {
  const logs = shop.instances.map(({ name }) => readFileSync(join(shop.folder, `${name}.log`), 'utf8'));
  const reports = new Set(
    Array.from(logs.join('').matchAll(REPORT), ({ groups }) => `${groups!['order']}: ${groups!['what']}`),
  );
  const states = await shop.orderStates();
  const charged = new Set(shop.bank.bookings.map(({ order }) => order));
  const lost = [
    ...(await eventsWithoutRow(shop, events)).map(({ key, topic, event }) => `${key}: event ${topic}.${event}`),
    ...[...charged].filter((order) => !states.has(order)).map((order) => `${order}: start of checkout`),
  ];
  const contradictions = [...(await shop.check(false)).problems, ...(await unfinished(shop, states))];
  const isExplained = (line: string): boolean => affected.has(orderOf(line)) && !line.includes('charged twice');
  return {
    problems: [
      ...lost.filter((line) => !reports.has(line)).map((line) => `${line} has lost its transaction, without a report`),
      ...contradictions.filter((line) => !isExplained(line)),
      ...(await projectionProblems(shop, events)),
    ],
    tasks: tasksOf([...reports], contradictions.filter(isExplained)),
  };
}

/** Returns a line for each order. */
function tasksOf(reports: readonly string[], contradictions: readonly string[]): string[] {
  const orders = [...new Set([...reports, ...contradictions].map(orderOf))];
  return orders
    .toSorted((one, other) => one.localeCompare(other, 'en', { numeric: true }))
    .map((order) => {
      const lost = reports.filter((line) => orderOf(line) === order).map((line) => line.slice(order.length + 2));
      const found = contradictions.filter((line) => orderOf(line) === order);
      const reported = lost.length === 0 ? [] : [`the kit reports lost transactions (${lost.join(', ')})`];
      return `${order}: ${[...reported, ...found].join('; ')}`;
    });
}

function orderOf(line: string): string {
  return /order-\d+/u.exec(line)?.[0] ?? '';
}

/** Returns the events that are published more often than the outbox of their publisher has them. */
async function eventsWithoutRow(shop: Shop, events: readonly PublishedEvent[]): Promise<PublishedEvent[]> {
  const rows: string[] = [];
  for (const service of ['orders', 'inventory']) {
    const statement = 'select body from kit_outbox where topic is not null';
    rows.push(...(await shop.databases.query<{ body: string }>(service, statement)).map(({ body }) => body));
  }
  const unused = new Set(rows);
  return events.filter((event) => !unused.delete(JSON.stringify({ ...event, topic: undefined })));
}

/** Names the orders that have no end, and those whose reservation contradicts their end. */
async function unfinished(shop: Shop, states: ReadonlyMap<string, string>): Promise<string[]> {
  const rows = await shop.databases.query<{ order: string; state: string }>('inventory', 'select * from reservations');
  const reservations = new Map(rows.map(({ order, state }) => [order, state]));
  return [...states].flatMap(([order, state]) => {
    const reservation = reservations.get(order) ?? 'missing';
    if (state === 'open') return [`order ${order} is open, and its checkout has ended`];
    const isRight = state === 'paid' ? reservation === 'packed' : ['cancelled', 'missing'].includes(reservation);
    return isRight ? [] : [`order ${order} is ${state}, and its reservation is ${reservation}`];
  });
}

/** The subscriber has lost commits too. Each published event must count once all the same. */
async function projectionProblems(shop: Shop, events: readonly PublishedEvent[]): Promise<string[]> {
  const published = events.reduce((sum, { event, data }) => sum + (event === 'paid' ? data.total! : 0), 0);
  const sales = await shop.databases.query<{ revenue: number }>('orders', 'select revenue from sales');
  const projected = sales.reduce((sum, { revenue }) => sum + revenue, 0);
  return projected === published ? [] : [`the revenue is ${projected}, and the published events have ${published}`];
}
