/**
 * Contents of two cells of a released version: keys by name, runs with their records, and the
 * leases, users and roles of etcd's API.
 */
import path from 'node:path';

import type { Cells } from '../../src/client/index.ts';
import type * as index from '../../src/index.ts';
import type * as kit from '../../src/kit/index.ts';
import { SECRET } from './contents.ts';

export const CUSTOMERS = Array.from({ length: 8 }, (_, n) => `customer-${n}`);
/** Runs that wait for a message, on both cells. */
export const OPEN_RUNS = Array.from({ length: 6 }, (_, n) => `open-${n}`);
export const ENDED_RUNS = ['finished', 'failed', 'cancelled', 'restarted'];

/** A chosen id beyond 2^53, a TTL beyond 24 h, and a key that is not UTF-8. */
export const LEASE = { ID: '7587883921239834117', TTL: '300000000' };
export const LEASED_KEY = btoa('shop/\xFF\x00\x01');
export const ALICE = { name: 'alice', password: 'password of alice' };
export const ROOT_USER = { name: 'root', password: 'password of root' };

/** Releases without `kvorum cells move`. In their data, no service has left the former cluster. */
export const BEFORE_MOVES = new Set(['1899bae']);

/**
 * Starts the two cells, the former cluster of a service that has moved to them, and a cluster whose
 * authentication is enabled once it is recorded.
 */
export async function startClusters({ startNode }: typeof index, home: string) {
  const start = (name: string) => startNode({ dataDir: path.join(home, name), secret: SECRET, http: { port: 0 } });
  const nodes = await Promise.all([start('cell-0'), start('cell-1'), start('etcd'), start('former')]);
  return {
    cellUrls: [nodes[0].url!, nodes[1].url!],
    etcdUrl: nodes[2].url!,
    formerUrl: nodes[3].url!,
    close: async () => void (await Promise.all(nodes.map((node) => node.close()))),
  };
}

/** Declares the service, by calls that every release with cells has. Does not start it. */
export function openOrders({ NonRetryableError, service }: typeof kit, cells: Cells) {
  const orders = service('orders', { cluster: cells, keepRuns: '300d', onError: () => undefined });
  /** Steps and undos that this process has executed. */
  const executed: string[] = [];
  const checkout = orders.flow('checkout', async (run, { id, isDeclined }: { id: string; isDeclined?: boolean }) => {
    const charge = (): string => {
      executed.push(`charge ${id}`);
      return `receipt of ${id}`;
    };
    const receipt = await run.step('charge', charge, { undo: () => void executed.push(`refund ${id}`) });
    if (isDeclined === true) throw new NonRetryableError('declined');
    await run.waitFor('packed', { timeout: '300d' });
    return receipt;
  });
  const describeRuns = async (): Promise<unknown> =>
    await Promise.all([...OPEN_RUNS, ...ENDED_RUNS].map((id) => orders.run(checkout, id)));
  return { orders, checkout, executed, describeRuns };
}

/** Declares the service that moves with its open run `moved`. Does not start it. */
export function openReturns({ service }: typeof kit, cluster: Cells | string) {
  const returns = service('returns', { cluster });
  const refund = returns.flow('refund', async (run, amount: number) => {
    await run.waitFor('received', { timeout: '300d' });
    return amount;
  });
  return { returns, refund };
}

export type EtcdCall = (route: string, request?: object) => Promise<Record<string, unknown>>;

/** Returns a caller of etcd's JSON gateway, which rejects if a call is refused. */
export async function etcdCaller(url: string, user?: { name: string; password: string }): Promise<EtcdCall> {
  const headers: Record<string, string> = {};
  const call: EtcdCall = async (route, request = {}) => {
    const response = await fetch(`${url}/v3/${route}`, { method: 'POST', headers, body: JSON.stringify(request) });
    const body = await response.text();
    if (!response.ok) throw new Error(`${route}: ${response.status} ${body}`);
    return JSON.parse(body) as Record<string, unknown>;
  };
  if (user !== undefined) headers['Authorization'] = (await call('auth/authenticate', user))['token'] as string;
  return call;
}
