/**
 * Calls that the client makes on a connection to one node, as plain data. Each call is one attempt.
 * HTTP by `fetch` is one implementation; a binary stream and a node in the same process are others.
 * Repetition, sessions and handles are built on top.
 *
 * Every call rejects with a KvorumError, at the latest soon after `attempt.signal` is aborted. Its
 * `outcome` is `none` only if the node cannot have received the request.
 *
 * Answers have the types of a node's calls (src/api/). This file adds only the types that differ.
 */

import type { CallGroups } from '../../api/call-table.ts';
import type { AnswerOf, ArgumentsOf, Group, OwnOptions, RegularMethod } from '../../api/regular-calls.ts';
import type { CallOptions, Key, StateOptions, Value, Written } from '../../api/calls.ts';
import type {
  AcquireOptions,
  BarrierInfo,
  ElectionInfo,
  KeySpan,
  LeaseAnswer as NodeLeaseAnswer,
  LeaseInfo,
  LockAnswer,
  LockInfo,
  LockOptions,
  TxnAnswer,
  TxnAnswerStep,
  TxnCompare,
  TxnRequestStep,
  WatchBatch,
  WatchEvent,
} from '../../api/coordination.ts';
import type { ClusterInfo, DeleteAnswer, ListAnswer, ListOptions, PutAnswer } from '../../api/kvorum-node.ts';
import type { MemberInfo, UpgradeAnswer } from '../../api/members.ts';
import type { ShardMap, ShardSpaceInfo, ShardSyncAnswer, ShardUpdate } from '../../api/shards.ts';
import type { Inflow } from '../../base/race.ts';
import type { ByteKey, CompareOperator, Condition, KeyEntry, KvEntry } from '../../kv/types.ts';
import type { Once } from '../../machine/types.ts';
import type {
  ShardsLeaveRequest,
  ShardsConfigureRequest,
  ShardsCreateRequest,
  ShardsJoinAnswer,
  ShardsJoinRequest,
  ShardsMoveRequest,
  ShardsSyncRequest,
} from '../shards/messages.ts';

export type { BarrierInfo, ByteKey, ClusterInfo, CompareOperator, Condition, DeleteAnswer, ElectionInfo, Key, KeySpan };
export type { LeaseInfo, ListAnswer, LockInfo, MemberInfo, Once, PutAnswer, TxnAnswer, TxnAnswerStep, TxnCompare };
export type { TxnRequestStep, UpgradeAnswer, Value, WatchEvent };
export type RawKeyEntry = KeyEntry;
export type RawEntry = KvEntry;

/** One attempt of a call. */
export interface Attempt {
  /**
   * Milliseconds after which the node gives up. The same for all attempts of a call, because it may
   * be part of the request's fingerprint.
   */
  readonly timeoutMs: number;
  /** Aborted when the answer is not needed any more. Created when it is first read. */
  readonly signal: AbortSignal;
  /** Null: a read, or a write that takes effect each time it is sent. */
  readonly once: Once | null;
  /** Set by a transport that can tell that the answer, or one before it, is arriving in parts. */
  inflow?: Inflow | undefined;
  /** Makes `get`, `list` or a `txn` of gets a local read: see `ReadOptions` of a node. */
  readonly minRevision?: number | undefined;
  /** Called before a transport sends the attempt a second time. The first may have taken effect. */
  readonly onResend?: (() => void) | undefined;
}

export interface PutRequest {
  readonly key: Key;
  readonly value: Value;
  readonly contentType: string;
  readonly lease?: string | undefined;
  readonly prev?: boolean | undefined;
  readonly condition?: Condition | undefined;
}

export interface GetRequest {
  readonly key: Key;
  readonly revision?: number | undefined;
  readonly consistency?: Consistency | undefined;
  /** Reads the author of the newest version in place of the entry. */
  readonly isAuthor?: true;
}

/** `linearizable`: never older than any earlier answer. `stale`: the state of the node, at once. */
export type Consistency = NonNullable<StateOptions['consistency']>;

export interface GetAnswer {
  readonly author?: string | null | undefined;
  readonly entry: RawEntry | null;
}

export interface DeleteRequest {
  readonly key: Key;
  readonly prev?: boolean | undefined;
  readonly condition?: Condition | undefined;
}

export type ListRequest = Omit<ListOptions, keyof CallOptions | 'sizes' | 'delimiter'>;

export interface TxnRequest {
  readonly if: readonly TxnCompare[];
  readonly then: readonly TxnRequestStep[];
  readonly else: readonly TxnRequestStep[];
}

export interface WatchRequest {
  /** A key, or a span of keys. */
  readonly span: { readonly key: Key } | KeySpan;
  /**
   * First wanted revision. Null: the next one; then an empty first batch tells where the watch
   * begins.
   */
  readonly from: number | null;
  /** Continue after this position of an earlier stream, of any node. Overrides `from`. */
  readonly after: string | null;
  readonly prev: boolean;
  readonly filter: 'put' | 'delete' | null;
  /** See `FOLDERS`. */
  readonly folders?: string | undefined;
  /** Without any data for this many milliseconds, the connection counts as dead. */
  readonly idleMs: number;
}

