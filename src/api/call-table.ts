/**
 * The call table: one row for each call of a node, such as `node.put()` or `node.locks.acquire()`.
 * The layers that only pass calls on are built from it: calls that wait until the node has joined
 * (node/api/pending-api.ts), both ends of the binary protocol (node/remote/), agents, nodes in a
 * worker thread, the warnings of unknown options (checked-node.ts), and the transports of the
 * client (regular-calls.ts). The compiler checks each row against the signature of its call. The
 * groups with routes have a file of their own, so that the client loads no others.
 */
import type { CallGroups, CallSpec, DirectCalls, GroupSpecs, Specs, TableCalls } from './call-table/call-spec.ts';
import { ROUTED_GROUPS } from './call-table/routed-groups.ts';
import type { EtcdCalls } from './etcd-calls.ts';

export type * from './call-table/call-spec.ts';

export const DIRECT_CALLS = {
  put: { number: 16, takes: ['kvKey', 'value'], options: 'put', isByHand: true, hasBytes: true },
  get: { number: 17, takes: ['kvKey'], options: 'read', isByHand: true, hasBytes: true },
  delete: { number: 18, takes: ['kvKey'], options: 'write', isByHand: true, hasBytes: true },
  deleteRange: { number: 19, takes: ['span'], options: 'mutation', hasBytes: true },
  list: { number: 20, takes: [], options: 'list', isByHand: true, hasBytes: true },
  txn: { number: 21, takes: ['txn'], options: 'txn', hasBytes: true },
  compact: { number: 22, takes: ['revision'], options: 'mutation' },
  watch: { number: 23, takes: [], options: 'watch', isByHand: true, hasBytes: true },
  transferLeadership: { number: 25, takes: ['successor'], options: 'call' },
} as const satisfies Specs<DirectCalls>;

const ETCD_CALLS = {
  nestedTxn: { number: 26, takes: ['nestedTxn'], options: 'nestedTxn', answer: 'nestedTxn', hasBytes: true },
  leaseGrantAs: { number: 27, takes: ['leaseRequest'], options: 'mutation' },
  hashHistory: { number: 28, takes: ['revision'], options: 'call' },
  leaseKeys: { number: 29, takes: ['lease'], options: 'state' },
} as const satisfies Specs<EtcdCalls>;

export const GROUP_CALLS = {
  ...ROUTED_GROUPS,
  members: {
    add: { number: 112, takes: ['newMember'], options: 'call', kind: 'waits' },
    promote: { number: 113, takes: ['member'], options: 'call', kind: 'waits' },
    demote: { number: 114, takes: ['member'], options: 'call', kind: 'waits' },
    replace: { number: 115, takes: ['member', 'by'], options: 'call', kind: 'waits' },
    remove: { number: 116, takes: ['member'], options: 'call', kind: 'waits' },
    createToken: { number: 117, takes: [], options: 'token' },
    list: { number: 118, takes: [], options: 'call' },
    watch: { number: 119, takes: [], options: 'call', kind: 'streams' },
    upgrade: { number: 120, takes: [], options: 'call', kind: 'waits' },
  },
  dht: {
    get: { number: 128, takes: ['key'], options: 'query', kind: 'waits', answer: 'dhtRecord', hasBytes: true },
    put: { number: 129, takes: ['key', 'value'], options: 'dhtPut', kind: 'waits', hasBytes: true },
    providers: { number: 130, takes: ['name'], options: 'query', kind: 'waits', answer: 'dhtRecords', hasBytes: true },
    lookup: { number: 131, takes: ['target'], options: 'query', kind: 'waits', hasBytes: true },
  },
  shards: {
    create: { number: 144, takes: ['space'], options: 'shardsCreate' },
    configure: { number: 145, takes: ['space', 'shardSettings'], options: 'mutation' },
    delete: { number: 146, takes: ['space'], options: 'mutation' },
    list: { number: 147, takes: [], options: 'call' },
    get: { number: 148, takes: ['space'], options: 'call', answer: 'shardMap' },
    watch: { number: 149, takes: ['space'], options: 'call', kind: 'streams', answer: 'shardMap' },
    join: { number: 150, takes: ['space'], options: 'shardsJoin', lifted: 'name' },
    sync: { number: 151, takes: ['space', 'shardSync'], options: 'call', isPriority: true },
    leave: { number: 152, takes: ['space', 'lease'], options: 'shardsLeave', isPriority: true },
    move: { number: 153, takes: ['space', 'shardMove'], options: 'mutation' },
  },
  inspect: {
    stats: { number: 160, takes: [], options: 'stats' },
    events: { number: 161, takes: [], options: 'events' },
    versions: { number: 162, takes: ['kvKey'], options: 'versions', hasBytes: true },
    locks: { number: 163, takes: [], options: 'locks' },
    leases: { number: 164, takes: [], options: 'page' },
    counters: { number: 165, takes: [], options: 'counters' },
    shardLoads: { number: 166, takes: ['space'], options: 'call' },
    shardHistory: { number: 167, takes: ['space', 'shard'], options: 'call' },
    revisionAt: { number: 175, takes: ['timeMs'], options: 'call' },
    usage: { number: 168, takes: [], options: 'usage', hasBytes: true },
  },
} as const satisfies GroupSpecs<keyof CallGroups>;

