import type { NodeId } from '../../raft/types.ts';

/**
 * MemberPart is a part of a member beside its replica, such as the repairer or the schedule of
 * backups. It has only the hooks that it needs. member-parts.ts lists all parts, and the node calls
 * each hook in the order of that list.
 */
export interface MemberPart {
  /** Called five times a second, also between `stop` and `close`. `nowMs`: monotonic time. */
  tick?(nowMs: number): void;
  /** As `tick`, but twice as often on the leader, which expires leases and changes the members. */
  fastTick?(): void;
  /** Another configuration is in force, or was applied. */
  configurationChanged?(): void;
  /** A snapshot has replaced the state. */
  stateReplaced?(): void;
  /** The link to a peer has closed. */
  peerDown?(id: NodeId): void;
  /**
   * The node begins to shut down: end streams, waits and work in the background. The replica still
   * runs, to hand over the leadership and to answer the pending writes.
   */
  stop?(): void;
  /** The node has drained, and its store is about to close: release everything. */
  close?(): void;
}
