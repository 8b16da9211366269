/**
 * Calls that the client makes on a connection to one node, as plain data. Each call is one attempt.
 * HTTP by `fetch` is one implementation; a binary stream and a node in the same process are others.
 * Repetition, sessions and handles are built on top.
 *
 * Every call rejects with a KvorumError, at the latest soon after `attempt.signal` is aborted. Its
 * `outcome` is `none` only if the node cannot have received the request. The types of members,
 * leases and locks repeat those of the embedded node (src/api/), because the client has to
 * work without a node.
 */

import type { ByteKey, CompareOperator, Condition, KeyEntry, KvEntry } from '../../kv/types.ts';
import type { Once } from '../../machine/types.ts';
import type {
  ShardsLeaveRequest,
  ShardMap,
  ShardsConfigureRequest,
  ShardsCreateRequest,
  ShardsJoinAnswer,
  ShardsJoinRequest,
  ShardsMoveRequest,
  ShardSpaceInfo,
  ShardsSyncAnswer,
  ShardsSyncRequest,
  ShardUpdate,
} from '../shards/messages.ts';

export type { ByteKey, CompareOperator, Condition, Once };
export type RawKeyEntry = KeyEntry;
export type RawEntry = KvEntry;

/** A key: text (UTF-8) or bytes. */
export type Key = string | Uint8Array;
/** A value on its way to a node: text (UTF-8) or bytes. */
export type Value = string | Uint8Array;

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
}

/** Keys with a prefix (empty: all), or in [start, end); end null: no upper bound. */
export type KeySpan = { readonly prefix: Key } | { readonly start: Key; readonly end: Key | null };

export interface PutRequest {
  readonly key: Key;
  readonly value: Value;
  readonly contentType: string;
  readonly lease?: string | undefined;
  readonly prev?: boolean | undefined;
  readonly condition?: Condition | undefined;
}

export interface PutAnswer {
  readonly revision: number;
  readonly created: boolean;
  readonly prev?: RawEntry | null;
}

export interface GetRequest {
  readonly key: Key;
  readonly revision?: number | undefined;
  readonly consistency?: Consistency | undefined;
}

/** `linearizable`: never older than any earlier answer. `stale`: the state of the node, at once. */
export type Consistency = 'linearizable' | 'stale';

export interface GetAnswer {
  readonly entry: RawEntry | null;
}

export interface DeleteRequest {
  readonly key: Key;
  readonly prev?: boolean | undefined;
  readonly condition?: Condition | undefined;
}

export interface DeleteAnswer {
  readonly revision: number;
  readonly deleted: number;
  readonly prev?: RawEntry | null;
}

export interface ListRequest {
  readonly prefix?: Key | undefined;
  readonly start?: Key | undefined;
  readonly end?: Key | undefined;
  readonly limit?: number | undefined;
  readonly cursor?: string | undefined;
  readonly keysOnly?: boolean | undefined;
  readonly countOnly?: boolean | undefined;
  readonly revision?: number | undefined;
  readonly consistency?: Consistency | undefined;
}

export interface ListAnswer {
  readonly revision: number;
  readonly entries: readonly (RawEntry | RawKeyEntry)[];
  readonly count: number;
  readonly nextCursor: string | null;
}

export type Compare =
  | {
      readonly target: 'version' | 'createRevision' | 'modRevision';
      readonly key: Key;
      readonly operator: CompareOperator;
      readonly value: number;
    }
  | { readonly target: 'lease'; readonly key: Key; readonly operator: CompareOperator; readonly value: string | null }
  | { readonly target: 'value'; readonly key: Key; readonly operator: CompareOperator; readonly value: Value }
  | { readonly target: 'token'; readonly lock: string; readonly operator: CompareOperator; readonly value: number }
  | {
      readonly target: 'shard';
      readonly space: string;
      readonly shard: number;
      readonly operator: '=';
      /** Shard token of the owner. */
      readonly value: number;
    };

export type TxnStep =
  | {
      readonly put: {
        readonly key: Key;
        readonly value: Value;
        readonly contentType: string;
        readonly lease?: string | undefined;
        readonly prev?: boolean | undefined;
      };
    }
  | { readonly delete: { readonly key: Key; readonly prev?: boolean | undefined } | KeySpan }
  | { readonly get: { readonly key: Key } }
  | { readonly range: KeySpan & { readonly limit?: number | undefined; readonly keysOnly?: boolean | undefined } };

export interface TxnRequest {
  readonly if: readonly Compare[];
  readonly then: readonly TxnStep[];
  readonly else: readonly TxnStep[];
}

