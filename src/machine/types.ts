/**
 * Vocabulary of the replicated state machine: command envelope, operations, results and effects.
 */
import type { Lease } from '../kv/leases.ts';
import type { NestedTxn, NestedTxnResult } from '../kv/nested/types.ts';
import type {
  DeleteOperation,
  DeleteResult,
  KeyRange,
  PutOperation,
  PutResult,
  CommandRefusal,
  TxnOperation,
  TxnResult,
} from '../kv/types.ts';
import type { HolderRef, LockEffect, LockKind, LockMode } from '../lock/types.ts';
import type { Configuration, EntryKind, GroupId } from '../raft/types.ts';
import type { ShardEffect } from '../shard/types.ts';
import type { ShardOperation } from './shard-operations.ts';

/**
 * Command in a log entry. The leader sets `time` when it appends the entry; everything else comes
 * from the proposer. See command.ts for the encoding.
 */
export interface Command {
  readonly version: 1;
  readonly group: GroupId;
  /**
   * Wall clock of the leader, milliseconds since the epoch. State-machine time is max(previous,
   * this).
   */
  readonly time: number;
  /** Caller, reserved for access control; null: anonymous. */
  readonly principal: string | null;
  readonly authRevision: number;
  readonly once: Once | null;
  readonly operation: Operation;
}

/**
 * Identifies a write, so that it is applied once, however often it is sent (Raft thesis §6.3).
 *
 * - By session: a lease that numbers its writes from 1. Each write also carries the lowest sequence
 *   number without a response.
 * - By idempotency key: any text, remembered for at least an hour.
 */
export type Once =
  | { readonly session: string; readonly sequence: number; readonly lowestUnanswered: number }
  | { readonly key: string };

/** Operations of commands. For kind numbers and feature levels see operations.ts. */
export type Operation =
  | ({ readonly type: 'put' } & PutOperation)
  | ({ readonly type: 'delete' } & DeleteOperation)
  | ({ readonly type: 'deleteRange' } & KeyRange)
  | ({ readonly type: 'txn' } & TxnOperation)
  | ({ readonly type: 'nestedTxn' } & NestedTxn)
  /** Drops versions that were superseded before this revision. */
  | { readonly type: 'compact'; readonly revision: number }
  /** `owner`: JSON text about the owner, null for none. */
  | { readonly type: 'leaseGrant'; readonly ttlMs: number; readonly owner: string | null }
  /** Grants a lease with a reusable id; null: the cluster chooses it. */
  | { readonly type: 'leaseGrantAs'; readonly id: string | null; readonly ttlMs: number }
  | { readonly type: 'leaseRenew'; readonly leases: readonly string[] }
  | { readonly type: 'leaseRevoke'; readonly lease: string }
  /**
   * Ends leases that were not renewed in time, as seen by the leader of `term`. Without effect in
   * another term, and for a lease that was renewed in the meantime.
   */
  | {
      readonly type: 'leaseExpire';
      readonly term: number;
      readonly leases: readonly { readonly lease: string; readonly counter: number }[];
    }
  /** Stores the remaining time of leases, as seen by the leader of `term`. */
  | {
      readonly type: 'leaseCheckpoint';
      readonly term: number;
      readonly leases: readonly { readonly lease: string; readonly counter: number; readonly remainingMs: number }[];
    }
  | LockAcquire
  /** `kind: 'lock'` also releases semaphores. */
  | { readonly type: 'lockRelease'; readonly name: string; readonly kind: LockKind; readonly holder: HolderRef }
  /** Cancels a wait. */
  | { readonly type: 'lockCancel'; readonly name: string; readonly lease: string; readonly waitId: number }
  /** Takes a name of any kind from its holders. */
  | { readonly type: 'lockBreak'; readonly name: string }
  /** Takes a name of any kind from the holder with this token, if it still holds the name. */
  | { readonly type: 'lockBreakHolder'; readonly name: string; readonly token: number }
  /** Ends the lock delay of these names. */
  | { readonly type: 'lockDelayEnd'; readonly names: readonly string[] }
  | { readonly type: 'electionProclaim'; readonly name: string; readonly token: number; readonly value: string | null }
  | { readonly type: 'counterAdd'; readonly name: string; readonly delta: number }
  | { readonly type: 'counterDelete'; readonly name: string }
  | ShardOperation
  /** Changes the retention of history and the quota; null keeps a setting. See `StoreSettings`. */
  | {
      readonly type: 'settings';
      readonly keepRevisions: number | null;
      readonly keepMs: number | null;
      readonly quotaBytes: number | null;
    }
  /**
   * Raises the feature level of the cluster. A level that the cluster has reached already changes
   * nothing.
   */
  | { readonly type: 'upgrade'; readonly level: number };

/**
 * Acquires a lock with an existing lease, or with a new one of `ttlMs`. A new lease ends when the
 * lock is released, or if the request is not granted.
 */
