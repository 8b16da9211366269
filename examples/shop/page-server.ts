/** Server of the shop's page: its state as server-sent events, and the buttons. */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';

import { fastify } from 'fastify';

import { connect, KvorumError, type Client } from '../../src/client/index.ts';
import { readCluster, sumOfCells, type ClusterState } from './cluster-view.ts';
import { randomOrder } from './customers.ts';
import { JournalView } from './journal-view.ts';
import type { ShopProcess } from './processes.ts';
import type { Shop } from './shop.ts';

const REFRESH_MS = 300;
const SHOWN_ORDERS = 40;
const CHECK_EVERY = 5;
const READ_CLUSTER_MS = 1000;
/** Longer than the lease of an instance, so that others take over its work. */
const OUTAGE_MS = 10_000;

export interface ShopPage {
  readonly url: string;
  readonly close: () => Promise<void>;
}

/** Starts the page. Customers order until the process ends. */
export async function servePage(shop: Shop, port: number): Promise<ShopPage> {
  const app = fastify({ forceCloseConnections: true });
  const clients = shop.cellUrls.map((urls) => connect(urls));
  const journals = clients.map((client) => new JournalView(client));
  const processes = (): ShopProcess[] => [...shop.nodes, ...shop.instances];
  const ordersOfPage = new Set<Promise<void>>();
  let perSecond = 2;
  let number = 0;
  let ticks = 0;
  let check = await shop.check(false);
  /** Last known state of each cell, since a cluster without a majority does not answer. */
  const cells = new Map<Client, ClusterState>();
  let isClosed = false;

  const order = (): void => {
    const sent = shop.order(randomOrder(`order-${++number}`, Math.random)).catch((error: unknown) => {
      console.error(error instanceof Error ? error.message : error);
    });
    ordersOfPage.add(sent);
    void sent.finally(() => ordersOfPage.delete(sent));
  };
  const state = async (): Promise<string> => {
    if (ticks++ % CHECK_EVERY === 0) check = await shop.check(false);
    const latest = await shop.databases.query<{ id: string }>(
      'orders',
      'select id, item, quantity, total, state from orders order by placed_at desc limit $1',
      [SHOWN_ORDERS],
    );
    const orders = latest.map((row) => ({ ...row, steps: journals.flatMap((journal) => journal.steps(row.id)) }));
    const cluster = sumOfCells([...cells.values()]);
    return JSON.stringify({
      orders,
      perSecond,
      // A killed node serves no console.
      consoleUrl: shop.cellUrls.flat().find((_, at) => shop.nodes[at]?.state === 'running') ?? shop.homeUrls[0],
      waiting: ordersOfPage.size,
      processes: processes().map(({ name, address, state: now, canBeCutOff }) => ({
        name,
        state: now,
        canBeCutOff,
        shards: address === null ? null : (cluster.shards[address] ?? 0),
      })),
      ownerless: cluster.ownerless,
      waitingEvents: cluster.waiting,
      parked: cluster.parked,
      check: { ...check, problems: check.problems.slice(0, 5) },
    });
  };

  const page = readFileSync(join(import.meta.dirname, 'page', 'index.html'), 'utf8');
  app.get('/', (_request, reply) => reply.type('text/html; charset=utf-8').send(page));
  app.get('/state', (request, reply) => {
    reply.hijack();
    reply.raw.writeHead(200, { 'content-type': 'text/event-stream', 'cache-control': 'no-store' });
    let isOpen = true;
    request.raw.once('close', () => {
      isOpen = false;
    });
    const send = async (): Promise<void> => {
      for (; isOpen; await sleep(REFRESH_MS)) reply.raw.write(`data: ${await state()}\n\n`);
    };
    send().catch((error: unknown) => {
      console.error(error instanceof Error ? error.message : error);
      reply.raw.destroy(); // the page connects again
    });
  });
  app.post('/orders', (_request, reply) => {
    order();
    return reply.code(204).send();
  });
  app.post<{ Params: { count: string } }>('/rate/:count', ({ params }, reply) => {
    perSecond = Math.min(50, Math.max(0, Number(params.count) || 0));
    return reply.code(204).send();
  });
  app.post<{ Params: { name: string; fault: string } }>('/processes/:name/:fault', ({ params }, reply) => {
    const process = processes().find(({ name }) => name === params.name);
    if (process === undefined) return reply.code(404).send();
    if (params.fault === 'kill') process.kill();
    else if (params.fault === 'pause') void process.pause(OUTAGE_MS);
    else if (params.fault === 'cut') void process.cutOff(OUTAGE_MS);
    else return reply.code(404).send();
    return reply.code(204).send();
  });

  const sell = (): void => {
    if (perSecond > 0) order();
    setTimeout(sell, perSecond > 0 ? 1000 / perSecond : 200);
  };
  const followCluster = async (client: Client): Promise<void> => {
    for (; !isClosed; await sleep(READ_CLUSTER_MS, undefined, { ref: false })) {
      try {
        cells.set(client, await readCluster(client));
      } catch (error) {
        if (!KvorumError.is(error)) throw error;
      }
    }
  };
  const url = await app.listen({ host: '127.0.0.1', port });
  sell();
  for (const client of clients) void followCluster(client);
  return {
    url,
    close: async () => {
      isClosed = true;
      await app.close();
    },
  };
}
