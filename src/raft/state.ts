/**
 * State of one node, and the operations that all handlers share: change the term,
 * follow a leader, commit, send.
 *
 * **Which message leaves when.** A Ready has two lists of messages. `messages` may leave while its
 * batch is being written; `messagesAfterPersist` only when that batch, and every earlier one, is on
 * disk. A message has to wait if its receiver could rely on something that this node would forget
 * in a crash:
 *
 * | message                | vouches for                 | leaves                                |
 * |------------------------|-----------------------------|---------------------------------------|
 * | VoteRequest            | own vote in the new term    | after persist                         |
 * | VoteResponse, granted  | the vote                    | after persist                         |
 * | AppendResponse, accept | entries up to `index`       | after persist; at once if the entries |
 * |                        |                             | are on disk already                   |
 * | Append, Heartbeat,     | leadership: own vote was on | at once: `becomeLeader` requires the  |
 * | TimeoutNow,            | disk before it was counted  | term on disk. Own entries need not be |
 * | ReadIndexResponse      |                             | (thesis §10.2.1): the leader counts   |
 * |                        |                             | itself only once they are             |
 * | Append that vouches    | entries up to `prevIndex`   | at once, as it follows their write    |
 * | VoteRequest, pre-vote  | nothing                     | at once                               |
 * | VoteResponse, pre-vote | nothing                     | at once                               |
 * | any refusal            | nothing but the term        | at once                               |
 * | HeartbeatResponse,     | nothing but the term: a     | at once                               |
 * | ReadIndexRequest       | read is safe if no quorum   |                                       |
 * |                        | has voted in a later term   |                                       |
 *
 * "At once" has one condition: the term of this node is on disk (`send`). While the term is being
 * written, messages wait for that write. So no peer ever receives a term that this node could
 * forget. Safety needs less than that; the rule costs one write for each term.
 */
import { invariant } from '../errors.ts';
import { Applying } from './applying.ts';
import { Configurations, isVoter } from './configuration.ts';
import type { Leadership } from './leadership.ts';
import { RaftLog } from './log.ts';
import { FollowerReads } from './read-index.ts';
import type {
  Configuration,
  Entry,
  HardState,
  InitialState,
  LogReader,
  Message,
  NodeId,
  RaftOptions,
  ReadState,
  SnapshotMeta,
  SnapshotRequest,
  SoftState,
} from './types.ts';
import { Writes } from './writes.ts';

export class RaftState {
  readonly options: RaftOptions;
  readonly id: NodeId;
  readonly log: RaftLog;
  readonly configurations: Configurations;
  readonly writes: Writes;
  readonly applying: Applying;
  readonly followerReads = new FollowerReads();

  term: number;
  vote: NodeId | null;
  commit: number;
  role: SoftState['role'] = 'follower';
  /** Leader of `term`; this node itself while it leads, null if unknown. */
  leader: NodeId | null = null;
  /** Not null exactly while `role` is leader. */
  leadership: Leadership | null = null;

  /** Highest index for which the leader of `term` has vouched (pair-commit.ts). */
  vouchedIndex = 0;
  /** See `RaftStatus.followerCommits`. */
  followerCommits = 0;
  /** Confirmed reads whose index is vouched for, but not known to be committed. */
  #heldReads: { readonly token: number; readonly index: number }[] = [];

  /** Ticks since the start. */
  ticks = 0;
  /** NaN until the driver sets the clock. */
  nowMs = Number.NaN;
  /**
   * Last heartbeat round that was sent. It keeps growing when leadership is lost and regained, so
   * an old response never matches a new round.
   */
  round = 0;