export type TxnAnswerStep =
  | { readonly put: { readonly prev?: RawEntry | null } }
  | { readonly delete: { readonly deleted: number; readonly prev?: RawEntry | null } }
  | { readonly get: RawEntry | null }
  | { readonly range: { readonly entries: readonly (RawEntry | RawKeyEntry)[]; readonly count: number } };

export interface TxnAnswer {
  readonly revision: number;
  readonly succeeded: boolean;
  /** In the order of the steps that were carried out. */
  readonly responses: readonly TxnAnswerStep[];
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
  /** Without any data for this many milliseconds, the connection counts as dead. */
  readonly idleMs: number;
}

export interface RawEvent {
  readonly type: 'put' | 'delete';
  readonly entry: RawEntry;
  readonly prev?: RawEntry | null;
}

/** Changes of one revision. Without events: everything up to `revision` was delivered. */
export interface RawBatch {
  readonly revision: number;
  readonly events: readonly RawEvent[];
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

export interface LeaseAnswer {
  readonly id: string;
  readonly ttlMs: number;
}

export interface LeaseInfo {
  readonly id: string;
  readonly ttlMs: number;
  /** Remaining time, as far as the answering node knows. */
  readonly remainingMs: number;
  readonly owner: unknown;
  /** Up to 1000 keys on this lease, in order. */
  readonly keys: readonly ByteKey[];
  /** Names of the locks, elections and others that the lease holds or waits for. */
  readonly locks: readonly string[];
}

/** With an existing lease, or with a new one of `ttlMs` that ends with the release. */
export interface GrantRequest {
  readonly name: string;
  readonly lease: string | { readonly ttlMs: number };
  /** Longest wait in the queue, in addition to the `timeoutMs` of the attempt; at most 60,000. */
  readonly waitMs: number;
  /**
   * Keeps the position in the queue after the wait, while the lease lives. A repeated request with
   * the lease continues the wait.
   */
  readonly keepPlace: boolean;
  readonly owner?: unknown;
}

export type LockMode = 'exclusive' | 'read' | 'write';

export interface AcquireRequest extends GrantRequest {
  readonly mode?: LockMode | undefined;
  readonly permits?: number | undefined;
  readonly delayMs?: number | undefined;
}

export interface CampaignRequest extends GrantRequest {
  readonly value?: string | undefined;
}

export interface EnterRequest extends GrantRequest {
  readonly parties: number;
}

export interface Grant {
  readonly name: string;
  /** Fencing token: larger than that of every earlier holder of the name. */
  readonly token: number;
  readonly lease: string;
  readonly ttlMs: number;
}

/** A holder, by its token. */
export interface HolderRequest {
  readonly name: string;
  readonly token: number;
}

export interface LockInfo {
  readonly name: string;
  readonly kind: 'lock' | 'semaphore' | 'election' | 'barrier';
  /** Permits of a semaphore, parties of a barrier, otherwise 1. */
  readonly limit: number;
  readonly holders: readonly {
    readonly token: number;
    readonly lease: string;
    readonly mode: 'read' | 'write';
    readonly owner: unknown;
    /** Milliseconds since the epoch, by the cluster's clock. */
    readonly since: number;
  }[];
  /** In order of arrival. */
  readonly queue: readonly { readonly lease: string; readonly mode: 'read' | 'write'; readonly owner: unknown }[];
}

export interface ElectionInfo {
  readonly name: string;
  readonly leader: { readonly lease: string; readonly owner: unknown } | null;
  /** Last proclaimed value. */
  readonly value: string | null;
  readonly token: number | null;
}

export interface BarrierInfo {
  readonly name: string;
  readonly parties: number;
  readonly entered: number;
}

export interface MemberInfo {
  readonly id: string;
  readonly name: string;
  readonly peerId: string;
  readonly role: 'voter' | 'learner' | 'agent';
  readonly addresses: readonly string[];
  /**
   * URL at which clients reach its HTTP API. Null: it has none, or only its own machine reaches it.
   */
  readonly http: string | null;
  readonly pid: number | null;
  /**
   * `suspect`: the member has not answered lately; it may be slow, cut off or gone. `unreachable`:
   * it has left, or is considered dead.
   */
  readonly health: 'alive' | 'suspect' | 'unreachable';
  readonly matchIndex: number | null;
  readonly appliedIndex: number | null;
  /** Metadata given by its owner; null for none. */
  readonly metadata: Readonly<Record<string, string>> | null;
  readonly incarnation: number | null;
  /**
   * Version of the member's software. Null if the member does not tell it, or was not linked yet.
   * Absent, like the next two fields, if a node of the first release answers.
   */
  readonly version?: string | null;
  /** Highest feature level that the member supports. */
  readonly featureLevel?: number | null;
  /** Oldest and newest version of the peer protocol that the member speaks. */
  readonly protocols?: readonly [oldest: number, newest: number] | null;
  /** Start of the process, milliseconds since the epoch; null if it was not reported. */
  readonly startedMs?: number | null;
  /** Network round trip to the leader; null on the leader, or if it was not reported. */
  readonly roundTripMs?: number | null;
}

/** The cluster, as the answering node knows it. */
export interface ClusterInfo {
  readonly clusterId: string;
  /** Name of the node that answered. */
  readonly name: string;
  /** Name of the leader, null for none. */
  readonly leader: string | null;
  readonly term: number;
  readonly revision: number;
  readonly members: readonly MemberInfo[];
  /** Feature level of the cluster. Absent if a node of the first release answers. */
  readonly featureLevel?: number;
  /** Begin of the leadership, milliseconds since the epoch; null without a leader. */
  readonly leaderSinceMs?: number | null;
}

export interface UpgradeAnswer {
  /** Feature level of the cluster after the call. */
  readonly featureLevel: number;
  /** False: the upgrade was finished before. */
  readonly changed: boolean;
}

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

