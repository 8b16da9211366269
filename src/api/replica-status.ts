/** State of a member's own replica, cheap enough to read for each request. */

export interface ReplicaStatus {
  /** Id of the leader; null if this member knows none. */
  readonly leaderId: string | null;
  readonly commitIndex: number;
  readonly appliedIndex: number;
  /** Bytes of keys, values and history that count towards the quota. */
  readonly bytes: number;
  /** The quota has no room for the largest value, and less than 5 % of it is free. */
  readonly isFull: boolean;
}

/** Returns null for an agent, and for a member that has not joined its cluster yet. */
export function replicaStatusOf(node: object): ReplicaStatus | null {
  return 'replicaStatus' in node ? (node.replicaStatus as ReplicaStatus | null) : null;
}