export interface LockAcquire {
  readonly type: 'lockAcquire';
  readonly name: string;
  readonly kind: LockKind;
  readonly lease: string | { readonly ttlMs: number };
  readonly mode: LockMode;
  readonly limit: number;
  readonly delayMs: number;
  readonly owner: string | null;
  readonly value: string | null;
  readonly wait: boolean;
}

/**
 * Result of a command: plain data that msgpack can encode, since the leader sends it to the node
 * that forwarded the command.
 */
export type CommandResult = (
  | PutResult
  | DeleteResult
  | TxnResult
  | NestedTxnResult
  | CommandRefusal
  | { readonly ok: true; readonly type: 'compacted'; readonly revision: number; readonly compactedRevision: number }
  | {
      readonly ok: true;
      readonly type: 'lease';
      readonly revision: number;
      readonly id: string;
      readonly ttlMs: number;
    }
  /**
   * Results in the order of the request: TTL in milliseconds, or null for a lease that has ended.
   */
  | {
      readonly ok: true;
      readonly type: 'renewed';
      readonly revision: number;
      readonly ttlMs: readonly (number | null)[];
    }
  /** Number of ended leases, and of keys that were deleted with them. */
  | {
      readonly ok: true;
      readonly type: 'ended';
      readonly revision: number;
      readonly leases: number;
      readonly deleted: number;
    }
  | {
      readonly ok: true;
      readonly type: 'lock';
      readonly revision: number;
      /** Fencing token; null while `waitId` is waiting. */
      readonly token: number | null;
      readonly waitId: number;
      readonly lease: string;
      readonly ttlMs: number;
    }
  /**
   * Number of released, broken, cancelled or proclaimed items, depending on the command; 0 for
   * none.
   */
  | { readonly ok: true; readonly type: 'count'; readonly revision: number; readonly count: number }
  | { readonly ok: true; readonly type: 'counter'; readonly revision: number; readonly value: number }
  | { readonly ok: true; readonly type: 'settings'; readonly revision: number }
  | { readonly ok: true; readonly type: 'upgraded'; readonly revision: number; readonly featureLevel: number }
  | {
      readonly ok: true;
      readonly type: 'shardsJoined';
      readonly revision: number;
      readonly lease: string;
      readonly ttlMs: number;
      readonly shards: number;
      readonly version: number;
      readonly drainTimeoutMs: number;
    }
  /**
   * Answers in the order of the request: TTL and space version, or null for an instance that is
   * gone.
   */
  | {
      readonly ok: true;
      readonly type: 'shardsSynced';
      readonly revision: number;
      readonly time: number;
      readonly answers: readonly ({ readonly ttlMs: number; readonly version: number } | null)[];
    }
) & {
  /** The command was applied before; this is the stored result. */
  readonly replayed?: true;
};

/**
 * Effect of applied entries, for the driver. The state does not depend on how effects are handled.
 */
export type Effect =
  /** The lease was granted, renewed or checkpointed, and has `remainingMs` from now. */
  | { readonly type: 'leaseAlive'; readonly lease: Lease }
  | { readonly type: 'leaseEnded'; readonly id: string }
  | { readonly type: 'lock'; readonly effect: LockEffect }
  | { readonly type: 'shards'; readonly effect: ShardEffect }
  /** Service instances changed at this revision. */
  | { readonly type: 'registry'; readonly revision: number };

/** Committed entry to apply. */
export interface AppliedEntry {
  readonly index: number;
  readonly term: number;
  readonly kind: EntryKind;
  readonly data: Uint8Array;
}

/**
 * Stored record of the replicated state: a history record of kv/, a record of a table, or the meta
 * record.
 */
export interface StateRecord {
  readonly key: Uint8Array;
  readonly value: Uint8Array;
}

/** Member of the cluster, from the context of the configuration. Part of the state. */
export interface MemberRecord {
  readonly id: string;
  readonly name: string;
  readonly peerId: string;
  /** HOST:PORT of the peer port, as last reported by the member. */
  readonly address: string;
  /** Set for a learner that the leader promotes once it has caught up. */
  readonly wants?: 'voter';
  /** Id of the member that it replaces once it has caught up. */
  readonly replaces?: string;
}

/**
 * Removed member, whose id must not return: it may have forgotten its votes and acknowledgements.
 */
export interface RemovedMember {
  readonly id: string;
  readonly name: string;
  /** Id of the member that replaced it, if any. */
  readonly by?: string;
}

/**
 * State of the machine besides its tables. Stored with every batch of entries, so that a restart
 * continues exactly there.
 */
export interface MachineMeta {
  readonly appliedIndex: number;
  readonly appliedTerm: number;
  /** Revision of the last write. Before the first it is 1, or 0 below feature level 5. */
  readonly revision: number;
  /** State-machine time, ms. */
  readonly time: number;
  /** Commands up to this level may be in the log; see COMMAND_KINDS. */
  readonly featureLevel: number;
  /** Last configuration entry; null before the first. */
  readonly configuration: Configuration | null;
  /** Oldest revision that can be read. */
  readonly compactedRevision: number;
  /** Number of revisions for which superseded versions are kept. */
  readonly keepRevisions: number;
}
