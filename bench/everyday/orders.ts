/** The case `orders` runs one transaction per order: idempotency key, stock, wallet and order. */
import { join } from 'node:path';
import { EtcdCluster } from '../etcd-cluster.ts';
import { CHECKOUT, KvorumCluster } from '../kvorum-cluster.ts';
import { openPostgres } from '../peers.ts';
import type { Program } from '../program.ts';
import type { EverydayCase, EverydayRun } from './everyday-case.ts';
import type { OrderRun, ShopOptions } from './orders-load.ts';
import { takeTurns } from './turns.ts';

const LOAD = join(import.meta.dirname, 'orders-load.ts');
const SHAPES: Readonly<Record<string, Omit<OrderRun, 'seconds'>>> = {
  spread: { callers: 64, items: 64, clients: 1 },
  alone: { callers: 1, items: 1, clients: 1 },
  hot: { callers: 64, items: 1, clients: 1 },
  'hot, 3 clients': { callers: 64, items: 1, clients: 3 },
  'hot, 10 clients': { callers: 60, items: 1, clients: 10 },
  add: { callers: 60, items: 1, clients: 1, adds: true },
  'add, 3 clients': { callers: 60, items: 1, clients: 3, adds: true },
  'add, 10 clients': { callers: 60, items: 1, clients: 10, adds: true },
};

export const ORDERS: EverydayCase = {
  description: 'Measure transact with once, which changes the stock and a wallet, and adds an order.',
  help: `
Shapes:
  spread           64 callers, each with its own item
  alone            one caller
  hot              64 callers who buy the same item
  hot, 3 clients   the same through three clients, and with 60 callers through ten
  add              60 callers take the same item with tx.add and a bound; also in 3 and 10 clients

All callers are in one process. After each round, stock, wallets and orders must add up. "least
share" compares the orders of the least successful client with an equal share. Kvorum and etcd have
three servers that sync their writes. etcd3 uses its STM. It calls the leader, as the first
client of Kvorum does. PostgreSQL is one server without a replica, and each order is one transaction
of six statements on a pool of 20.`,
  otherSystems: ['etcd', 'postgres'],
  own: ['transact'],
  seconds: 2,
  warmupSeconds: 2,
  figures: [
    { key: 'perSecond', title: 'orders/s', digits: 0, better: 'more' },
    { key: 'p50Ms', title: 'p50 ms', digits: 1, better: 'less' },
    { key: 'longestMs', title: 'longest ms', digits: 0, better: 'less' },
    { key: 'leastShare', title: 'least share', digits: 2, better: 'more' },
  ],
  async *measure(run) {
    yield* takeTurns(run, SHAPES, await startShops(run));
  },
};

async function startShops({ sandbox, etcd, hasPostgres, checkouts }: EverydayRun): Promise<Map<string, Program>> {
  const shops = new Map<string, Program>();
  const start = (options: ShopOptions): Program => sandbox.converse(process.execPath, [LOAD, JSON.stringify(options)]);
  for (const [at, checkout] of [CHECKOUT, ...checkouts].entries()) {
    const cluster = await KvorumCluster.createOf(checkout, sandbox, `kvorum-${at}`);
    await cluster.start();
    const name = at === 0 ? 'transact' : `transact of ${checkout}`;
    shops.set(name, start({ kind: 'transact', checkout, endpoints: cluster.endpoints('http') }));
  }
  if (etcd !== null) {
    const cluster = await EtcdCluster.create(sandbox, 'etcd', { server: etcd, programs: '' });
    await cluster.start();
    // The STM reads at a revision, which fails at a follower that lags.
    shops.set('etcd3', start({ kind: 'etcd3', host: cluster.clientAddresses()[(await cluster.leader()) ?? 0]! }));
  }
  if (hasPostgres) shops.set('postgres', start({ kind: 'postgres', url: await openPostgres(sandbox) }));
  for (const shop of shops.values()) await shop.readLine();
  return shops;
}
