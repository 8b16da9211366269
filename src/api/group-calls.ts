/**
 * The call table: one row for each call that a node offers in a group, such as
 * `node.locks.acquire()`. The layers that only pass calls on are built from it: calls that wait
 * until the node has joined (node/api/pending-api.ts), both ends of the binary protocol
 * (node/remote/), and the transports of the client (regular-calls.ts). The compiler checks each row
 * against the signature of its call. The groups with routes have a file of their own, so that the
 * client loads no others.
 */
import type { CallGroups, CallSpec, GroupSpecs } from './call-table/call-spec.ts';
import { ROUTED_GROUPS } from './call-table/routed-groups.ts';

export type * from './call-table/call-spec.ts';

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
    get: { number: 128, takes: ['key'], options: 'query', kind: 'waits', answer: 'dhtRecord' },
    put: { number: 129, takes: ['key', 'value'], options: 'dhtPut', kind: 'waits' },
    providers: { number: 130, takes: ['name'], options: 'query', kind: 'waits', answer: 'dhtRecords' },
    lookup: { number: 131, takes: ['target'], options: 'query', kind: 'waits' },
  },
  shards: {
    create: { number: 144, takes: ['space'], options: 'shardsCreate' },
    configure: { number: 145, takes: ['space', 'shardSettings'], options: 'mutation' },
    delete: { number: 146, takes: ['space'], options: 'mutation' },
    list: { number: 147, takes: [], options: 'call' },
    get: { number: 148, takes: ['space'], options: 'call', answer: 'shardMap' },
    watch: { number: 149, takes: ['space'], options: 'call', kind: 'streams', answer: 'shardMap' },
    join: { number: 150, takes: ['space'], options: 'shardsJoin', lifted: 'name' },
    sync: { number: 151, takes: ['space', 'shardSync'], options: 'call' },
    leave: { number: 152, takes: ['space', 'lease'], options: 'shardsLeave' },
    move: { number: 153, takes: ['space', 'shardMove'], options: 'mutation' },
  },
  inspect: {
    stats: { number: 160, takes: [], options: 'stats' },
    events: { number: 161, takes: [], options: 'events' },
    versions: { number: 162, takes: ['kvKey'], options: 'versions' },
    locks: { number: 163, takes: [], options: 'locks' },
    leases: { number: 164, takes: [], options: 'page' },
    counters: { number: 165, takes: [], options: 'page' },
    shardLoads: { number: 166, takes: ['space'], options: 'call' },
    shardHistory: { number: 167, takes: ['space', 'shard'], options: 'call' },
    revisionAt: { number: 175, takes: ['timeMs'], options: 'call' },
    usage: { number: 168, takes: [], options: 'usage' },
  },
} as const satisfies GroupSpecs<keyof CallGroups>;

/** Any call of a group, once its arguments are checked elsewhere. */
export type AnyCall = (...args: readonly unknown[]) => unknown;

/** Builds groups whose calls are made by `build`. */
export function buildGroups<G extends keyof CallGroups>(
  groups: readonly G[],
  build: (group: G, method: string, spec: CallSpec) => AnyCall,
): Pick<CallGroups, G> {
  const built = groups.map((group) => {
    const calls = Object.entries(GROUP_CALLS[group] as Readonly<Record<string, CallSpec>>);
    return [group, Object.fromEntries(calls.map(([method, spec]) => [method, build(group, method, spec)]))];
  });
  return Object.fromEntries(built) as Pick<CallGroups, G>;
}

/** Makes the call on an object that has the group. */
export function callGroup(target: object, group: string, method: string, args: readonly unknown[]): unknown {
  const calls = (target as Readonly<Record<string, Readonly<Record<string, AnyCall>>>>)[group];
  const call = calls?.[method];
  if (call === undefined) throw new TypeError(`there is no call ${group}.${method}`);
  return Reflect.apply(call, calls, args);
}