  // Elections (election.ts).
  electionElapsed = 0;
  electionTimeout = 0;
  /** Consecutive elections that this node started and did not win. */
  failedElections = 0;
  /** Ticks since the last message of a leader, in this term or an earlier one. */
  ticksSinceLeader = Infinity;
  votes = new Map<NodeId, boolean>();
  /** Ticks until the pre-vote that a crash hint caused; null for none. */
  crashHintIn: number | null = null;
  /** See `RaftCore.standBack`. */
  standsBack = false;
  /** Election time-outs that this node has let pass since it knew a leader, as it stands back. */
  passedTimeouts = 0;
  /** A candidate with an older log has asked for the vote, since this node last knew a leader. */
  blocksCandidate = false;

  // Content of the next Ready.
  messages: Message[] = [];
  messagesAfterPersist: Message[] = [];
  readStates: ReadState[] = [];
  snapshotRequests: SnapshotRequest[] = [];
  snapshot: SnapshotMeta | null = null;
  restored: SnapshotMeta | null = null;

  constructor(options: RaftOptions, reader: LogReader, initial: InitialState) {
    this.options = options;
    this.id = options.id;
    this.log = new RaftLog(reader, options.maxCachedBytes);
    this.configurations = new Configurations(initial.configurations);
    const { term, vote, commit } = initial.hardState;
    const { log } = this;
    invariant(log.lastTerm <= term, `The log ends in term ${log.lastTerm}, after the stored term ${term}`);
    invariant(commit <= log.lastIndex, `Commit index ${commit} is beyond the end of the stored log, ${log.lastIndex}`);
    invariant(
      initial.appliedIndex >= log.firstIndex - 1 && initial.appliedIndex <= log.lastIndex,
      `Applied index ${initial.appliedIndex} is outside the stored log [${log.firstIndex}, ${log.lastIndex}]`,
    );
    this.term = term;
    this.vote = vote;
    // Every applied entry was committed, although the stored commit index may be older.
    this.commit = Math.max(commit, initial.appliedIndex);
    this.writes = new Writes(term, vote);
    this.applying = new Applying(options.maxApplyBytes, initial.appliedIndex);
    this.resetElectionTimer();
  }

  get configuration(): Configuration {
    return this.configurations.current;
  }

  get configurationCommitted(): boolean {
    return this.configurations.currentIndex <= this.commit;
  }

  // -----------------------------------------------------------------------------------------------
  // Sending

  /** Sends `message` at once, or after the next write if its term is not on disk yet. */
  send(message: Message): void {
    if (this.writes.term === this.term) this.messages.push(message);
    else this.messagesAfterPersist.push(message);
  }

  sendAfterPersist(message: Message): void {
    this.messagesAfterPersist.push(message);
  }

  // -----------------------------------------------------------------------------------------------
  // Following

  /**
   * Becomes a follower in `term`, which is the current or a later one. `leader` is null if unknown.
   */
  becomeFollower(term: number, leader: NodeId | null): void {
    invariant(term >= this.term, `Term ${this.term} would fall back to ${term}`);
    const wasFollower = this.role === 'follower';
    if (term > this.term) this.enterTerm(term, null);
    this.#endLeadership();
    this.role = 'follower';
    this.votes.clear();
    this.setLeader(leader);
    // The election timer of a follower keeps running. Seeing a higher term is not granting a vote
    // (openraft#1220), and a node that cannot win must not delay the nodes that can. A node that
    // leaves another role starts a new, short timer, since no leader is known.
    if (!wasFollower) this.resetRetryTimer();
  }

  /** A vouch holds only in its term, because a later leader may replace the entry. */
  enterTerm(term: number, vote: NodeId | null): void {
    this.term = term;
    this.vote = vote;
    this.vouchedIndex = 0;
    this.#refuseHeldReads();
  }

  setLeader(leader: NodeId | null): void {
    if (leader === this.leader) return;
    this.leader = leader;
    this.crashHintIn = null;
    if (leader !== null) this.passedTimeouts = 0;
    if (leader !== null) this.blocksCandidate = false;
    for (const token of this.followerReads.drain()) this.readStates.push({ token, index: null });
    this.#refuseHeldReads();
  }

