/** State of a member's own replica, cheap enough to read for each request. */
import type { ByteKey } from '../kv/types.ts';

export interface ReplicaStatus {
  /** Id of the leader; null if this member knows none. */
  readonly leaderId: string | null;
  /** This member has known a leader at some time since its start. */
  readonly hasHadLeader: boolean;
  readonly commitIndex: number;
  readonly appliedIndex: number;
  /** Bytes of keys, values and history that count towards the quota. */
  readonly bytes: number;
  /** Limit on `bytes`; 0 for none. */
  readonly quotaBytes: number;
  /**
   * Even without history, the quota has no room for the largest value, and under 5 % is free. Or
   * the heap has hardly any room for new keys.
   */
  readonly isFull: boolean;
  /** Returns the keys that the compacted revision has deleted; null if they are not known. */
  readonly deletedAt: (revision: number) => readonly ByteKey[] | null;
}

/** Reasons why a member cannot follow its cluster, as in `kvorum_replica_stalled`. */
export const STALL_REASONS = {
  disk: 'its disk does not finish a write',
  snapshot: 'it waits for a snapshot or entries from the leader',
  diverged: 'its state differs from that of a majority',
  damaged: 'its state is damaged, and awaits its repair',
} as const;

export type StallReason = keyof typeof STALL_REASONS;

/** Returns null for an agent, and for a member that has not joined its cluster yet. */
export function replicaStatusOf(node: object): ReplicaStatus | null {
  return 'replicaStatus' in node ? (node.replicaStatus as ReplicaStatus | null) : null;
}
