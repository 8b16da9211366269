/**
 * The call table: one row for each call that a node offers in a group, such as
 * `node.locks.acquire()`. The layers that only pass calls on are built from it: calls that wait
 * until the node has joined (node/api/pending-api.ts), both ends of the binary protocol
 * (node/remote/), and the transports of the client (regular-calls.ts). The compiler checks each row
 * against the signature of its call.
 */
import type { Written } from './calls.ts';
import type { Barriers, Counters, Elections, HolderOf, Leases, Locks } from './coordination.ts';
import type { NodeDht } from './dht.ts';
import type { EtcdCalls } from './etcd-calls.ts';
import type { Key, KvorumNode, NewMember, Value } from './kvorum-node.ts';
import type { Inspection } from './inspect.ts';
import type { Members } from './members.ts';
import type { Shards, ShardSyncRequest } from './shards.ts';

export interface CallGroups {
  readonly leases: Leases;
  readonly locks: Locks;
  readonly elections: Elections;
  readonly barriers: Barriers;
  readonly counters: Counters;
  readonly members: Members;
  readonly dht: NodeDht;
  readonly shards: Shards;
  readonly inspect: Inspection;
}

/** Calls that are not in a group. Only members have `snapshot` and `checkDisk`. */
export type DirectCall =
  | Exclude<
      { [K in keyof KvorumNode]: KvorumNode[K] extends (...args: never[]) => unknown ? K : never }[keyof KvorumNode],
      'close' | 'readiness' | typeof Symbol.asyncDispose
    >
  | keyof EtcdCalls
  | 'snapshot'
  | 'checkDisk';

/** Kinds of arguments before the options. remote/arguments.ts encodes and decodes each. */
export interface ArgumentTypes {
  readonly name: string;
  readonly lease: string;
  readonly member: string;
  readonly by: string;
  readonly space: string;
  readonly shard: number;
  readonly key: string;
  readonly value: Value;
  readonly kvKey: Key;
  readonly delta: number;
  readonly holder: HolderOf;
  readonly holderToken: { readonly token: number };
  readonly proclamation: { readonly token: number; readonly value: string };
  readonly newMember: NewMember;
  readonly target: string | { readonly node: string };
  readonly shardSettings: Parameters<Shards['configure']>[1];
  readonly shardSync: ShardSyncRequest;
  readonly shardMove: { readonly shard: number; readonly to: string };
}

export type ArgumentKind = keyof ArgumentTypes;

/** Kinds of options. remote/arguments.ts lists the fields of each. */
export type OptionsKind =
  | 'call'
  | 'mutation'
  | 'grant'
  | 'state'
  | 'after'
  | 'lock'
  | 'campaign'
  | 'enter'
  | 'token'
  | 'query'
  | 'dhtPut'
  | 'shardsCreate'
  | 'shardsJoin'
  | 'shardsLeave'
  | 'versions'
  | 'stats'
  | 'page'
  | 'locks'
  | 'events';

type KindOf<T> = { [K in ArgumentKind]: ArgumentTypes[K] extends T ? K : never }[ArgumentKind];

type WithoutLast<P extends readonly unknown[]> = P extends readonly [...infer Q, unknown] ? Q : [];

type KindsOf<P extends readonly unknown[]> = { readonly [I in keyof P]: KindOf<P[I]> };

/** Kinds that fit the arguments of a call. */
type Takes<F> = F extends (...args: infer P) => unknown ? KindsOf<WithoutLast<Required<P>>> : readonly ArgumentKind[];

/** Fields of a JSON answer, with their types. A nested shape stands for an object or null. */
export interface AnswerShape {
  readonly [field: string]: keyof JsonTypes | 'json' | AnswerShape;
}

interface JsonTypes {
  readonly text: string;
  readonly number: number;
  readonly flag: boolean;
  readonly list: readonly unknown[];
  readonly textOrNull: string | null;
  readonly numberOrNull: number | null;
}

type JsonTypeOf<T> = unknown extends T
  ? 'json'
  : [T] extends [JsonTypes[keyof JsonTypes]]
    ? { [K in keyof JsonTypes]: [T] extends [JsonTypes[K]] ? K : never }[keyof JsonTypes]
    : ShapeOf<NonNullable<T>>;

type ShapeOf<A> = { readonly [K in keyof A]: JsonTypeOf<A[K]> };

/** Shape that fits the answer of a call. */
type Returns<F> = F extends (...args: never[]) => Promise<infer A> ? ShapeOf<Omit<A, keyof Written>> : AnswerShape;

