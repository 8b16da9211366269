/**
 * Vocabulary of the Raft core: entries, configurations, messages, and the `Ready` that carries its
 * effects.
 *
 * Plain data only. Terms and names are those of the Raft paper (Ongaro & Ousterhout 2014) and of
 * etcd-io/raft.
 */

/**
 * Id of a member: an unsigned 64-bit number as a decimal string. The core compares it for equality
 * only.
 */
export type NodeId = string;

/**
 * Id of the only Raft group of a cluster (ADR 0038). Storage keys, commands, frames and responses
 * have a field for it.
 */
export const GROUP = 1;

export type EntryKind = 'noop' | 'command' | 'config';

export interface Entry {
  readonly index: number;
  readonly term: number;
  readonly kind: EntryKind;
  /** Never changes for the core. The driver replaces it by a view of `encoded` with equal bytes. */
  readonly data: Uint8Array;
  /**
   * Encoded record, cached by the driver: the log and all followers share one encoding. The core
   * never reads it.
   */
  encoded?: Uint8Array;
  /**
   * Records of several entries that were encoded together; set on the first of them. Also a cache
   * of the driver.
   */
  run?: EncodedRun;
}

/** Records of consecutive entries, each with its length in front. */
export interface EncodedRun {
  readonly last: Entry;
  readonly bytes: Uint8Array;
}

/**
 * Members of a group, and their parts. While `votersOutgoing` is not empty the configuration is
 * joint, and decisions need a majority of both sets of voters (thesis §4.3).
 */
export interface Configuration {
  readonly voters: readonly NodeId[];
  /** Old voters of a joint configuration; empty otherwise. */
  readonly votersOutgoing: readonly NodeId[];
  readonly learners: readonly NodeId[];
  /** Voters that become learners when the joint configuration ends. */
  readonly learnersNext: readonly NodeId[];
  /** Whether the leader ends the joint configuration by itself once it is committed. */
  readonly autoLeave: boolean;
  /**
   * JSON data for the state machine: the member map with names, peer ids and addresses. Opaque to
   * the core.
   */
  readonly context?: unknown;
}

/**
 * State that must be on disk before a node acts on it (Raft paper, figure 2, "persistent state").
 */
export interface HardState {
  readonly term: number;
  /** Candidate that this node voted for in `term`; null for none. */
  readonly vote: NodeId | null;
  /** Last known commit index. Not needed for safety; it makes a restart faster. */
  readonly commit: number;
}

/**
 * Last entry that a snapshot (or the compacted part of the log) covers, and the configuration in
 * force there.
 */
export interface SnapshotMeta {
  readonly index: number;
  readonly term: number;
  readonly configuration: Configuration;
}

/**
 * Synchronous access to the persisted log. The core keeps entries in memory that are not yet
 * persisted, and a bounded tail of those that are; it reads older ones here. Implemented by
 * storage/, passed to the core by the driver.
 */
export interface LogReader {
  /**
   * Index of the first entry still stored: compacted index + 1, or 1 for a log that was never
   * compacted.
   */
  firstIndex(): number;
  /** Index of the last entry stored; firstIndex() - 1 if there is none. */
  lastIndex(): number;
  /** Term of an index in [firstIndex - 1, lastIndex]; undefined outside. */
  term(index: number): number | undefined;
  /**
   * Entries in [from, to): at least one if there is one, and no more than `maxBytes` of data
   * otherwise.
   */
  entries(from: number, to: number, maxBytes: number): Entry[];
}

/** Stored state of a replica, from which the core starts. storage/ reads it from disk. */
export interface InitialState {
  readonly hardState: HardState;
  /**
   * All configurations that are still needed, oldest first: the one in force at firstIndex - 1,
   * then one for each later `config` entry.
   */
  readonly configurations: readonly IndexedConfiguration[];
  /**
   * Last index that the state machine has applied and flushed. Applying continues at appliedIndex +
   * 1.
   */
  readonly appliedIndex: number;
}

export interface IndexedConfiguration {
  readonly index: number;
  readonly configuration: Configuration;
}

