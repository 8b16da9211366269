/**
 * Transactions, watches, leases, locks, elections, barriers and counters of an embedded node. The
 * HTTP API offers the same calls.
 *
 * Every call that takes a name rejects ERR_INVALID_ARGUMENT if the name is empty or longer than 512
 * bytes. Further errors of every call: see `KvorumNode`.
 */
import type { ByteKey, CompareOperator, KeyEntry, KvEntry } from '../kv/types.ts';
import type { LockKind, LockMode } from '../lock/types.ts';
import type { CallOptions, Key, MutationOptions, StateOptions, Value, Written } from './calls.ts';
import type { Shards } from './shards.ts';

export type { MutationOptions, Written } from './calls.ts';

// Transactions.

/**
 * Condition of a transaction. `Compare` in kv/types.ts says how a missing key and a free lock
 * compare.
 */
export type TxnCompare =
  | {
      readonly key: Key;
      readonly target: 'version' | 'createRevision' | 'modRevision';
      readonly operator: CompareOperator;
      readonly value: number;
    }
  | { readonly key: Key; readonly target: 'lease'; readonly operator: CompareOperator; readonly value: string | null }
  | { readonly key: Key; readonly target: 'value'; readonly operator: CompareOperator; readonly value: Value }
  | { readonly lock: string; readonly target: 'token'; readonly operator: CompareOperator; readonly value: number }
  /** `value` is the token of the shard's owner. */
  | {
      readonly space: string;
      readonly shard: number;
      readonly target: 'shard';
      readonly operator: '=';
      readonly value: number;
    }
  /**
   * No key of the range was written or deleted after the revision `value`. It does not hold for a
   * compacted revision. Needs feature level 8.
   */
  | (KeySpan & { readonly target: 'range'; readonly operator: '='; readonly value: number })
  /**
   * The key holds a safe integer as JSON, of at least `min` and at most `max`. A missing key counts
   * as 0. Needs feature level 9.
   */
  | {
      readonly key: Key;
      readonly target: 'number';
      readonly min?: number | undefined;
      readonly max?: number | undefined;
      readonly operator?: never;
      readonly value?: never;
    };

/** Keys with a prefix, or the keys in [start, end); `end` null or empty: no upper bound. */
export type KeySpan = { readonly prefix: Key } | { readonly start: Key; readonly end: Key | null };

/** One write or read in a branch of a transaction. */
export type TxnRequestStep =
  | {
      readonly put: {
        readonly key: Key;
        readonly value: Value;
        readonly contentType?: string | undefined;
        readonly lease?: string | undefined;
        readonly prev?: boolean | undefined;
      };
    }
  | { readonly delete: { readonly key: Key; readonly prev?: boolean | undefined } | KeySpan }
  /**
   * Adds to the integer of a key, which keeps its lease. The response is that of a put. Any other
   * value, or an overflow, rejects ERR_INVALID_ARGUMENT. Needs feature level 9.
   */
  | { readonly add: { readonly key: Key; readonly amount: number } }
  | { readonly get: { readonly key: Key } }
  /** `limit`: 100 by default, at most 1000. */
  | { readonly range: KeySpan & { readonly limit?: number | undefined; readonly keysOnly?: boolean | undefined } };

/** Runs the steps of `then` if all conditions of `if` hold, otherwise those of `else`. */
export interface TxnRequest {
  readonly if?: readonly TxnCompare[] | undefined;
  readonly then?: readonly TxnRequestStep[] | undefined;
  readonly else?: readonly TxnRequestStep[] | undefined;
}

/** Result of one step of a transaction, under the name of its kind. */
export type TxnAnswerStep =
  | { readonly put: { readonly prev?: KvEntry | null } }
  | { readonly delete: { readonly deleted: number; readonly prev?: KvEntry | null } }
  | { readonly get: KvEntry | null }
  | { readonly range: { readonly entries: readonly (KvEntry | KeyEntry)[]; readonly count: number } };

/** Result of `txn`. `succeeded` is true if all conditions held and `then` ran. */
export interface TxnAnswer extends Written {
  /** @internal Present after a local read, which may lack newer writes. */
  readonly isLocal?: true;
  readonly succeeded: boolean;
  /** One response for each step of the branch that ran, in order. */
  readonly responses: readonly TxnAnswerStep[];
}

/** Options of `node.txn`. */
export interface TxnOptions extends MutationOptions {
  /** @internal As in `ReadOptions`, for a transaction that has only gets and no `once`. */
  readonly minRevision?: number | undefined;
}

// Watches.

