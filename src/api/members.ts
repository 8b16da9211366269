/** Members of the cluster: types of the calls that list and change them. */
import type { CallOptions } from './calls.ts';

/** A member or an agent, as the responding node knows it. */
export interface MemberInfo {
  readonly id: string;
  readonly name: string;
  readonly peerId: string;
  readonly role: 'voter' | 'learner' | 'agent';
  readonly addresses: readonly string[];
  /** URL of its HTTP API for clients; null if it has none, or only its own machine reaches it. */
  readonly http: string | null;
  /** URL for clients that use TLS; absent if this node knows none. */
  readonly https?: string;
  readonly pid: number | null;
  /**
   * Result of failure detection by gossip and connections. `suspect`: the member did not answer
   * lately, and may be slow, disconnected or gone. `unreachable`: it has left, or is declared dead.
   */
  readonly health: 'alive' | 'suspect' | 'unreachable';
  /**
   * Last log index known to be stored by the member. Known on the leader, and for this node itself.
   */
  readonly matchIndex: number | null;
  readonly appliedIndex: number | null;
  /** Metadata of the member; null if it has none, or if this node has not heard of it yet. */
  readonly metadata: Readonly<Record<string, string>> | null;
  /**
   * Grows with each start of the member and each time it refutes a suspicion; null if this node has
   * not heard of it yet.
   */
  readonly incarnation: number | null;
  /** Version of the member's software; null if it has not been connected yet. */
  readonly version: string | null;
  /** Highest feature level that the member supports; null if it has not been connected yet. */
  readonly featureLevel: number | null;
  /**
   * Oldest and newest protocol version that the member supports; null if it has not been connected
   * yet.
   */
  readonly protocols: readonly [oldest: number, newest: number] | null;
  /**
   * Start of the process, milliseconds since the epoch. Of other members known while somebody calls
   * `inspect.stats`, like `roundTripMs` and `appliedIndex`.
   */
  readonly startedMs?: number | null;
  /** Network round trip to the leader; null on the leader. */
  readonly roundTripMs?: number | null;
  /**
   * Why another voter would lead much better than this one. Absent for a healthy member. Only
   * voters know it of each other.
   */
  readonly sickness?: 'disk' | 'processor' | 'network';
  /** With the option `voters`: a learner that gets a vote when a voter is lost. */
  readonly isSpare?: true;
  /** With the option `voters`: a learner that has left or is silent, and will be removed. */
  readonly isGone?: true;
}

/**
 * Replaces the measured values of a member before two lists are compared. A watch ignores these
 * values, because they change all the time and differ between nodes.
 */
export const UNMEASURED = { matchIndex: null, appliedIndex: null, roundTripMs: undefined, startedMs: undefined };

/**
 * Node that is to become a member. It must run with the option `join`, now or later; it takes part
 * once it is connected.
 */
export interface NewMember {
  /** Unique among the members; free again once the member with this name is removed. */
  readonly name: string;
  /** libp2p peer id, base58: the identity in its data directory, printed when it starts. */
  readonly peerId: string;
  /** HOST:PORT of its peer port, as the other members reach it. */
  readonly address: string;
  /**
   * `voter` (default): the node begins as a learner, and the leader promotes it once it has caught
   * up. `learner`: the node gets the log and serves reads, without a vote, until it is promoted.
   */
  readonly role?: 'voter' | 'learner' | undefined;
  /**
   * Id or name of the member that the node replaces. One joint change does so once the node has
   * caught up, so the quorum never has a gap. If both have the same name, the old member is removed
   * at once, because two members never share a name. With the role `learner`, a node replaces a
   * voter only when it is promoted, and cannot have its name.
   */
  readonly replaces?: string | undefined;
}

/** A member, with its role after a change of the members. */
export interface MemberAnswer {
  readonly id: string;
  readonly name: string;
  readonly role: 'voter' | 'learner';
}