export interface RaftOptions {
  readonly id: NodeId;
  /**
   * Number of this start of the node; it grows with every start. A read-index response from before
   * a restart is recognized by it and ignored.
   */
  readonly bootEpoch: number;
  /**
   * Ticks without a message of the leader after which a follower starts a pre-vote. Randomized in
   * [electionTicks, 2·electionTicks).
   */
  readonly electionTicks: number;
  readonly heartbeatTicks: number;
  /** Maximum data bytes in one Append. A single larger entry is sent alone. */
  readonly maxAppendBytes: number;
  /** Maximum Appends in flight to one follower, in messages and in data bytes. */
  readonly maxInflightMessages: number;
  readonly maxInflightBytes: number;
  /** Maximum data bytes of uncommitted proposals. Beyond it the leader refuses proposals. */
  readonly maxUncommittedBytes: number;
  /** Maximum data bytes of committed entries that are being applied at a time. */
  readonly maxApplyBytes: number;
  /**
   * Maximum data bytes of persisted entries kept in memory for followers and for applying. Older
   * ones are read through LogReader.
   */
  readonly maxCachedBytes: number;
  /**
   * Upper bound of the random delay, in ticks, before the pre-vote after `peerLost(leader)` or
   * `peersLinked`.
   */
  readonly crashHintTicks: number;
  /** Returns a uniform number in [0, 1), from the driver's seeded or real source. */
  readonly random: () => number;
}

// -------------------------------------------------------------------------------------------------
// Messages. `from` and `to` are members. `term` is the term of the sender; in pre-votes, the term
// in which it would campaign.

interface Envelope {
  readonly from: NodeId;
  readonly to: NodeId;
  readonly term: number;
}

/** Asks for a vote (Raft §5.4.1) or a pre-vote (thesis §9.6). */
export interface VoteRequest extends Envelope {
  readonly type: 'VoteRequest';
  readonly preVote: boolean;
  readonly lastIndex: number;
  readonly lastTerm: number;
  /**
   * Whether a leader asked for this election (leadership transfer, thesis §3.10). Voters then
   * answer although they hear from a leader.
   */
  readonly transfer: boolean;
}

export interface VoteResponse extends Envelope {
  readonly type: 'VoteResponse';
  readonly preVote: boolean;
  readonly granted: boolean;
}

/** Replicates the entries after `prevIndex` (Raft §5.3); without entries it is a probe. */
export interface Append extends Envelope {
  readonly type: 'Append';
  readonly prevIndex: number;
  readonly prevTerm: number;
  readonly commit: number;
  readonly entries: readonly Entry[];
  /**
   * The Append only announces the commit index, so the follower answers only if it must refuse.
   * Nodes that do not know this field answer every Append.
   */
  readonly notice?: boolean;
  /** The leader has the entry at `prevIndex` on its disk, and is a quorum with the receiver. */
  readonly vouches?: boolean;
}

export interface AppendResponse extends Envelope {
  readonly type: 'AppendResponse';
  readonly rejected: boolean;
  /**
   * Accepted: last index that is known to match and to be persisted. Rejected: the refused
   * `prevIndex`.
   */
  readonly index: number;
  /** Rejected: the follower's best guess of the last index that could match, and its term there. */
  readonly hintIndex: number;
  readonly hintTerm: number;
}

/**
 * Resets the election timers of followers, and confirms leadership for reads. `round` is a growing
 * counter of the leader.
 */
export interface Heartbeat extends Envelope {
  readonly type: 'Heartbeat';
  readonly commit: number;
  readonly round: number;
}

export interface HeartbeatResponse extends Envelope {
  readonly type: 'HeartbeatResponse';
  readonly round: number;
  /** Set while the follower waits for its disk: it has committed nothing beyond this index. */
  readonly storedIndex?: number;
}

/**
 * A follower's request for a read index (thesis §6.4). The leader echoes `bootEpoch` and `token`
 * without reading them.
 */
export interface ReadIndexRequest extends Envelope {
  readonly type: 'ReadIndexRequest';
  readonly bootEpoch: number;
  readonly token: number;
}