export interface RawBatch extends WatchBatch {
  /** Position for a later stream; null if the node did not tell it. */
  readonly position: string | null;
}

/**
 * Open answer of a node. It reads ahead no further than the last received chunk. `next` returns
 * null when the node has ended the stream. It rejects with ERR_UNAVAILABLE if the connection broke,
 * and otherwise with the error of the node. Only one `next` may be pending.
 */
export interface Stream<T> {
  next(): Promise<T | null>;
  /** Can be repeated. A pending `next` settles soon. */
  close(): void;
}

export type LeaseAnswer = Omit<NodeLeaseAnswer, keyof Written>;

/** Options that locks, elections and barriers have in common. */
export type GrantRequest = OwnOptions<AcquireOptions>;

/** `read` shares a lock with other readers. `exclusive` and `write` both admit one holder. */
export type LockMode = NonNullable<LockOptions['mode']>;

export type Grant = Omit<LockAnswer, keyof Written>;

export interface ClientTransport {
  /** Endpoint of this connection, for messages, and to find the leader among several. */
  readonly endpoint: string;
  /** Name of the node that answered last; null before the first answer. */
  readonly servedBy: string | null;
  /**
   * Tells a node in this process about a service instance on it, with its description (JSON); null
   * removes it. Only a hint.
   */
  announce?(service: string, instance: string, said: string | null): void;

  /** Makes a regular call of the call table, with the arguments that it has on a node. */
  call<G extends Group, M extends RegularMethod<G>>(
    group: G,
    method: M,
    args: ArgumentsOf<CallGroups[G][M]>,
    attempt: Attempt,
  ): Promise<AnswerOf<CallGroups[G][M]>>;

  put(request: PutRequest, attempt: Attempt): Promise<PutAnswer>;
  get(request: GetRequest, attempt: Attempt): Promise<GetAnswer>;
  delete(request: DeleteRequest, attempt: Attempt): Promise<DeleteAnswer>;
  deleteRange(span: KeySpan, attempt: Attempt): Promise<DeleteAnswer>;
  list(request: ListRequest, attempt: Attempt): Promise<ListAnswer>;
  txn(request: TxnRequest, attempt: Attempt): Promise<TxnAnswer>;
  compact(revision: number, attempt: Attempt): Promise<{ readonly compactedRevision: number }>;
  /** Resolves when the watch is open. `attempt` ends then. */
  watch(request: WatchRequest, attempt: Attempt): Promise<Stream<RawBatch>>;

  leaseGet(id: string, attempt: Attempt): Promise<LeaseInfo>;
  /** In the order of their ids, up to 1000 after `after` (null: from the first). */
  leaseList(after: string | null, attempt: Attempt): Promise<readonly LeaseInfo[]>;

  /** In the order of their names, up to 1000 after `after`. */
  lockList(
    request: { readonly prefix: string; readonly after: string | null },
    attempt: Attempt,
  ): Promise<readonly LockInfo[]>;

  /** The current state, then each change. */
  electionObserve(
    request: { readonly name: string; readonly idleMs: number },
    attempt: Attempt,
  ): Promise<Stream<ElectionInfo>>;

  /** `created` false: the space existed with the same number of shards, and keeps its settings. */
  shardsCreate(request: ShardsCreateRequest, attempt: Attempt): Promise<{ readonly created: boolean }>;
  shardsConfigure(request: ShardsConfigureRequest, attempt: Attempt): Promise<void>;
  shardsDelete(space: string, attempt: Attempt): Promise<{ readonly deleted: boolean }>;
  /** In the order of the names. */
  shardsList(attempt: Attempt): Promise<readonly ShardSpaceInfo[]>;
  shardsGet(space: string, attempt: Attempt): Promise<ShardMap>;
  /** The whole map, then the changes. */
  shardsWatch(
    request: { readonly space: string; readonly idleMs: number },
    attempt: Attempt,
  ): Promise<Stream<ShardUpdate>>;
  shardsJoin(request: ShardsJoinRequest, attempt: Attempt): Promise<ShardsJoinAnswer>;
  shardsSync(request: ShardsSyncRequest, attempt: Attempt): Promise<ShardSyncAnswer>;
  /** `left` false: the instance is gone already. */
  shardsLeave(request: ShardsLeaveRequest, attempt: Attempt): Promise<{ readonly left: boolean }>;
  shardsMove(request: ShardsMoveRequest, attempt: Attempt): Promise<void>;

  cluster(attempt: Attempt): Promise<ClusterInfo>;
  members(attempt: Attempt): Promise<readonly MemberInfo[]>;
  /** Finishes an upgrade. */
  upgrade(attempt: Attempt): Promise<UpgradeAnswer>;
  /** The current state, then each change. */
  membersWatch(request: { readonly idleMs: number }, attempt: Attempt): Promise<Stream<readonly MemberInfo[]>>;
  close(): Promise<void>;
}
