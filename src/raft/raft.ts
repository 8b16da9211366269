/**
 * Raft core of one node: a pure state machine.
 *
 * Messages, ticks and requests go in; a `Ready` with all effects comes out. The core has no access
 * to disk, network, clock or randomness except through its inputs. So the same inputs always give
 * the same outputs.
 *
 * Handlers, one file for each subject: election.ts, leader.ts, replication.ts, reconfiguration.ts,
 * follower.ts and pair-commit.ts. They act on the state in state.ts; ready.ts collects the effects.
 * The state is made of log.ts, writes.ts, applying.ts, progress.ts, read-index.ts, commit-lag.ts,
 * vouched-reads.ts and configuration.ts. change.ts and quorum.ts are calculations without state.
 *
 * @example
 * const raft = createRaft(options, log, initial);
 * raft.tick();                          // every tickMs
 * raft.step(message);                   // from a peer
 * raft.propose([command]);              // from a client
 * while (raft.hasReady()) {
 *   const ready = raft.ready();
 *   send(ready.messages);               // while the disk works …
 *   write(ready, () => {                // … one synced batch, in the order of seq
 *     raft.persisted(ready.seq);
 *     send(ready.messagesAfterPersist);
 *   });
 *   for (const entry of ready.committed) apply(entry);
 *   if (ready.committed.length > 0) raft.applied(ready.committed.at(-1).index);
 * }
 */
import { invariant, KvorumError } from '../errors.ts';
import {
  countOwnVote,
  onPeerLost,
  onPeersLinked,
  onTimeoutNow,
  onVoteRequest,
  onVoteResponse,
  refuseVote,
  tickElection,
} from './election.ts';
import { onAppend, onHeartbeat, onInstallSnapshot, onReadIndexResponse, restore, tickReads } from './follower.ts';
import {
  announceCommit,
  appendNoop,
  onHeartbeatResponse,
  onReadIndexRequest,
  propose,
  readIndex,
  tickLeader,
  transferLeadership,
} from './leader.ts';
import { awaitAt, commitPair, vouch } from './pair-commit.ts';
import { ticksUntilDue } from './quiet-ticks.ts';
import { ReadyBuilder } from './ready.ts';
import { advance, proposeConfig, tickReconfiguration } from './reconfiguration.ts';
import { onAppendResponse, onPeerUnreachable, onSnapshotSent } from './replication.ts';
import { RaftState } from './state.ts';
import type {
  Configuration,
  ConfigurationChange,
  InitialState,
  LogReader,
  Message,
  NodeId,
  ProposeConfigResult,
  ProposeResult,
  RaftCore,
  RaftOptions,
  RaftStatus,
  Ready,
  SnapshotMeta,
} from './types.ts';

/**
 * @throws KvorumError ERR_CONFIG if an option is invalid, ERR_INVARIANT if the stored state
 * contradicts itself.
 */
export function createRaft(options: RaftOptions, log: LogReader, initial: InitialState): RaftCore {
  checkOptions(options);
  return new Raft(new RaftState(options, log, initial));
}

function checkOptions(options: RaftOptions): void {
  const positive = [
    'electionTicks',
    'heartbeatTicks',
    'maxAppendBytes',
    'maxInflightMessages',
    'maxInflightBytes',
    'maxUncommittedBytes',
    'maxApplyBytes',
  ] as const;
  for (const name of positive) {
    if (!(options[name] > 0)) throw new KvorumError('ERR_CONFIG', `${name} must be positive, is ${options[name]}`);
  }
  if (options.heartbeatTicks >= options.electionTicks) {
    throw new KvorumError(
      'ERR_CONFIG',
      `heartbeatTicks (${options.heartbeatTicks}) must be less than electionTicks (${options.electionTicks})`,
    );
  }
}

class Raft implements RaftCore {
  readonly #state: RaftState;
  readonly #ready: ReadyBuilder;

  constructor(state: RaftState) {
    this.#state = state;
    this.#ready = new ReadyBuilder(state);
  }

  clock(nowMs: number): void {
    this.#state.nowMs = nowMs;
  }

  tick(): void {
    const state = this.#state;
    state.ticks++;
    if (state.leadership !== null) {
      tickLeader(state, state.leadership);
      if (state.leadership !== null) tickReconfiguration(state, state.leadership);
    } else {
      tickElection(state);
      tickReads(state);
    }
  }