export interface ReadIndexResponse extends Envelope {
  readonly type: 'ReadIndexResponse';
  readonly bootEpoch: number;
  readonly token: number;
  /** Null: refused, since the receiver does not lead any more; ask again. */
  readonly index: number | null;
  /** The leader has vouched for `index`, but not committed it, so its entry may still be lost. */
  readonly isVouched?: boolean;
}

/**
 * Announces a snapshot whose chunks the driver of `to` has received and checked. That driver steps
 * the message itself.
 */
export interface InstallSnapshot extends Envelope {
  readonly type: 'InstallSnapshot';
  readonly snapshot: SnapshotMeta;
}

/** Asks the chosen successor of the leader to campaign at once (thesis §3.10). */
export interface TimeoutNow extends Envelope {
  readonly type: 'TimeoutNow';
}

export type Message =
  | VoteRequest
  | VoteResponse
  | Append
  | AppendResponse
  | Heartbeat
  | HeartbeatResponse
  | ReadIndexRequest
  | ReadIndexResponse
  | InstallSnapshot
  | TimeoutNow;

// -------------------------------------------------------------------------------------------------
// Effects

export interface ReadState {
  readonly token: number;
  /**
   * Serve the read once this index is applied. Null: the read was not confirmed; ask again or give
   * up.
   */
  readonly index: number | null;
}

/**
 * Request to stream a snapshot to `to`. The driver chooses its index, at least the log's firstIndex
 * - 1.
 */
export interface SnapshotRequest {
  readonly to: NodeId;
  readonly term: number;
}

export interface SoftState {
  readonly role: 'follower' | 'preCandidate' | 'candidate' | 'leader';
  readonly leader: NodeId | null;
}

/**
 * Work for the driver.
 *
 * - Write `entries`, `hardState`, `snapshot` and `configurations` as one synced batch, in the order
 *   of `seq`.
 * - Meanwhile, send `messages` and apply `committed`.
 * - When the batch is on disk, call `persisted(seq)` and send `messagesAfterPersist`.
 *
 * Later Readys may be taken before earlier ones are persisted.
 */
export interface Ready {
  /** Sequence number; grows by one with each Ready. */
  readonly seq: number;
  /** Set if the role or the leader changed. */
  readonly softState: SoftState | null;
  /** Set if it changed. If `mustSync`, it must be synced before `messagesAfterPersist` leave. */
  readonly hardState: HardState | null;
  /**
   * Entries to append. The first index may be at or below the stored lastIndex: then the stored log
   * is cut off from there on first.
   */
  readonly entries: readonly Entry[];
  /**
   * Received snapshot that replaces the log: the log up to its index is gone, and so is a later
   * part that conflicts with it.
   */
  readonly snapshot: SnapshotMeta | null;
  /** Snapshot from `restore` whose entry the log has. It replaces the state, and the log stays. */
  readonly restored: SnapshotMeta | null;
  /** Complete list to store if it changed, else null. */
  readonly configurations: readonly IndexedConfiguration[] | null;
  /**
   * Whether `entries`, `hardState` or `snapshot` need an fsync. A new commit index alone does not.
   */
  readonly mustSync: boolean;
  /** Entries to apply, in order, each exactly once. */
  readonly committed: readonly Entry[];
  readonly messages: readonly Message[];
  readonly messagesAfterPersist: readonly Message[];
  readonly readStates: readonly ReadState[];
  readonly snapshotRequests: readonly SnapshotRequest[];
}

export type ProposeResult =
  | { readonly status: 'accepted'; readonly firstIndex: number; readonly term: number }
  /** Not the leader. `leader` is the node to forward to, null if unknown. */
  | { readonly status: 'notLeader'; readonly leader: NodeId | null }
  /** Nothing was appended: too many uncommitted bytes, or a leadership transfer is in progress. */
  | { readonly status: 'refused'; readonly reason: 'uncommittedBytes' | 'transferring' };

/**
 * New part of a member. A new voter counts at once, so add a member as a learner first, and promote
 * it later.
 */
export interface MemberChange {
  readonly id: NodeId;
  readonly to: 'voter' | 'learner' | 'removed';
}

/**
 * Change relative to the configuration in force. The core derives the rest. Members that are not
 * listed keep their part.
 */