  /** Hands a confirmed read to the driver once `index` is committed, which it may never be. */
  releaseRead(token: number, index: number): void {
    (index <= this.commit ? this.readStates : this.#heldReads).push({ token, index });
  }

  /** Releases the held reads up to `token` at a lower index, which the leader has committed. */
  releaseHeldReads(token: number, index: number): void {
    if (this.#heldReads.length === 0) return;
    for (const read of this.#heldReads.splice(0)) {
      if (read.token <= token) this.readStates.push({ token: read.token, index });
      else this.#heldReads.push(read);
    }
  }

  #refuseHeldReads(): void {
    for (const { token } of this.#heldReads.splice(0)) this.readStates.push({ token, index: null });
  }

  #endLeadership(): void {
    const leadership = this.leadership;
    if (leadership === null) return;
    this.leadership = null;
    this.snapshotRequests = [];
    for (const read of leadership.reads.drain()) this.refuseRead(read.from, read.bootEpoch, read.token);
  }

  refuseRead(from: NodeId | null, bootEpoch: number, token: number): void {
    if (from === null) {
      this.readStates.push({ token, index: null });
      return;
    }
    const { id, term } = this;
    this.send({ type: 'ReadIndexResponse', from: id, to: from, term, bootEpoch, token, index: null });
  }

  /** Records that a message of the leader of `term` arrived. */
  recordLeaderContact(from: NodeId): void {
    if (this.leader !== null && this.leader !== from) {
      invariant(false, `Two leaders in term ${this.term}: ${this.leader} and ${from}`);
    }
    if (this.role !== 'follower') this.becomeFollower(this.term, from);
    this.setLeader(from);
    this.crashHintIn = null;
    this.ticksSinceLeader = 0;
    this.electionElapsed = 0;
    // After a failed election the time-out is a short one: return to the ordinary time-out.
    if (this.electionTimeout < this.options.electionTicks || this.failedElections > 0) this.resetElectionTimer();
  }

  /**
   * Whether this node has a live leader, and so must not vote for another node (check-quorum;
   * thesis §4.2.3). A crash hint makes this node forget its leader, which frees the vote.
   */
  get hasLiveLeader(): boolean {
    if (this.role === 'leader') return true;
    return this.leader !== null && this.ticksSinceLeader < this.options.electionTicks;
  }

  /**
   * Whether `step` accepts messages of this peer.
   *
   * A leader accepts messages of members only. So does a replica that hears from a leader which it
   * knows as a member. Other peers need no more than the cluster secret to send messages, and could
   * depose the leader.
   *
   * Without such a leader, a replica accepts messages of every peer: the leader may be a member
   * that was added while this replica was away, and only that leader can tell. Leaders repeat their
   * messages, so nothing is lost by ignoring the earlier ones.
   */
  listensTo(from: NodeId): boolean {
    const { configurations, leader, leadership } = this;
    if (configurations.includes(from)) return true;
    // A removed member is listened to until it knows about its removal.
    if (leadership !== null) return leadership.progress.has(from);
    return leader === null || !configurations.includes(leader) || this.ticksSinceLeader >= this.options.electionTicks;
  }

  // -----------------------------------------------------------------------------------------------
  // Timers. They decide when a node asks for votes, never how it answers: every value is safe.

  /**
   * Starts the election timer of a follower: random in [electionTicks, 2·electionTicks) (Raft
   * §5.2).
   */
  resetElectionTimer(): void {
    const { electionTicks, random } = this.options;
    this.failedElections = 0;
    this.electionElapsed = 0;
    this.electionTimeout = electionTicks + Math.floor(random() * electionTicks);
  }

  /**
   * Starts the timer after an election that was not won: random in [electionTicks/4,
   * electionTicks/2).
   *
   * It may be shorter than the election time-out of a follower, since there is no leader to
   * disturb. The next step is a pre-vote, which changes no term, and which every node refuses that
   * hears from a leader.
   *
   * The range doubles with every failure, up to the ordinary time-out. So an election succeeds even
   * if a slow disk or network takes longer than the first range for a vote.
   */
  resetRetryTimer(): void {
    const { electionTicks, random } = this.options;
    const quarter = Math.max(1, Math.floor(electionTicks / 4));
    const base = Math.min(electionTicks, quarter * 2 ** Math.min(this.failedElections, 16));
    this.electionElapsed = 0;
    this.electionTimeout = base + Math.floor(random() * base);
  }

  /**
   * Whether this node may campaign: it is a voter, and its log on disk is not older than its
   * snapshot.
   */
  get promotable(): boolean {
    return this.#mayBeNeeded && this.log.persisted >= this.log.firstIndex - 1;
  }

  /**
   * Whether an election may need this node as its winner.
   *
   * That holds for a voter of the current configuration. It also holds for a voter of the previous
   * configuration as long as the current one is not known to be committed. The entry that removes
   * this node may be in its own log only. Then no other node can be elected (thesis §4.2.2 and
   * figure 4.6: the leader of two nodes removes itself and fails). Its own vote does not count in
   * that case, since it is in no set of voters.
   *
   * It also holds for a learner that has refused a candidate with an older log. An uncommitted
   * entry makes the learner a voter for that candidate, which may in turn block all others. The
   * learner needs a quorum of the voters like any candidate, and then hands over (ADR 0077).
   */
  get #mayBeNeeded(): boolean {
    const { current, previous } = this.configurations;
    if (isVoter(current, this.id)) return true;
    if (this.blocksCandidate && current.learners.includes(this.id)) return true;
    return !this.configurationCommitted && previous !== null && isVoter(previous, this.id);
  }