  put(request: PutRequest, attempt: Attempt): Promise<PutAnswer>;
  get(request: GetRequest, attempt: Attempt): Promise<GetAnswer>;
  delete(request: DeleteRequest, attempt: Attempt): Promise<DeleteAnswer>;
  deleteRange(span: KeySpan, attempt: Attempt): Promise<DeleteAnswer>;
  list(request: ListRequest, attempt: Attempt): Promise<ListAnswer>;
  txn(request: TxnRequest, attempt: Attempt): Promise<TxnAnswer>;
  compact(revision: number, attempt: Attempt): Promise<{ readonly compactedRevision: number }>;
  /** Resolves when the watch is open. `attempt` ends then. */
  watch(request: WatchRequest, attempt: Attempt): Promise<Stream<RawBatch>>;

  leaseGrant(request: { readonly ttlMs: number; readonly owner?: unknown }, attempt: Attempt): Promise<LeaseAnswer>;
  leaseRenew(id: string, attempt: Attempt): Promise<LeaseAnswer>;
  leaseRevoke(id: string, attempt: Attempt): Promise<void>;
  leaseGet(id: string, attempt: Attempt): Promise<LeaseInfo>;
  /** In the order of their ids, up to 1000 after `after` (null: from the first). */
  leaseList(after: string | null, attempt: Attempt): Promise<readonly LeaseInfo[]>;

  lockAcquire(request: AcquireRequest, attempt: Attempt): Promise<Grant>;
  lockRenew(request: HolderRequest, attempt: Attempt): Promise<{ readonly ttlMs: number }>;
  lockRelease(request: HolderRequest, attempt: Attempt): Promise<{ readonly released: boolean }>;
  lockGet(name: string, attempt: Attempt): Promise<LockInfo>;
  /** In the order of their names, up to 1000 after `after`. */
  lockList(
    request: { readonly prefix: string; readonly after: string | null },
    attempt: Attempt,
  ): Promise<readonly LockInfo[]>;
  /** `token`: that of the only holder that loses the lock. Absent: all holders lose it. */
  lockBreak(
    request: { readonly name: string; readonly token?: number | undefined },
    attempt: Attempt,
  ): Promise<{ readonly broken: number }>;

  electionCampaign(request: CampaignRequest, attempt: Attempt): Promise<Grant>;
  electionProclaim(request: HolderRequest & { readonly value: string }, attempt: Attempt): Promise<void>;
  electionResign(request: HolderRequest, attempt: Attempt): Promise<{ readonly resigned: boolean }>;
  electionGet(name: string, attempt: Attempt): Promise<ElectionInfo>;
  /** The current state, then each change. */
  electionObserve(
    request: { readonly name: string; readonly idleMs: number },
    attempt: Attempt,
  ): Promise<Stream<ElectionInfo>>;

  barrierEnter(request: EnterRequest, attempt: Attempt): Promise<Grant>;
  barrierGet(name: string, attempt: Attempt): Promise<BarrierInfo>;

  counterAdd(
    request: { readonly name: string; readonly delta: number },
    attempt: Attempt,
  ): Promise<{ readonly value: number }>;
  counterGet(name: string, attempt: Attempt): Promise<{ readonly value: number }>;
  counterDelete(name: string, attempt: Attempt): Promise<{ readonly deleted: boolean }>;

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
  shardsSync(request: ShardsSyncRequest, attempt: Attempt): Promise<ShardsSyncAnswer>;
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