export interface ConfigurationChange {
  /** Each id at most once. Empty: only the context changes. */
  readonly changes: readonly MemberChange[];
  /** Replaces `Configuration.context`. Undefined: the context stays. */
  readonly context?: unknown;
}

export type ProposeConfigResult =
  /**
   * An entry of kind `config` was appended at `index` and is in force from now on.
   *
   * If `joint`, it is C_old,new, and the leader appends C_new by itself once C_old,new is
   * committed. The change is done when C_new, the first later configuration that is not joint, is
   * committed. Otherwise the change is done when `index` is committed in `term`.
   */
  | { readonly status: 'accepted'; readonly index: number; readonly term: number; readonly joint: boolean }
  /**
   * Nothing was appended: all members have the requested part already, the context is the same, and
   * both are committed.
   */
  | { readonly status: 'unchanged' }
  /** Not the leader. `leader` is the node to forward to, null if unknown. */
  | { readonly status: 'notLeader'; readonly leader: NodeId | null }
  /** Nothing was appended. */
  | { readonly status: 'refused'; readonly reason: ConfigRefusal };

/** Reason why a change was refused. The first four pass with time: ask again. */
export type ConfigRefusal =
  /** A leadership transfer is in progress. */
  | 'transferring'
  /**
   * The previous change is not done: its entry is not committed, or the configuration is joint
   * (thesis §4.1).
   */
  | 'changePending'
  /**
   * The leader has not committed an entry of its own term yet, so it may not know a change by an
   * earlier leader.
   */
  | 'termNotCommitted'
  /** Too many uncommitted bytes. */
  | 'uncommittedBytes'
  /** The change would leave no voter. */
  | 'noVoters'
  /** A member to be removed is not a member. */
  | 'unknownMember'
  /** The change names an id twice. */
  | 'duplicateMember';

export interface ProgressStatus {
  readonly id: NodeId;
  readonly state: 'probe' | 'replicate' | 'snapshot';
  readonly match: number;
  readonly next: number;
  readonly inflightMessages: number;
  readonly inflightBytes: number;
  /** Whether a message arrived within the current check-quorum window. */
  readonly active: boolean;
  /** Newest heartbeat round that it has answered in this term; 0 for none. */
  readonly ackedRound: number;
  /**
   * Whether it was removed. It gets the log until it knows that, or for two election time-outs
   * after the commit.
   */
  readonly removed: boolean;
}

export interface RaftStatus {
  readonly id: NodeId;
  readonly term: number;
  readonly vote: NodeId | null;
  readonly role: SoftState['role'];
  readonly leader: NodeId | null;
  readonly commit: number;
  /** Last index that was handed out in `Ready.committed` and confirmed by `applied()`. */
  readonly applied: number;
  readonly firstIndex: number;
  readonly lastIndex: number;
  readonly persistedIndex: number;
  /** Term on disk. While it is behind `term`, this node sends nothing. */
  readonly persistedTerm: number;
  readonly uncommittedBytes: number;
  /** Times that this node has raised its commit index without a verdict of its leader. */
  readonly followerCommits: number;
  /** Last heartbeat round that this node has sent as a leader. */
  readonly round: number;
  readonly isTransferring: boolean;
  /** Newest configuration in the log. It is in force whether or not it is committed. */
  readonly configuration: Configuration;
  /**
   * Index of its entry; 0 for the initial configuration, the snapshot's index if it came with a
   * snapshot.
   */
  readonly configurationIndex: number;
  /**
   * Whether the configuration is committed, and so cannot be cut off any more. If it is also not
   * joint, a new change can begin.
   */
  readonly configurationCommitted: boolean;
  /**
   * On the leader: one item for each other member, and for each member that was removed recently.
   */
  readonly progress: readonly ProgressStatus[];
}

/**
 * Raft core of one node. Synchronous and deterministic; every method may change the results of
 * `hasReady()` and `ready()`.
 *
 * `clock(now)` sets the time of a monotonic clock, in milliseconds. Call it before each turn of
 * inputs. The leader measures round trips and the gaps between proposals by it; safety depends on
 * neither. Elections and heartbeats count ticks, so a stalled process sees one late tick instead of
 * an expired timer.
 */
