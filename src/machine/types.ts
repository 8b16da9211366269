/**
 * Vocabulary of the replicated state machine: command envelope, operations, results and effects.
 */
import type { Lease } from '../kv/leases.ts';
import type { Holder, LockEffect, LockKind } from '../lock/types.ts';
import type { Configuration, EntryKind } from '../raft/types.ts';
import type { ShardEffect } from '../shard/types.ts';
import type { Operation } from './operations.ts';

export type { LockAcquire, Operation } from './operations.ts';
export type { CommandResult } from './result.ts';

/**
 * Command in a log entry. The leader sets `time` when it appends the entry; everything else comes
 * from the proposer. See command.ts for the encoding.
 */
export interface Command {
  readonly version: 1;
  readonly group: number;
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

/**
 * Effect of applied entries, for the driver. The state does not depend on how effects are handled.
 */
export type Effect =
  /** The lease was granted, renewed or checkpointed, and has `remainingMs` from now. */
  | { readonly type: 'leaseAlive'; readonly lease: Lease }
  | { readonly type: 'leaseEnded'; readonly id: string }
  | { readonly type: 'lock'; readonly effect: LockEffect }
  /** An operator has taken a lock from a holder. */
  | { readonly type: 'lockBroken'; readonly name: string; readonly kind: LockKind; readonly holder: Holder }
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
  /** Set for a learner that the leader promotes once it has caught up, or when it is needed. */
  readonly wants?: 'voter';
  /** Id of the member that it replaces once it has caught up. */
  readonly replaces?: string;
  /** With `wantedVoters`: the learner is gone, and is removed at this time of the cluster. */
  readonly removeAtMs?: number;
  /** With `wantedVoters`: how often it has lost its vote without a goodbye. */
  readonly lapses?: number;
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