  /**
   * Whether this node may grant votes: from the first configuration in its log that has it as a
   * member.
   *
   * Learners may vote, too: the entry that makes the learner a voter may be in the log of the
   * candidate only. A replica without such a configuration is new, or has lost its log and
   * forgotten its votes.
   */
  get mayVote(): boolean {
    return this.configurations.includes(this.id);
  }

  /**
   * Whether the disk has not finished a write for an election time-out. Such a node must not
   * campaign.
   */
  get diskStalled(): boolean {
    return this.writes.stalledTicks(this.ticks) >= this.options.electionTicks;
  }

  // -----------------------------------------------------------------------------------------------
  // The log and the commit index

  /** Appends entries that the log does not have. Configurations among them take effect at once. */
  append(entries: readonly Entry[], offset = 0): void {
    this.log.append(entries, offset);
    for (let i = offset; i < entries.length; i++) {
      if (entries[i]!.kind === 'config') this.configurations.append(entries[i]!);
    }
  }

  truncate(from: number): void {
    invariant(from > this.commit, `Entry ${from} is committed (up to ${this.commit}) and would be cut off`);
    this.log.truncate(from);
    this.writes.clip(from - 1);
    this.configurations.truncate(from);
  }

  commitTo(index: number): void {
    if (index <= this.commit) return;
    if (index > this.log.lastIndex) {
      invariant(false, `Commit index ${index} is beyond the end of the log, ${this.log.lastIndex}: was the log lost?`);
    }
    this.commit = index;
    if (this.#heldReads.length === 0) return;
    for (const read of this.#heldReads.splice(0)) this.releaseRead(read.token, read.index);
  }

  /**
   * Last index that may be applied: committed, and on this node's own disk.
   *
   * Other nodes can commit an entry before this node has written it. Applying it then would
   * contradict nothing, but the state (and a snapshot of it) would be ahead of the log. After a
   * crash, every reader of both would have to handle that. Waiting costs at most one write.
   */
  get applicable(): number {
    return Math.min(this.commit, this.log.persisted);
  }

  get hardState(): HardState {
    return { term: this.term, vote: this.vote, commit: this.commit };
  }
}