export interface CallSpec<F = unknown> {
  /** Number of the method in the protocol for remote callers. A number is never used again. */
  readonly number: number;
  readonly takes: Takes<F>;
  /**
   * The binary protocol drops unknown options. So an option that an older node must not ignore
   * needs a call of its own: with a token as an option of `locks.break`, all holders would lose.
   */
  readonly options: OptionsKind;
  /**
   * `waits`: the call can take long, so an abort is passed on. `streams`: it returns an iterator.
   * Default: an abort ends the caller's wait only.
   */
  readonly kind?: 'waits' | 'streams';
  /** Encoding of the answer. Default: as it is. */
  readonly answer?: 'shardMap' | 'dhtRecord' | 'dhtRecords';
  /** An option that is required, and travels as an argument. */
  readonly lifted?: 'name';
  /** Method and path of a regular call. Absent: no route, or a request built by hand. */
  readonly http?: `${'GET' | 'POST' | 'DELETE'} /v1/${string}`;
  /** Fields of the JSON answer of a regular call. */
  readonly returns?: Returns<F>;
}

const LEASE = { id: 'text', ttlMs: 'number' } as const;
const GRANT = { name: 'text', token: 'number', lease: 'text', ttlMs: 'number' } as const;
const COUNTER = { name: 'text', value: 'number' } as const;

export const GROUP_CALLS = {
  leases: {
    grant: {
      number: 32,
      takes: [],
      options: 'grant',
      http: 'POST /v1/leases',
      returns: LEASE,
    },
    renew: {
      number: 33,
      takes: ['lease'],
      options: 'call',
      http: 'POST /v1/leases/{id}/renew',
      returns: LEASE,
    },
    revoke: {
      number: 34,
      takes: ['lease'],
      options: 'mutation',
      http: 'DELETE /v1/leases/{id}',
      returns: { deleted: 'number' },
    },
    get: { number: 35, takes: ['lease'], options: 'state' },
    list: { number: 36, takes: [], options: 'after' },
  },
  locks: {
    acquire: {
      number: 48,
      takes: ['name'],
      options: 'lock',
      kind: 'waits',
      http: 'POST /v1/locks/{name}/acquire',
      returns: GRANT,
    },
    renew: {
      number: 49,
      takes: ['name', 'holder'],
      options: 'call',
      http: 'POST /v1/locks/{name}/renew',
      returns: { ttlMs: 'number' },
    },
    release: {
      number: 50,
      takes: ['name', 'holder'],
      options: 'mutation',
      http: 'POST /v1/locks/{name}/release',
      returns: { released: 'flag' },
    },
    get: {
      number: 51,
      takes: ['name'],
      options: 'state',
      http: 'GET /v1/locks/{name}',
      returns: { name: 'text', kind: 'text', limit: 'number', holders: 'list', queue: 'list' },
    },
    list: { number: 52, takes: [], options: 'after' },
    break: {
      number: 53,
      takes: ['name'],
      options: 'mutation',
      http: 'DELETE /v1/locks/{name}',
      returns: { broken: 'number' },
    },
    breakHolder: {
      number: 54,
      takes: ['name', 'holderToken'],
      options: 'mutation',
      http: 'DELETE /v1/locks/{name}',
      returns: { broken: 'number' },
    },
  },
  elections: {
    campaign: {
      number: 64,
      takes: ['name'],
      options: 'campaign',
      kind: 'waits',
      http: 'POST /v1/elections/{name}/campaign',
      returns: GRANT,
    },
    proclaim: {
      number: 65,
      takes: ['name', 'proclamation'],
      options: 'mutation',
      http: 'POST /v1/elections/{name}/proclaim',
      returns: {},
    },
    resign: {
      number: 66,
      takes: ['name', 'holderToken'],
      options: 'mutation',
      http: 'POST /v1/elections/{name}/resign',
      returns: { resigned: 'flag' },
    },
    get: {
      number: 67,
      takes: ['name'],
      options: 'state',
      http: 'GET /v1/elections/{name}',
      returns: { name: 'text', leader: { lease: 'text', owner: 'json' }, value: 'textOrNull', token: 'numberOrNull' },
    },
    observe: { number: 68, takes: ['name'], options: 'call', kind: 'streams' },
  },
  barriers: {
    enter: {
      number: 80,
      takes: ['name'],
      options: 'enter',
      kind: 'waits',
      http: 'POST /v1/barriers/{name}/enter',
      returns: GRANT,
    },
    get: {
      number: 81,
      takes: ['name'],
      options: 'call',
      http: 'GET /v1/barriers/{name}',
      returns: { name: 'text', parties: 'number', entered: 'number' },
    },
  },
  counters: {
    add: {
      number: 96,
      takes: ['name', 'delta'],
      options: 'mutation',
      http: 'POST /v1/counters/{name}/add',
      returns: COUNTER,
    },
    get: {
      number: 97,
      takes: ['name'],
      options: 'state',
      http: 'GET /v1/counters/{name}',
      returns: COUNTER,
    },
    delete: {
      number: 98,
      takes: ['name'],
      options: 'mutation',
      http: 'DELETE /v1/counters/{name}',
      returns: { deleted: 'flag' },
    },
  },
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
  },
} as const satisfies {
  readonly [G in keyof CallGroups]: {
    readonly [M in keyof CallGroups[G]]: CallSpec<CallGroups[G][M]>;
  };
};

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
