/**
 * Vocabulary of locks: stored records, operations and results. Plain data.
 *
 * This is the only core that depends on another one: locks belong to leases of kv/, and both use
 * the same kind of record tables.
 */
import type { RecordsOf } from '../kv/types.ts';

/**
 * Kind of a name. The first request decides, until the name has neither holders nor waiters.
 *
 * - `lock`: one exclusive holder, or many readers.
 * - `semaphore`: up to `limit` holders.
 * - `election`: one holder, with a value.
 * - `barrier`: opens for all waiters at once when there are `limit` of them, then closes again.
 */
export type LockKind = 'lock' | 'semaphore' | 'election' | 'barrier';

/**
 * `read` is shared with other readers; `write` is exclusive. Semaphores, elections and barriers
 * always use `write`.
 */
export type LockMode = 'read' | 'write';

export interface Holder {
  /** Fencing token: larger than every earlier one of this name. */
  readonly token: number;
  /** Decimal lease id. The hold ends with the lease. */
  readonly lease: string;
  readonly mode: LockMode;
  /** JSON text given by the holder, null for none. */
  readonly owner: string | null;
  /** State-machine time of the grant, ms. */
  readonly since: number;
  /** Id of the wait that led to this grant: see `Waiter`. */
  readonly waitId: number;
}

/** Names a holder by its lease or its fencing token. */
export type HolderRef = { readonly lease: string } | { readonly token: number };

export interface Waiter {
  readonly lease: string;
  readonly mode: LockMode;
  readonly owner: string | null;
  /** For elections: value to proclaim after a win. */
  readonly value: string | null;
  /**
   * Log index of the request. It distinguishes two waits of one lease, and orders the queue. It is
   * larger than the wait id of every other holder and waiter of the name. So it can exceed the
   * index if the log is younger than the state.
   */
  readonly waitId: number;
}

/**
 * Waiter or shared holder. Each has a record of its own, so that a handoff does not rewrite a
 * thousand of them. Stored under `contenderKey(name, waitId)`.
 */
export interface Contender extends Waiter {
  /** 0 for a waiter. */
  readonly token: number;
  /** State-machine time of the grant, ms; 0 for a waiter. */
  readonly since: number;
}

export interface LockRecord {
  readonly kind: LockKind;
  /**
   * Maximum number of holders; 1 for locks and elections. For a barrier: number of waiters that
   * open it.
   */
  readonly limit: number;
  /** `token <= floor` and `waitId <= floor` for every grant of this name. */
  readonly floor: number;
  /**
   * Lock delay in milliseconds: after an involuntary loss (the lease ended, or an operator broke
   * the lock) the name is not granted for this long. It is the longest delay that any request asked
   * for since the name came into use.
   */
  readonly delayMs: number;
  /** State-machine time at which the current lock delay ends; 0 if there is none. */
  readonly lockDelayUntil: number;
  /**
   * Holders in order of their tokens. The stored record has the exclusive holder only; shared
   * holders have contenders.
   */
  readonly holders: readonly Holder[];
  /** For elections: value that the leader proclaimed. */
  readonly value: string | null;
}

/**
 * Records of the names in use. Names are never empty: the record '' stores the token floor of
 * deleted names.
 */
export type LockRecords = RecordsOf<LockRecord>;

export type ContenderRecords = RecordsOf<Contender>;

/** Position and time of the entry that is applied. */
export interface At {
  /**
   * Number of the entry, from which ids and tokens are made. It grows with each entry of the log.
   */
  readonly index: number;
  /** State-machine time, ms. */
  readonly time: number;
}

export interface AcquireOperation {
  readonly name: string;
  readonly kind: LockKind;
  readonly lease: string;
  readonly mode: LockMode;
  readonly limit: number;
  readonly delayMs: number;
  readonly owner: string | null;
  readonly value: string | null;
  /** Whether to join the queue if the name is not free. */
  readonly wait: boolean;
}

export type AcquireResult =
  | { readonly status: 'granted'; readonly token: number; readonly waitId: number }
  | { readonly status: 'queued'; readonly waitId: number; readonly position: number }
  | { readonly status: 'held'; readonly holder: Holder | null }
  /** The name is in use as another kind, or with another limit. */
  | { readonly status: 'mismatch'; readonly kind: LockKind; readonly limit: number };

/** Change of holders or waiters caused by an entry. The driver passes it to waiting calls. */
export type LockEffect =
  /** A waiter got the lock. */
  | {
      readonly type: 'granted';
      readonly name: string;
      readonly lease: string;
      readonly token: number;
      readonly waitId: number;
    }
  /** A waiter left the queue without a grant: it was cancelled, or its lease ended. */
  | { readonly type: 'dropped'; readonly name: string; readonly lease: string; readonly waitId: number }
  /** Another request continues the wait. The state is the same. */
  | { readonly type: 'resumed'; readonly name: string; readonly waitId: number }
  /** Holders, queue or value changed. */
  | { readonly type: 'changed'; readonly name: string }
  /** The name is not granted until this state-machine time. The driver has to wake it then. */
  | { readonly type: 'delayed'; readonly name: string; readonly until: number };