/** Options of `node.watch`: which keys, from which revision, and which changes. */
export interface WatchOptions {
  /** Keys to watch: one key, or a range. Default: all keys. */
  readonly key?: Key | undefined;
  readonly prefix?: Key | undefined;
  readonly start?: Key | undefined;
  readonly end?: Key | null | undefined;
  /** First revision to deliver, ≥ 1. Default: the first one after this call, linearizably. */
  readonly from?: number | undefined;
  /** Adds to each change the entry before it. */
  readonly prev?: boolean | undefined;
  /** Delivers only puts, or only deletions. */
  readonly filter?: 'put' | 'delete' | undefined;
  /**
   * @internal Names with commas between them. Delivers only the keys `PREFIX NAME/…`, and reports
   * progress within a second after any other change below `prefix`.
   */
  readonly folders?: string | undefined;
  /** Ends the iteration. */
  readonly signal?: AbortSignal | undefined;
  /** Milliseconds until the start revision must be known. Default 4000. */
  readonly timeoutMs?: number | undefined;
}

/** The change of one key. */
export interface WatchEvent {
  readonly type: 'put' | 'delete';
  /**
   * A deletion has the key and its modRevision; version and createRevision are 0, lease is null,
   * value is empty.
   */
  readonly entry: KvEntry;
  /** Entry before the change, with the option `prev`; null if there was none. */
  readonly prev?: KvEntry | null;
}

/**
 * All changes of one revision to the watched keys. Without events it is a progress mark: everything
 * up to `revision` has been delivered.
 */
export interface WatchBatch {
  readonly revision: number;
  readonly events: readonly WatchEvent[];
}

/**
 * Changes in order, each delivered once. Nothing is buffered for a slow consumer: the next batch is
 * read when the consumer asks for it. Rejects ERR_COMPACTED if the next revision is no longer kept;
 * a new watch can begin after `details.compactRevision`. Ends with ERR_CLOSED when the node closes.
 */
export interface Watch extends AsyncIterableIterator<WatchBatch> {
  /** Every change before this revision was delivered, or is older than the watch. */
  readonly position: number;
  /**
   * Returns the next batch, or null if there is none yet. Throws the errors with which `next`
   * rejects.
   */
  poll(): WatchBatch | null;
  /** Calls `callback` once, when there may be another batch for `poll`. */
  changed(callback: () => void): void;
  close(): void;
}

// Leases.

/** A lease that was granted or renewed. */
export interface LeaseAnswer extends Written {
  readonly id: string;
  readonly ttlMs: number;
}

/** State of a lease, with the keys and locks that end with it. */
export interface LeaseInfo {
  readonly id: string;
  readonly ttlMs: number;
  /** Remaining time, as far as the answering node knows. */
  readonly remainingMs: number;
  readonly owner: unknown;
  /** Principal that created the lease. Absent without an access policy, and for full access. */
  readonly principal?: string;
  /** Up to 1000 keys that are attached to the lease, in order. */
  readonly keys: readonly ByteKey[];
  /** Names of the locks, elections and so on that the lease holds or waits for. */
  readonly locks: readonly string[];
}

export interface GrantOptions extends MutationOptions {
  /** 1,000 to 86,400,000. Default 15,000. */
  readonly ttlMs?: number | undefined;
  /** Any JSON up to 4 KiB; `get` returns it. */
  readonly owner?: unknown;
  /**
   * The lease is for one put. From 50,000 leases on, other keys of the same principal may share it.
   * Then it lasts up to an eighth longer than `ttlMs`, and cannot be renewed or revoked.
   * Clients use this for `put` with `ttl`.
   */
  readonly forKey?: boolean | undefined;
  /**
   * The lease is for records of requests that have taken effect, like those of `transact` with
   * `once`. It holds only keys, survives a restore, and can be revoked only without keys. `list`
   * leaves it out. Below feature level 9, it is an ordinary lease.
   */
  readonly forRecords?: boolean | undefined;
}

/**
 * Leases of a node: `node.leases`. A lease ends unless it is renewed, and its keys and locks with
 * it.
 */
export interface Leases {
  /** Grants a lease. */
  grant(options?: GrantOptions): Promise<LeaseAnswer>;
  /** Renews the lease for its full TTL. Rejects ERR_LEASE_NOT_FOUND if it has ended. */
  renew(id: string, options?: CallOptions): Promise<LeaseAnswer>;
  /**
   * @internal `canWait`: no other renewal waits for the response, so this one may wait to share a
   * log entry.
   */
  renew(id: string, options?: CallOptions & { readonly canWait?: boolean | undefined }): Promise<LeaseAnswer>;
  /**
   * Ends the lease, deletes its keys and releases its locks at once. `deleted` counts the keys. If
   * the lease belongs to an instance of a shard space, the instance leaves instead, and the lease
   * ends when its shards are released. Rejects ERR_LEASE_NOT_FOUND.
   */
  revoke(id: string, options?: MutationOptions): Promise<Written & { readonly deleted: number }>;
  /** Rejects ERR_LEASE_NOT_FOUND. */
  get(id: string, options?: StateOptions): Promise<LeaseInfo>;
  /** Leases in the order of their ids, up to 1000 after `after`. */
  list(options?: StateOptions & { readonly after?: string | undefined }): Promise<readonly LeaseInfo[]>;
}

