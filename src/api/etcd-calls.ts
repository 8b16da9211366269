/**
 * Calls of a node that only etcd's API makes. Members and agents have them; clients do not.
 *
 * Lease ids are unsigned decimal texts here, as in all other calls. A negative id of etcd is its
 * two's complement: -1 is `18446744073709551615`.
 */
import type { NestedOutcome, NestedTxn } from '../kv/nested/types.ts';
import type { ByteKey } from '../kv/types.ts';
import type { CallOptions, MutationOptions, StateOptions, Written } from './calls.ts';
import type { LeaseAnswer } from './coordination.ts';

export type * from '../kv/nested/types.ts';

export interface NestedTxnAnswer extends Written, NestedOutcome {}

export interface LeaseRequest {
  /** From 1 to 2^64 - 1, without leading zeros. Null: the cluster chooses an unused id. */
  readonly id: string | null;
  /** From 1 s to 9 * 10^9 s. */
  readonly ttlMs: number;
}

export interface HistoryHash {
  /** Unsigned 32-bit number. */
  readonly hash: number;
  /** Current revision of the store. */
  readonly revision: number;
  /** Oldest revision that the hash covers; 0 if nothing was compacted. */
  readonly compactedRevision: number;
}

export interface EtcdCalls {
  /**
   * Runs a nested transaction, or rejects without any effect. A transaction without a write in any
   * branch is a read: it takes `consistency`, adds nothing to the log, and works at every feature
   * level.
   *
   * Rejects ERR_FEATURE_LEVEL, ERR_INVALID_ARGUMENT (`details.fault`: see `NestedFault`),
   * ERR_LEASE_NOT_FOUND, ERR_FUTURE_REVISION, ERR_COMPACTED, ERR_QUOTA, or ERR_TOO_LARGE (also for
   * an answer above 8 MiB).
   */
  nestedTxn(txn: NestedTxn, options?: MutationOptions & StateOptions): Promise<NestedTxnAnswer>;
  /**
   * Grants a lease for keys. The lease cannot hold a lock or be a session, because its id can be
   * used again. Without an id and with a TTL of at most 24 h, the call works at every feature
   * level.
   *
   * Rejects ERR_FEATURE_LEVEL, or ERR_CAS_FAILED (`details.lease`) if the id is in use.
   */
  leaseGrantAs(request: LeaseRequest, options?: MutationOptions): Promise<LeaseAnswer>;
  /** Returns all keys of a lease, in order. Rejects as `leases.get`, which has only the first. */
  leaseKeys(id: string, options?: StateOptions): Promise<readonly ByteKey[]>;
  /**
   * Hashes the history of this member up to `revision`; 0 is the current one. Members with the same
   * `compactedRevision` have the same hash. An agent returns the hash of the member that serves it.
   *
   * Rejects ERR_FUTURE_REVISION or ERR_COMPACTED.
   */
  hashHistory(revision: number, options?: CallOptions): Promise<HistoryHash>;
}

/** Returns the calls of a member or an agent, which may be guarded. */
export function etcdCallsOf(node: object): EtcdCalls {
  if ('nestedTxn' in node) return node as EtcdCalls;
  throw new TypeError('this node does not have the calls of the etcd API');
}