export const GROUPS = Object.keys(GROUP_CALLS) as readonly (keyof CallGroups)[];

/** A row with the name of its call. `group`: null for a method of the node itself. */
export interface Call {
  readonly group: keyof CallGroups | null;
  readonly method: string;
  readonly spec: CallSpec;
}

function rowsOf(group: Call['group'], specs: Readonly<Record<string, CallSpec>>): Call[] {
  return Object.entries(specs).map(([method, spec]) => ({ group, method, spec }));
}

/** All rows of the table. */
export const CALLS: readonly Call[] = [
  ...rowsOf(null, { ...DIRECT_CALLS, ...ETCD_CALLS }),
  ...GROUPS.flatMap((group) => rowsOf(group, GROUP_CALLS[group])),
];

/** Any call, once its arguments are checked elsewhere. */
export type AnyCall = (...args: readonly unknown[]) => unknown;

/** Builds groups whose calls are made by `build`. */
export function buildGroups<G extends keyof CallGroups>(
  groups: readonly G[],
  build: (group: G, method: string, spec: CallSpec) => AnyCall,
): Pick<CallGroups, G> {
  const built = groups.map((group) => [
    group,
    Object.fromEntries(
      rowsOf(group, GROUP_CALLS[group]).map(({ method, spec }) => [method, build(group, method, spec)]),
    ),
  ]);
  return Object.fromEntries(built) as Pick<CallGroups, G>;
}

/** Gives `target` all calls of the table, except those that its class has as methods. */
export function addCalls(
  target: object,
  build: (group: Call['group'], method: string, spec: CallSpec) => AnyCall,
): TableCalls {
  const direct = CALLS.filter(({ group, method }) => group === null && !(method in target));
  const built = direct.map(({ method, spec }) => [method, build(null, method, spec)]);
  return Object.assign(target, buildGroups(GROUPS, build), Object.fromEntries(built)) as TableCalls;
}

/** Makes the call on an object that has it. */
export function makeCall(target: object, group: string | null, method: string, args: readonly unknown[]): unknown {
  const calls = group === null ? target : (target as Readonly<Record<string, object | undefined>>)[group];
  const call = (calls as Readonly<Record<string, AnyCall>> | undefined)?.[method];
  if (call === undefined) throw new TypeError(`there is no call ${nameOfCall({ group, method })}`);
  return Reflect.apply(call, calls, args);
}

/** Returns a name such as `put` or `locks.acquire`. */
export function nameOfCall({ group, method }: { readonly group: string | null; readonly method: string }): string {
  return group === null ? method : `${group}.${method}`;
}