// Locks, semaphores, elections, barriers.

/** Options of the calls that wait in a queue: for a lock, an election or a barrier. */
export interface AcquireOptions extends MutationOptions {
  /**
   * Existing lease that is to hold the lock. Default: a new lease of `ttlMs` (default 15,000),
   * which ends with the release.
   */
  readonly lease?: string | undefined;
  readonly ttlMs?: number | undefined;
  /**
   * Longest time in the queue, on top of `timeoutMs`. Default 0: answer at once; at most 60,000.
   */
  readonly waitMs?: number | undefined;
  /**
   * With `lease` only: the waiter keeps its position in the queue after a time-out or an abort, as
   * long as the lease lives. The next `acquire` with the same lease continues the wait there, so a
   * client can wait for any length of time. Default false.
   */
  readonly keepPlace?: boolean | undefined;
  /** Any JSON up to 4 KiB; `get` returns it. */
  readonly owner?: unknown;
}

/** Options of `locks.acquire`. */
export interface LockOptions extends AcquireOptions {
  /** `read` shares the lock with other readers. Default `exclusive`, the same as `write`. */
  readonly mode?: 'exclusive' | LockMode | undefined;
  /**
   * Makes the name a semaphore with this number of permits; the call takes one. All users of the
   * name must give the same number.
   */
  readonly permits?: number | undefined;
  /** Lock delay: time without a new grant after a holder was lost. Default 0, at most 1 h. */
  readonly delayMs?: number | undefined;
}

/** A granted lock, leadership or passage of a barrier. */
export interface LockAnswer extends Written {
  readonly name: string;
  /** Fencing token: larger than that of every earlier holder of the name. */
  readonly token: number;
  readonly lease: string;
  readonly ttlMs: number;
}

/** A holder of a lock, with its fencing token. */
export interface LockHolder {
  readonly token: number;
  readonly lease: string;
  readonly mode: LockMode;
  readonly owner: unknown;
  /** Principal that created the lease. Absent without an access policy, and for full access. */
  readonly principal?: string;
  /** State-machine time of the grant, milliseconds since the epoch. */
  readonly since: number;
}

/** Holders and queue of a lock, semaphore, election or barrier. */
export interface LockInfo {
  readonly name: string;
  readonly kind: LockKind;
  /** Permits of a semaphore, parties of a barrier, otherwise 1. */
  readonly limit: number;
  readonly holders: readonly LockHolder[];
  /** Waiters in the order in which they are granted the lock. */
  readonly queue: readonly {
    readonly lease: string;
    readonly mode: LockMode;
    readonly owner: unknown;
    readonly principal?: string;
  }[];
}

/** Identifies the holder of a lock, by its lease or by its fencing token. */
export type HolderOf = { readonly lease: string } | { readonly token: number };

/** Locks and semaphores of a node: `node.locks`. The caller renews their leases itself. */
export interface Locks {
  /**
   * Acquires the lock, and waits for it up to `waitMs`. Repeating the call with the lease that
   * holds the lock returns the same token. An abort leaves the queue.
   *
   * Rejects ERR_LOCK_HELD (`details.holder`) when the wait is over, ERR_LEASE_NOT_FOUND, and
   * ERR_INVALID_ARGUMENT if the name is in use as something else.
   */
  acquire(name: string, options?: LockOptions): Promise<LockAnswer>;
  /** Renews the lease of the holder. Rejects ERR_LOCK_LOST. */
  renew(name: string, holder: HolderOf, options?: CallOptions): Promise<{ readonly ttlMs: number }>;
  /** Releases the lock. `released` is false if the caller did not hold it (any more). */
  release(name: string, holder: HolderOf, options?: MutationOptions): Promise<Written & { readonly released: boolean }>;
  /** Holders and queue of a name; both are empty for an unused name. */
  get(name: string, options?: StateOptions): Promise<LockInfo>;
  /** Names in use, in order, up to 1000 after `after`. */
  list(
    options?: StateOptions & { readonly prefix?: string | undefined; readonly after?: string | undefined },
  ): Promise<readonly LockInfo[]>;
  /**
   * Takes the lock from all its holders, for operators. The lock delay begins. `broken` counts the
   * holders.
   */
  break(name: string, options?: MutationOptions): Promise<Written & { readonly broken: number }>;
  /**
   * Like `break`, for the holder with this fencing token only. If that has released the lock
   * meanwhile, `broken` is 0, and the next holder keeps the lock.
   */
  breakHolder(
    name: string,
    holder: { readonly token: number },
    options?: MutationOptions,
  ): Promise<Written & { readonly broken: number }>;
}

