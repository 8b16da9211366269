/** State and functions shared by the parts of a node's gossip. */
import type { Absence } from './absence.ts';
import type { Awareness } from './awareness.ts';
import type { FormerMembers } from './former-members.ts';
import type { PartialView } from './partial-view.ts';
import type { MemberTable } from './table.ts';
import type { Channel, GossipMessage, GossipSettings, MemberId, PeerId, GossipRefusal, MemberUpdate } from './types.ts';

export interface Counters {
  probes: number;
  failedProbes: number;
  refutations: number;
  verifications: number;
  stalls: number;
  readonly refused: Record<GossipRefusal, number>;
}

export interface Context {
  readonly clusterId: string;
  readonly settings: GossipSettings;
  readonly table: MemberTable;
  readonly partialView: PartialView;
  readonly awareness: Awareness;
  readonly absence: Absence;
  readonly former: FormerMembers;
  readonly isLinked: (id: MemberId) => boolean;
  readonly isRefusing: (id: MemberId) => boolean;
  readonly counters: Counters;
  readonly random: () => number;
  /** Notes that a member is there, if its entry was stale. */
  refresh(slot: number): void;
  send(to: PeerId, channel: Channel, message: GossipMessage): void;
  /** Returns the updates to piggyback on the next message, with `first` in front. */
  updates(first?: MemberUpdate): readonly MemberUpdate[];
  /**
   * Marks a member as suspect after a failed probe by this node. Does nothing if the member has
   * issued a newer incarnation since.
   */
  suspect(slot: number, incarnation: number, nowMs: number): void;
}