/** Result of finishing a rolling upgrade. */
export interface UpgradeAnswer {
  /** Current feature level of the cluster. */
  readonly featureLevel: number;
  /** False if the upgrade was finished before. */
  readonly changed: boolean;
}

/** Lifetime and role of a new join token. */
export interface JoinTokenOptions extends CallOptions {
  /** Lifetime of the token: one second to 30 days, default one hour. */
  readonly ttlMs?: number | undefined;
  /** Only role that the token admits. Default: any role. */
  readonly role?: 'voter' | 'learner' | 'agent' | undefined;
}

/** A token with which a node joins the cluster without the cluster secret. */
export interface JoinToken {
  /** Text for the option `joinToken`. Its bearer can join the cluster until the token expires. */
  readonly token: string;
  /** Expiry by the clock of the cluster, milliseconds since the epoch. */
  readonly expiresMs: number;
}

/**
 * Lists and changes the members. `member` is an id or a name. Each call is forwarded to the leader
 * and can be repeated: a change that is already done is reported as done.
 *
 * All calls reject with ERR_NO_LEADER, ERR_MEMBERSHIP_BUSY (another change did not end in time;
 * outcome none), ERR_TIMEOUT (outcome unknown), ERR_CLOSED. A change of the voters rejects with
 * ERR_VOTERS_UNREACHABLE (outcome none) if too few of the new voters answer the leader and are fit;
 * `details.unreachable` has the names of the others.
 */
export interface Members {
  /**
   * Adds a member, and resolves once it is a learner. Rejects with ERR_MEMBER_EXISTS (another
   * member has its name or peer id), ERR_MEMBER_REMOVED (this identity was removed and needs an
   * empty data directory), ERR_NOT_FOUND (`replaces`), ERR_INVALID_ARGUMENT.
   */
  add(member: NewMember, options?: CallOptions): Promise<MemberAnswer>;
  /**
   * Makes a learner a voter once it has caught up. Rejects with ERR_NOT_FOUND, ERR_NOT_CAUGHT_UP
   * (it did not catch up in time; outcome none).
   */
  promote(member: string, options?: CallOptions): Promise<MemberAnswer>;
  /** Makes a voter a learner. Rejects with ERR_NOT_FOUND, ERR_LAST_VOTER. */
  demote(member: string, options?: CallOptions): Promise<MemberAnswer>;
  /**
   * Replaces `member` by `by`, a learner or a voter, in one joint change. Rejects as `promote` and
   * `remove`.
   */
  replace(member: string, by: string, options?: CallOptions): Promise<MemberAnswer>;
  /**
   * Removes a member. Its identity can never rejoin; its name is free. `removed` is false if there
   * was no such member. Rejects with ERR_LAST_VOTER.
   */
  remove(member: string, options?: CallOptions): Promise<{ readonly removed: boolean }>;
  /**
   * Finishes an upgrade: raises the feature level of the cluster to the highest one that all
   * members support. From then on no member can go back to an older version. Rejects with
   * ERR_FEATURE_LEVEL if a member does not support the new level or cannot be reached; the message
   * names each one.
   */
  upgrade(options?: CallOptions): Promise<UpgradeAnswer>;
  /**
   * Members as the responding node knows them: voters and learners from the configuration, agents
   * from gossip. Works without a quorum.
   */
  list(options?: CallOptions): Promise<readonly MemberInfo[]>;
  /**
   * The whole list, then again after each change; several changes in a row can come as one.
   * Progress in the log does not count as a change.
   */
  watch(options?: {
    readonly signal?: AbortSignal | undefined;
    readonly timeoutMs?: number | undefined;
  }): AsyncIterableIterator<readonly MemberInfo[]> & { close(): void };
  /**
   * Creates a short-lived join token, made from the cluster secret by this node. Rejects with
   * ERR_FORBIDDEN if the cluster has no secret.
   */
  createToken(options?: JoinTokenOptions): Promise<JoinToken>;
}