/** Options of `elections.campaign`. */
export interface CampaignOptions extends AcquireOptions {
  /** Value that observers see once the candidate is elected. Text up to 4 KiB. */
  readonly value?: string | undefined;
}

/** State of an election. Without a leader, `leader`, `value` and `token` are null. */
export interface ElectionInfo {
  readonly name: string;
  readonly leader: { readonly lease: string; readonly owner: unknown } | null;
  /** Last proclaimed value. */
  readonly value: string | null;
  readonly token: number | null;
}

/** Elections of a node: `node.elections`. An election is a lock whose holder publishes a value. */
export interface Elections {
  /** Resolves once the caller is elected. Rejects as `Locks.acquire`. */
  campaign(name: string, options?: CampaignOptions): Promise<LockAnswer>;
  /**
   * Replaces the value that observers see. Rejects ERR_LOCK_LOST if the token is not the leader's.
   */
  proclaim(
    name: string,
    proclamation: { readonly token: number; readonly value: string },
    options?: MutationOptions,
  ): Promise<Written>;
  /** Gives up the leadership. `resigned` is false if the token is not the leader's. */
  resign(
    name: string,
    holder: { readonly token: number },
    options?: MutationOptions,
  ): Promise<Written & { readonly resigned: boolean }>;
  get(name: string, options?: StateOptions): Promise<ElectionInfo>;
  /** The current state, then each change; several changes in a row can come as one. */
  observe(
    name: string,
    options?: { readonly signal?: AbortSignal | undefined; readonly timeoutMs?: number | undefined },
  ): AsyncIterableIterator<ElectionInfo> & { close(): void };
}

export interface EnterOptions extends AcquireOptions {
  /** Number of callers that must enter before all of them pass. */
  readonly parties: number;
}

/** State of a barrier: `entered` of its `parties` callers have arrived. */
export interface BarrierInfo {
  readonly name: string;
  readonly parties: number;
  readonly entered: number;
}

/** Barriers of a node: `node.barriers`. A barrier lets a number of callers continue together. */
export interface Barriers {
  /**
   * Waits until `parties` callers have entered. All of them then pass with the same token, and the
   * barrier closes again. Rejects ERR_LOCK_HELD (`details.entered`) when the wait is over.
   */
  enter(name: string, options: EnterOptions): Promise<LockAnswer>;
  get(name: string, options?: CallOptions): Promise<BarrierInfo>;
}

/** Value of a counter, after the addition if the call has made one. */
export interface CounterAnswer extends Written {
  readonly name: string;
  readonly value: number;
}

/** Counters of a node: `node.counters`. A counter is a whole number that changes atomically. */
export interface Counters {
  /**
   * Adds `delta`, a safe integer, default 1. Rejects ERR_INVALID_ARGUMENT if the sum would not be a
   * safe integer.
   */
  add(name: string, delta?: number, options?: MutationOptions): Promise<CounterAnswer>;
  /** Value of the counter; 0 if nothing was ever added. */
  get(name: string, options?: StateOptions): Promise<CounterAnswer>;
  delete(name: string, options?: MutationOptions): Promise<Written & { readonly deleted: boolean }>;
}

/** Calls of a node beside those for single keys. */
export interface Coordination {
  /**
   * Runs a transaction. Rejects ERR_INVALID_ARGUMENT for more than 128 steps or a key written
   * twice, ERR_LEASE_NOT_FOUND, ERR_QUOTA.
   */
  txn(request: TxnRequest, options?: TxnOptions): Promise<TxnAnswer>;
  /**
   * Resolves when the watch is active: it delivers every later write. Rejects ERR_COMPACTED,
   * ERR_INVALID_ARGUMENT.
   */
  watch(options?: WatchOptions): Promise<Watch>;
  /**
   * Drops history: revisions before `revision` can no longer be read. Rejects ERR_FUTURE_REVISION,
   * ERR_COMPACTED.
   */
  compact(revision: number, options?: MutationOptions): Promise<Written & { readonly compactedRevision: number }>;
  readonly leases: Leases;
  readonly locks: Locks;
  readonly elections: Elections;
  readonly barriers: Barriers;
  readonly counters: Counters;
  readonly shards: Shards;
}