  ticksUntilDue(): number {
    return ticksUntilDue(this.#state);
  }

  roundTripMs(): number {
    return this.#state.leadership?.roundTrip.ms ?? 0;
  }

  announceCommit(): void {
    const { leadership } = this.#state;
    if (leadership !== null) announceCommit(this.#state, leadership);
  }

  awaitAt(follower: NodeId, index: number): boolean {
    const { leadership } = this.#state;
    return leadership !== null && awaitAt(this.#state, leadership, follower, index);
  }

  step(message: Message): void {
    const state = this.#state;
    // Not for this node: addressed to the id that it had before its data was wiped, or an echo of
    // its own message.
    if (message.to !== state.id || message.from === state.id) return;
    if (!state.listensTo(message.from)) return;
    if (message.term < state.term) {
      answerStale(state, message);
      return;
    }
    if (message.term > state.term && !enterTerm(state, message)) return;
    dispatch(state, message);
  }

  listensTo(from: NodeId): boolean {
    return this.#state.listensTo(from);
  }

  propose(data: readonly Uint8Array[]): ProposeResult {
    return propose(this.#state, data);
  }

  proposeNoop(): number | null {
    const { leadership } = this.#state;
    return leadership === null || leadership.transferTo !== null ? null : appendNoop(this.#state, leadership);
  }

  proposeConfig(change: ConfigurationChange): ProposeConfigResult {
    return proposeConfig(this.#state, change);
  }

  readIndex(token: number): void {
    readIndex(this.#state, token);
  }

  transferLeadership(to: NodeId | null): boolean {
    return transferLeadership(this.#state, to);
  }

  peerLost(id: NodeId): void {
    const { leadership } = this.#state;
    if (leadership === null) onPeerLost(this.#state, id);
    else onPeerUnreachable(leadership, id);
  }

  peersLinked(ids: readonly NodeId[]): void {
    onPeersLinked(this.#state, ids);
  }

  peerUnreachable(id: NodeId): void {
    const { leadership } = this.#state;
    if (leadership !== null) onPeerUnreachable(leadership, id);
  }

  snapshotSent(to: NodeId, index: number, ok: boolean): void {
    const { leadership } = this.#state;
    if (leadership !== null) onSnapshotSent(this.#state, leadership, to, index, ok);
  }

  hasReady(): boolean {
    return this.#ready.hasReady();
  }

  ready(): Ready {
    return this.#ready.make();
  }

  persisted(seq: number): void {
    const state = this.#state;
    if (!state.writes.complete(seq, state.ticks)) return;
    state.log.persistTo(state.writes.lastIndex);
    countOwnVote(state);
    if (state.leadership !== null) advance(state, state.leadership);
    if (state.leadership !== null) vouch(state, state.leadership);
    else commitPair(state);
  }

  applied(index: number): void {
    const { applying, leadership, log } = this.#state;
    applying.done(index);
    // A follower reads no applied entry again, and a leader only those that a follower lacks.
    let unneeded = index;
    for (const { match } of leadership?.progress.values() ?? []) unneeded = Math.min(unneeded, match);
    log.release(unneeded);
    if (leadership !== null) leadership.appendsDue = true;
  }

  compacted(index: number): void {
    const { applying, configurations, log } = this.#state;
    invariant(index <= applying.applied, `Compaction up to ${index}, but only ${applying.applied} is applied`);
    log.compact(index);
    configurations.compact(index);
  }

  standBack(isOn: boolean): void {
    this.#state.standsBack = isOn;
  }

  restore(snapshot: SnapshotMeta, senderTerm: number): boolean {
    return restore(this.#state, snapshot, senderTerm);
  }

  configurationAt(index: number): Configuration {
    const { configurations, log } = this.#state;
    invariant(index >= log.firstIndex - 1, `The configuration at ${index} was compacted (${log.firstIndex})`);
    return configurations.at(index);
  }

  status(): RaftStatus {
    const { id, options, term, vote, role, leader, commit, log, applying, leadership, ticks } = this.#state;
    const { configuration, configurations, configurationCommitted, writes } = this.#state;
    return {
      id,
      term,
      vote,
      role,
      leader,
      commit,
      applied: applying.applied,
      firstIndex: log.firstIndex,
      lastIndex: log.lastIndex,
      persistedIndex: log.persisted,
      persistedTerm: writes.term,
      uncommittedBytes: leadership?.uncommitted.total ?? 0,
      followerCommits: this.#state.followerCommits,
      round: this.#state.round,
      isTransferring: leadership !== null && leadership.transferTo !== null,
      configuration,
      configurationIndex: configurations.currentIndex,
      configurationCommitted,
      progress: [...(leadership?.progress.values() ?? [])].map((progress) =>
        progress.status(ticks - progress.lastContactTick < options.electionTicks),
      ),
    };
  }
}

/**
 * Moves to the later term of `message` if the message calls for it. False: the message is fully
 * handled.
 */
function enterTerm(state: RaftState, message: Message): boolean {
  switch (message.type) {
    case 'VoteRequest':
      // Check-quorum and pre-vote together: a node that hears from a leader refuses the vote and
      // keeps its term (thesis §4.2.3).
      if (!message.transfer && state.hasLiveLeader) {
        refuseVote(state, message);
        return false;
      }
      // A pre-vote names the next term, which no node has entered yet.
      if (!message.preVote) state.becomeFollower(message.term, null);
      return true;
    case 'VoteResponse':
      // A granted pre-vote names that same future term; a refusal names the term of the voter.
      if (!(message.preVote && message.granted)) state.becomeFollower(message.term, null);
      return true;
    case 'Append':
    case 'Heartbeat':
    case 'InstallSnapshot':
    case 'TimeoutNow':
      state.becomeFollower(message.term, message.from);
      return true;
    default:
      state.becomeFollower(message.term, null);
      return true;
  }
}

/**
 * Answers a message of an earlier term, which has no other effect.
 *
 * The sender may have to learn that its term is over. With pre-vote and check-quorum, a node that
 * is ahead in term is never asked for its vote; if it did not answer, it would be cut off for good
 * (etcd does the same for `m.Term < r.Term`; etcd#8243, #8501).
 */
function answerStale(state: RaftState, message: Message): void {
  const { id, term } = state;
  const to = message.from;
  switch (message.type) {
    case 'VoteRequest':
      refuseVote(state, message);
      return;
    // These responses carry the new term and nothing else. Echoing an index or a round would be
    // dangerous: when they arrive, the receiver may be the leader of this very term. It may also
    // have restarted, and count rounds from the start again.
    case 'Append': {
      const empty = { rejected: true, index: 0, hintIndex: 0, hintTerm: 0 };
      state.send({ type: 'AppendResponse', from: id, to, term, ...empty });
      return;
    }
    case 'Heartbeat':
      state.send({ type: 'HeartbeatResponse', from: id, to, term, round: 0 });
      return;
    case 'ReadIndexRequest':
      state.refuseRead(to, message.bootEpoch, message.token);
      return;
    case 'InstallSnapshot':
      if (state.role === 'follower') onInstallSnapshot(state, message);
      return;
    default:
    // Responses to requests of an earlier term, and a TimeoutNow of an earlier leader. No node
    // waits for a reply to these.
  }
}

/**
 * Handles a message of the current term, or a pre-vote request or grant, which name the next term.
 */
function dispatch(state: RaftState, message: Message): void {
  const { leadership } = state;
  switch (message.type) {
    case 'VoteRequest':
      onVoteRequest(state, message);
      return;
    case 'VoteResponse':
      onVoteResponse(state, message);
      return;
    case 'Append':
      onAppend(state, message);
      return;
    case 'AppendResponse':
      if (leadership !== null) onAppendResponse(state, leadership, message);
      return;
    case 'Heartbeat':
      onHeartbeat(state, message);
      return;
    case 'HeartbeatResponse':
      if (leadership !== null) onHeartbeatResponse(state, leadership, message);
      return;
    case 'ReadIndexRequest':
      onReadIndexRequest(state, message);
      return;
    case 'ReadIndexResponse':
      onReadIndexResponse(state, message);
      return;
    case 'InstallSnapshot':
      onInstallSnapshot(state, message);
      return;
    case 'TimeoutNow':
      onTimeoutNow(state, message);
  }
}
