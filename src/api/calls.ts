/** Types that all calls of a node share. */
import type { Once } from '../machine/types.ts';

/** A key: text (UTF-8) or bytes. */
export type Key = string | Uint8Array;
/** A value: text (UTF-8) or bytes. */
export type Value = string | Uint8Array;

/** Options of every call. */
export interface CallOptions {
  /**
   * Milliseconds until the call rejects with ERR_NO_LEADER or ERR_TIMEOUT. Default 4000, at most
   * 60000.
   */
  readonly timeoutMs?: number | undefined;
  readonly signal?: AbortSignal | undefined;
}

/** Options of calls that read leases, locks, elections and counters. */
export interface StateOptions extends CallOptions {
  /**
   * Default `linearizable`. `stale` returns at once what this node has applied, with or without a
   * leader.
   */
  readonly consistency?: 'linearizable' | 'stale' | undefined;
}

/** Options of every call that can change the state. */
export interface MutationOptions extends CallOptions {
  /**
   * Makes the call idempotent: repetitions with the same key or sequence number have no second
   * effect. Rejects ERR_IDEMPOTENCY_MISMATCH, ERR_SESSION_EXPIRED (outcome unknown),
   * ERR_OVERLOADED. A string is the same as `{ key }`.
   */
  readonly once?: Once | string | undefined;
}

/** Part of every answer to a call that can change the state. */
export interface Written {
  /** Revision of the store after the call. */
  readonly revision: number;
  /**
   * Present if an earlier call with the same key or sequence number did this: its answer is
   * repeated.
   */
  readonly replayed?: true;
}
