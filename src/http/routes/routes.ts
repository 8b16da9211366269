/** All routes, in the order of the documentation. */
import { ACCESS_ROUTES } from '../access/access-routes.ts';
import { BARRIER_ROUTES } from './barrier-routes.ts';
import { BATCH_ROUTES } from './batch-routes.ts';
import { CELL_ROUTES } from '../cells/cell-routes.ts';
import { CLUSTER_ROUTES } from './cluster-routes.ts';
import { CONSOLE_ROUTES } from '../console/console-routes.ts';
import { COUNTER_ROUTES } from './counter-routes.ts';
import { DHT_ROUTES } from './dht-routes.ts';
import { FEED_ROUTES } from '../feed/feed-routes.ts';
import { ELECTION_ROUTES } from './election-routes.ts';
import { INSPECT_ROUTES } from './inspect-routes.ts';
import { KV_ROUTES } from './kv-routes.ts';
import { LEASE_ROUTES } from './lease-routes.ts';
import { LOCK_ROUTES } from './lock-routes.ts';
import { MEMBER_ROUTES } from './member-routes.ts';
import { OPERATION_ROUTES } from './operation-routes.ts';
import type { Method, Route } from '../request/route.ts';
import { SERVICE_ROUTES } from './service-routes.ts';
import { SHARD_ROUTES } from './shard-routes.ts';
import { TXN_ROUTES } from './txn-routes.ts';
import { WATCH_ROUTES } from './watch-routes.ts';

export const ROUTES: readonly Route[] = [
  ...KV_ROUTES,
  ...TXN_ROUTES,
  ...BATCH_ROUTES,
  ...WATCH_ROUTES,
  ...LEASE_ROUTES,
  ...LOCK_ROUTES,
  ...ELECTION_ROUTES,
  ...BARRIER_ROUTES,
  ...COUNTER_ROUTES,
  ...SERVICE_ROUTES,
  ...SHARD_ROUTES,
  ...CLUSTER_ROUTES,
  ...MEMBER_ROUTES,
  ...INSPECT_ROUTES,
  ...FEED_ROUTES,
  ...DHT_ROUTES,
  ...ACCESS_ROUTES,
  ...OPERATION_ROUTES,
  ...CELL_ROUTES,
  ...CONSOLE_ROUTES,
];

const WITH_HEAD = new Set(ROUTES.filter(({ method }) => method === 'HEAD').map(({ path }) => path));

/** Returns the methods of a route. GET also answers HEAD, unless HEAD has its own route. */
export function methodsOf({ method, path }: Route): readonly Method[] {
  return method === 'GET' && !WITH_HEAD.has(path) ? ['GET', 'HEAD'] : [method];
}