export interface RaftCore {
  clock(nowMs: number): void;
  tick(): void;
  /**
   * Number of ticks up to the first one that may have an effect, at least 1. The earlier ticks may
   * be delivered late, but before any other input.
   */
  ticksUntilDue(): number;
  step(message: Message): void;
  /**
   * Makes a leader send its commit index at once, since a caller at a follower may wait for it.
   * Otherwise a busy leader leaves that to its next entries, or to the next tick.
   */
  announceCommit(): void;
  /**
   * Tells a leader that a caller at this follower waits for the entry at `index`. If both are a
   * quorum, it returns true, and may let the follower commit the entry by itself (pair-commit.ts).
   * Call it only if all members know `Append.vouches`.
   */
  awaitAt(follower: NodeId, index: number): boolean;
  /**
   * Shortest recent time, by `clock`, in which a quorum has answered a heartbeat of this leader. 0
   * before the first answer, and if this node does not lead.
   */
  roundTripMs(): number;
  /** False: `step` ignores messages of this peer, since it is not a member and a member leads. */
  listensTo(from: NodeId): boolean;
  propose(data: readonly Uint8Array[]): ProposeResult;
  /**
   * Adds, promotes, demotes or removes members, several at once (thesis §4.3), one change at a
   * time.
   *
   * A leader that removes or demotes itself leads until C_new is committed. Then it transfers
   * leadership to the most up-to-date voter and steps down, within `electionTicks`. Until then its
   * process must run.
   *
   * Promote only learners whose `match` has reached the configuration that made them learners. A
   * replica without a configuration does not vote, and the next election may need its vote.
   */
  proposeConfig(change: ConfigurationChange): ProposeConfigResult;
  /** Appends an empty entry, and returns its index. Null on a follower, and during a transfer. */
  proposeNoop(): number | null;
  /**
   * Confirms leadership for a read. The result is a ReadState with this token. Tokens grow, and
   * each is used once.
   *
   * The index of the result is null as soon as no leader, or another leader, is known. Then ask
   * again when the soft state names a leader, not at once.
   */
  readIndex(token: number): void;
  /**
   * Transfers leadership; `to` null: to the most up-to-date voter. False if there is no successor
   * or this node does not lead.
   */
  transferLeadership(to: NodeId | null): boolean;
  /**
   * Reports that the process of `id` has certainly ended, since it refused a new connection. A hint
   * only: see docs/adr/README.md, D10.
   */
  peerLost(id: NodeId): void;
  /**
   * Reports the peers to which this node is linked. A follower that has heard no leader since its
   * start does not wait for the election timeout once they are a quorum. A hint only.
   */
  peersLinked(ids: readonly NodeId[]): void;
  /**
   * Reports that the link to `id` dropped frames. Appends in flight may be lost, so the leader
   * probes again.
   */
  peerUnreachable(id: NodeId): void;
  /** Reports the end of a snapshot stream to `to`. `index` is that of the snapshot. */
  snapshotSent(to: NodeId, index: number, ok: boolean): void;
  hasReady(): boolean;
  ready(): Ready;
  /** Reports that the write of Ready `seq`, and of all before it, is on disk. */
  persisted(seq: number): void;
  /** Reports that the state machine has applied everything up to `index`; in memory is enough. */
  applied(index: number): void;
  /**
   * Reports that the driver has compacted the stored log: entries up to and including `index` are
   * gone.
   */
  compacted(index: number): void;
  /**
   * While on, this node leaves elections to the others: it ignores TimeoutNow, and campaigns only
   * if there is no leader for several election time-outs. It votes and appends as before.
   */
  standBack(isOn: boolean): void;
  /**
   * Replaces the applied state by the snapshot of any member, whose term was `senderTerm`. The next
   * Ready has it as `restored`, or as `snapshot` if the log lacks its entry. Returns false, and
   * changes nothing, if the snapshot is older than the applied state or this node cannot take it.
   */
  restore(snapshot: SnapshotMeta, senderTerm: number): boolean;
  /** Configuration in force at an applied index, which must be at least firstIndex - 1. */
  configurationAt(index: number): Configuration;
  status(): RaftStatus;
}
