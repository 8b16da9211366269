/** Types of the call table: the calls of a node, and the row that describes one call. */
import type { CallOptions, MutationOptions, StateOptions, Written } from '../calls.ts';
import type {
  Barriers,
  CampaignOptions,
  Counters,
  Elections,
  EnterOptions,
  GrantOptions,
  HolderOf,
  KeySpan,
  Leases,
  LockOptions,
  Locks,
  TxnOptions,
  TxnRequest,
  WatchOptions,
} from '../coordination.ts';
import type { DhtPutOptions, DhtQueryOptions, NodeDht } from '../dht.ts';
import type { EtcdCalls, LeaseRequest, NestedTxn } from '../etcd-calls.ts';
import type {
  Key,
  KvorumNode,
  ListOptions,
  NewMember,
  PutOptions,
  ReadOptions,
  Value,
  WriteOptions,
} from '../kvorum-node.ts';
import type {
  EventsOptions,
  Inspection,
  LocksOptions,
  PageOptions,
  StatsOptions,
  UsageOptions,
  VersionsOptions,
} from '../inspect.ts';
import type { JoinTokenOptions, Members } from '../members.ts';
import type { ShardCreateOptions, ShardJoinOptions, Shards, ShardSyncRequest } from '../shards.ts';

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

type MethodOf<T> = { [K in keyof T]: T[K] extends (...args: never[]) => unknown ? K : never }[keyof T];

/** Calls of `KvorumNode` that are not in a group, without those that answer from memory. */
export type DirectCalls = Pick<
  KvorumNode,
  Exclude<MethodOf<KvorumNode>, 'cluster' | 'head' | 'readiness' | 'close' | typeof Symbol.asyncDispose>
>;

/** All calls that have a row. */
export interface TableCalls extends DirectCalls, EtcdCalls, CallGroups {}

/** Calls outside the groups that are checked and audited. Only members have the last four. */
export type DirectCall =
  | keyof DirectCalls
  | keyof EtcdCalls
  | 'cluster'
  | 'head'
  | 'snapshot'
  | 'confirmBackup'
  | 'findings'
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
  readonly span: KeySpan;
  readonly txn: TxnRequest;
  readonly nestedTxn: NestedTxn;
  readonly revision: number;
  readonly leaseRequest: LeaseRequest;
  readonly successor: string | undefined;
  readonly delta: number;
  readonly timeMs: number;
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

/** Kinds of options. remote/arguments.ts has the names of each, with their decoders. */
export interface OptionTypes {
  readonly call: CallOptions;
  readonly mutation: MutationOptions;
  readonly state: StateOptions;
  readonly put: PutOptions;
  readonly read: ReadOptions;
  readonly write: WriteOptions;
  readonly list: ListOptions;
  readonly watch: WatchOptions;
  readonly txn: TxnOptions;
  readonly nestedTxn: MutationOptions & StateOptions;
  readonly grant: GrantOptions;
  readonly renew: OptionsOf<Leases['renew']>;
  readonly leaseList: OptionsOf<Leases['list']>;
  readonly lock: LockOptions;
  readonly lockList: OptionsOf<Locks['list']>;
  readonly campaign: CampaignOptions;
  readonly enter: EnterOptions;
  readonly token: JoinTokenOptions;
  readonly query: DhtQueryOptions;
  readonly dhtPut: DhtPutOptions;
  readonly shardsCreate: ShardCreateOptions;
  readonly shardsJoin: ShardJoinOptions;
  readonly shardsLeave: OptionsOf<Shards['leave']>;
  readonly versions: VersionsOptions;
  readonly stats: StatsOptions;
  readonly page: PageOptions;
  readonly counters: OptionsOf<Inspection['counters']>;
  readonly usage: UsageOptions;
  readonly locks: LocksOptions;
  readonly events: EventsOptions;
}

export type OptionsKind = keyof OptionTypes;

/** Options of a call: its last argument. */
type OptionsOf<F> = F extends (...args: infer P) => unknown
  ? Required<P> extends readonly [...unknown[], infer O]
    ? NonNullable<O>
    : never
  : unknown;

/** Kinds whose options have the same names as `O`. */
type OptionsKindOf<O> = unknown extends O
  ? OptionsKind
  : {
      [K in OptionsKind]: [keyof O, keyof OptionTypes[K]] extends [keyof OptionTypes[K], keyof O] ? K : never;
    }[OptionsKind];

type KindOf<T> = { [K in ArgumentKind]: NonNullable<ArgumentTypes[K]> extends T ? K : never }[ArgumentKind];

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
  readonly options: OptionsKindOf<OptionsOf<F>>;
  /**
   * `waits`: the call can take long, so an abort is passed on. `streams`: it returns an iterator.
   * Default: an abort ends the caller's wait only.
   */
  readonly kind?: 'waits' | 'streams';
  /**
   * The call frees something or keeps it alive, so no other load and no limit of its caller delays
   * it. A limited service keeps its leases, locks and shards, or its load would move to others.
   */
  readonly isPriority?: true;
  /** The call takes or gives bytes, so an embedded node copies them: see own-bytes.ts. */
  readonly hasBytes?: true;
  /** Encoding of the answer. Default: as it is. */
  readonly answer?: 'shardMap' | 'dhtRecord' | 'dhtRecords' | 'nestedTxn';
  /** Both ends of the binary protocol encode the call by hand, because it is frequent or large. */
  readonly isByHand?: true;
  /** An option that is required, and travels as an argument. */
  readonly lifted?: 'name';
  /** Method and path of a regular call. Absent: no route, or a request built by hand. */
  readonly http?: `${'GET' | 'POST' | 'DELETE'} /v1/${string}`;
  /** Fields of the JSON answer of a regular call. */
  readonly returns?: Returns<F>;
}

/** Bytes anywhere in `T`, down to five levels of lists and objects. Never if it has none. */
type BytesIn<T, Path extends unknown[] = []> = T extends Uint8Array
  ? T
  : T extends AbortSignal
    ? never
    : T extends object
      ? Path['length'] extends 5
        ? never
        : BytesIn<T extends readonly unknown[] ? T[number] : T[keyof T], [...Path, T]>
      : never;

/** Demands `hasBytes` of a call with bytes in its signature. */
type BytesFlag<F> = F extends (...args: infer P) => infer A
  ? [BytesIn<P[number] | Awaited<A>>] extends [never]
    ? unknown
    : { readonly hasBytes: true }
  : unknown;

/** Rows of some calls. The compiler checks each row against the signature of its call. */
export type Specs<Calls> = { readonly [M in keyof Calls]: CallSpec<Calls[M]> & BytesFlag<Calls[M]> };

export type GroupSpecs<G extends keyof CallGroups> = { readonly [Name in G]: Specs<CallGroups[Name]> };
