/** Types of the call table: the groups of calls, and the row that describes one call. */
import type { Written } from '../calls.ts';
import type { Barriers, Counters, Elections, HolderOf, Leases, Locks } from '../coordination.ts';
import type { NodeDht } from '../dht.ts';
import type { EtcdCalls } from '../etcd-calls.ts';
import type { Key, KvorumNode, NewMember, Value } from '../kvorum-node.ts';
import type { Inspection } from '../inspect.ts';
import type { Members } from '../members.ts';
import type { Shards, ShardSyncRequest } from '../shards.ts';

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

/** Calls that are not in a group. Only members have the last four. */
export type DirectCall =
  | Exclude<
      { [K in keyof KvorumNode]: KvorumNode[K] extends (...args: never[]) => unknown ? K : never }[keyof KvorumNode],
      'close' | 'readiness' | typeof Symbol.asyncDispose
    >
  | keyof EtcdCalls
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
  | 'usage'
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

/** Rows of some groups. The compiler checks each row against the signature of its call. */
export type GroupSpecs<G extends keyof CallGroups> = {
  readonly [Name in G]: { readonly [M in keyof CallGroups[Name]]: CallSpec<CallGroups[Name][M]> };
};
