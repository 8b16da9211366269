/**
 * The work of a leader: taking office, heartbeats, check-quorum, proposals, reads, and leadership
 * transfer. Replication is in replication.ts.
 */
import { NO_BYTES } from '../base/bytes.ts';
import { invariant } from '../errors.ts';
import { isVoter, members } from './configuration.ts';
import { Leadership } from './leadership.ts';
import { isQuorumWith, probeForReads, readableIndex } from './pair-commit.ts';
import type { Progress } from './progress.ts';
import { quorumIndex } from './quorum.ts';
import type { PendingRead } from './read-index.ts';
import type { RaftState } from './state.ts';
import type { Entry, Heartbeat, HeartbeatResponse, NodeId, ProposeResult, ReadIndexRequest } from './types.ts';

/** Longest time from a commit to a proposal of a caller that writes again when it is answered. */
const BACK_TO_BACK_MS = 2;

export function becomeLeader(state: RaftState): void {
  invariant(state.role === 'candidate', `A ${state.role} was elected`);
  invariant(state.writes.term === state.term, `Leader of term ${state.term} before the term is on disk`);
  state.role = 'leader';
  state.setLeader(state.id);
  state.votes.clear();
  state.failedElections = 0;
  state.ticksSinceLeader = Infinity;
  const { lastIndex } = state.log;
  const { current, currentIndex, previous } = state.configurations;
  state.leadership = new Leadership(state.options, current, state.log, state.ticks);
  // The leader that removed a member may have failed before it could tell that member.
  if (previous !== null) state.leadership.followRemoved(members(previous), currentIndex);
  // The first entry of its own term. Only with it may a leader commit inherited entries (§5.4.2,
  // figure 8) and know the commit index (§6.4). It also announces the new leader at once.
  state.append([{ index: lastIndex + 1, term: state.term, kind: 'noop', data: NO_BYTES }]);
}

/**
 * Commits what a quorum has on disk, if that is an entry of this term; all earlier entries are
 * committed with it (Raft §5.3, §5.4.2). Returns whether the commit index grew.
 */
export function advanceCommit(state: RaftState, leadership: Leadership): boolean {
  const index = quorumIndex(state.configuration, leadership.matchOf);
  if (index <= state.commit || index < leadership.firstIndex) return false;
  commitAsLeader(state, leadership, index);
  leadership.committedInTerm = true;
  leadership.committedAtMs = state.nowMs;
  return true;
}

export function commitAsLeader(state: RaftState, leadership: Leadership, index: number): void {
  const wasVouched = leadership.vouchedIndex > state.commit;
  state.commitTo(index);
  leadership.uncommitted.committed(index);
  leadership.commitLag.committed(index, state.nowMs);
  if (leadership.vouchedIndex > index) leadership.commitLag.stored(leadership.vouchedIndex, state.nowMs);
  leadership.vouchedReads.committed(index);
  leadership.appendsDue = true;
  // Reads may wait for this index at followers that have got no vouch.
  if (wasVouched) announceCommit(state, leadership);
}

/** Sends the commit index with the next Ready to every follower that lacks it. */
export function announceCommit(state: RaftState, leadership: Leadership): void {
  for (const progress of leadership.progress.values()) requestNotice(leadership, progress, state.commit);
}

function requestNotice(leadership: Leadership, progress: Progress | undefined, index: number): void {
  if (progress === undefined || progress.sentCommit >= index) return;
  progress.isNoticeDue = true;
  leadership.appendsDue = true;
}

// -------------------------------------------------------------------------------------------------
// Ticks

export function tickLeader(state: RaftState, leadership: Leadership): void {
  const { electionTicks, heartbeatTicks } = state.options;
  if (isOutrun(state, leadership)) {
    // The leader can still send, so it spares the others their election time-out.
    const successor = bestSuccessor(state, leadership);
    if (successor !== null) sendTimeoutNow(state, successor);
    state.becomeFollower(state.term, null);
    return;
  }
  // Check-quorum: followers that do not answer may have elected another leader (thesis §6.2).
  const quorumContactTick = lastQuorumContact(state, leadership);
  if (state.ticks - Math.max(quorumContactTick, leadership.quorumSinceTick) >= electionTicks) {
    state.becomeFollower(state.term, null);
    return;
  }
  if (leadership.transferTo !== null && ++leadership.transferElapsed >= electionTicks) leadership.transferTo = null;
  for (const progress of leadership.progress.values()) progress.commitNotices = 0;
  announceCommit(state, leadership);
  probeForReads(state, leadership);
  if (++leadership.heartbeatElapsed < heartbeatTicks) return;
  leadership.heartbeatElapsed = 0;
  leadership.heartbeatDue = true;
  // Repeats a TimeoutNow that may have been lost. A second one does no harm, since the successor is
  // in a later term by then.
  tryTransfer(state, leadership);
}

/**
 * Whether the leader's disk has stalled, and a quorum may do better without this node. A sole voter
 * keeps leading, and so does a leader whose followers wait for the same storage system: no election
 * could succeed, and the leader still serves reads.
 *
 * Acknowledgements from before the stall prove nothing about the followers' disks. So the leader
 * appends a no-op after half an election time-out. The other half passes after a quorum has written
 * it, because disks that resume together do not finish in the same tick.
 */
function isOutrun(state: RaftState, leadership: Leadership): boolean {
  const { log, options, ticks } = state;
  const halfTicks = Math.ceil(options.electionTicks / 2);
  if (state.writes.stalledTicks(ticks) < halfTicks) {
    leadership.outrunTicks = 0;
    return false;
  }
  if (leadership.diskProbeIndex <= log.persisted) {
    leadership.diskProbeIndex = appendNoop(state, leadership);
  }
  const mayWrite = (id: NodeId): number => {
    const progress = leadership.progress.get(id);
    if (progress === undefined) return 0;
    // Another leader may reach a silent follower, or send the snapshot that this disk withholds.
    const isUnknown = progress.state === 'snapshot' || ticks - progress.lastContactTick >= options.electionTicks;
    return isUnknown || progress.match >= leadership.diskProbeIndex ? 1 : 0;
  };
  leadership.outrunTicks = quorumIndex(state.configuration, mayWrite) === 1 ? leadership.outrunTicks + 1 : 0;
  return leadership.outrunTicks >= halfTicks && state.diskStalled;
}

/** Returns the tick of the last contact with a majority. */
export function lastQuorumContact(state: RaftState, leadership: Leadership): number {
  return quorumIndex(
    state.configuration,
    (id) => (id === state.id ? state.ticks : (leadership.progress.get(id)?.lastContactTick ?? -Infinity)),
    -Infinity,
  );
}

// -------------------------------------------------------------------------------------------------
// Heartbeats and reads

export function wantsRound(leadership: Leadership): boolean {
  const { heartbeatDue, committedInTerm, reads } = leadership;
  return heartbeatDue || (committedInTerm && reads.wantsRound(leadership.maxReadRounds));
}

/**
 * Sends one round of heartbeats, which also confirms the waiting reads. Called when a Ready is
 * built, so all reads of a turn share it.
 */
export function sendRound(state: RaftState, leadership: Leadership): void {
  const { configuration } = state;
  const all = leadership.heartbeatDue;
  leadership.heartbeatDue = false;
  const round = ++state.round;
  for (const progress of leadership.progress.values()) {
    // Only voters can confirm reads. Other followers get the periodic rounds.
    if (!all && !isVoter(configuration, progress.id)) continue;
    // Never above the index that the follower is known to have: it commits this index without a
    // check.
    const commit = Math.min(progress.match, state.commit);
    progress.sentCommit = Math.max(progress.sentCommit, commit);
    progress.noteRemovalSent(commit, round);
    const heartbeat: Heartbeat = {
      type: 'Heartbeat',
      from: state.id,
      to: progress.id,
      term: state.term,
      commit,
      round,
    };
    state.send(heartbeat);
  }
  if (leadership.committedInTerm) leadership.reads.attach(round, readableIndex(state, leadership));
  leadership.roundSent(round, state.nowMs);
  // A single voter is its own quorum.
  confirmRounds(state, leadership);
}

export function confirmRounds(state: RaftState, leadership: Leadership): void {
  const confirmed = quorumIndex(state.configuration, (id) =>
    id === state.id ? state.round : (leadership.progress.get(id)?.ackedRound ?? 0),
  );
  for (const { round, index, reads } of leadership.reads.confirm(confirmed)) {
    for (const read of reads) confirmRead(state, leadership, read, index, round);
  }
  leadership.roundConfirmed(confirmed, state.nowMs);
}

/** `round` is a round of heartbeats that is sent after the read began. */
function confirmRead(state: RaftState, leadership: Leadership, read: PendingRead, index: number, round: number): void {
  if (index > state.commit) leadership.vouchedReads.add(read, index, round);
  if (read.from === null) state.releaseRead(read.token, index);
  else sendReadIndex(state, leadership, read.from, read, index);
}

/** Answers reads a second time, with the commit index, if the followers' reports allow that. */
function releaseVouchedReads(state: RaftState, leadership: Leadership): void {
  if (leadership.vouchedReads.isEmpty) return;
  for (const read of leadership.vouchedReads.takeReadableAt(state.commit)) {
    if (read.from === null) state.releaseHeldReads(read.token, state.commit);
    else sendReadIndex(state, leadership, read.from, read, state.commit);
  }
}

function sendReadIndex(state: RaftState, leadership: Leadership, to: NodeId, read: PendingRead, index: number): void {
  const { id, term } = state;
  const { bootEpoch, token } = read;
  const response = { type: 'ReadIndexResponse', from: id, to, term, bootEpoch, token, index } as const;
  state.send(index > state.commit ? { ...response, isVouched: true } : response);
  // The follower serves the read when it has applied this index.
  requestNotice(leadership, leadership.progress.get(to), index);
}

function addRead(state: RaftState, leadership: Leadership, read: PendingRead): void {
  if (!leadership.reads.add(read)) state.refuseRead(read.from, read.bootEpoch, read.token);
}

/**
 * Requests a read index for this node's own driver. Without a known leader, the result is null at
 * once.
 */
export function readIndex(state: RaftState, token: number): void {
  const { leadership, options } = state;
  if (leadership !== null) addRead(state, leadership, { from: null, bootEpoch: options.bootEpoch, token });
  else if (state.leader === null) state.readStates.push({ token, index: null });
  else state.followerReads.add(token);
}

/**
 * If this leader and the sender are a quorum, as in a group of three, the request replaces a round
 * of heartbeats: neither node had voted in a later term when the request was sent, so there was no
 * later leader. The reads are older than their request.
 */
export function onReadIndexRequest(state: RaftState, request: ReadIndexRequest): void {
  const { leadership } = state;
  const { from, bootEpoch, token } = request;
  const read = { from, bootEpoch, token };
  if (leadership === null) state.refuseRead(from, bootEpoch, token);
  else if (leadership.committedInTerm && isQuorumWith(state, from)) {
    confirmRead(state, leadership, read, readableIndex(state, leadership), state.round + 1);
    probeForReads(state, leadership);
  } else addRead(state, leadership, read);
}

export function onHeartbeatResponse(state: RaftState, leadership: Leadership, response: HeartbeatResponse): void {
  const progress = leadership.progress.get(response.from);
  if (progress === undefined) return;
  if (response.round > state.round) {
    invariant(false, `Node ${response.from} answered round ${response.round} before it was sent`);
  }
  progress.lastContactTick = state.ticks;
  // An Append seems lost if its response is missing for a whole heartbeat interval. Rounds for
  // reads come faster than that, and an Append that waits for a disk is not lost.
  if (state.ticks - progress.awaitingTick >= state.options.heartbeatTicks) {
    if (progress.state === 'probe' && progress.paused) {
      progress.paused = false;
      leadership.appendsDue = true;
    } else if (progress.state === 'replicate' && progress.inflights.count > 0) {
      progress.checkDue = true;
      progress.awaitingTick = state.ticks;
      leadership.appendsDue = true;
    }
  }
  if (response.round <= progress.ackedRound) return;
  progress.ackedRound = response.round;
  confirmRounds(state, leadership);
  if (response.storedIndex === undefined) return;
  leadership.vouchedReads.reported(response.from, response.round, response.storedIndex);
  releaseVouchedReads(state, leadership);
}

// -------------------------------------------------------------------------------------------------
// Proposals

/** Appends an empty entry, which shows whose disks work. Returns its index. */
export function appendNoop(state: RaftState, leadership: Leadership): number {
  const index = state.log.lastIndex + 1;
  leadership.appendsDue = true;
  state.append([{ index, term: state.term, kind: 'noop', data: NO_BYTES }]);
  return index;
}

/** Such a leader takes no commands: it only spreads its log, and hands over (ADR 0077). */
function isElectedWithoutVote({ configurations, id }: RaftState, leadership: Leadership): boolean {
  return configurations.currentIndex < leadership.firstIndex && !isVoter(configurations.current, id);
}

export function propose(state: RaftState, data: readonly Uint8Array[]): ProposeResult {
  const { leadership, log, term } = state;
  if (leadership === null) return { status: 'notLeader', leader: state.leader };
  if (leadership.transferTo !== null) return { status: 'refused', reason: 'transferring' };
  if (isElectedWithoutVote(state, leadership)) return { status: 'refused', reason: 'transferring' };
  let bytes = 0;
  for (const item of data) bytes += item.length;
  const inherited = state.commit < leadership.firstIndex - 1;
  if (!leadership.uncommitted.fits(bytes, inherited)) return { status: 'refused', reason: 'uncommittedBytes' };
  const firstIndex = log.lastIndex + 1;
  const entries: Entry[] = [];
  for (const item of data) entries.push({ index: firstIndex + entries.length, term, kind: 'command', data: item });
  log.append(entries);
  leadership.uncommitted.add(log.lastIndex, bytes);
  const isBackToBack = state.nowMs - leadership.committedAtMs <= BACK_TO_BACK_MS;
  leadership.backToBackProposals = isBackToBack ? leadership.backToBackProposals + 1 : 0;
  leadership.appendsDue = true;
  return { status: 'accepted', firstIndex, term };
}

// -------------------------------------------------------------------------------------------------
// Leadership transfer (thesis §3.10)

/**
 * Returns the voter with the longest matching log among those in contact; null if there is none.
 */
function bestSuccessor(state: RaftState, leadership: Leadership): NodeId | null {
  let best: NodeId | null = null;
  let bestMatch = -1;
  for (const id of state.configuration.voters) {
    const progress = leadership.progress.get(id);
    if (progress === undefined || state.ticks - progress.lastContactTick >= state.options.electionTicks) continue;
    if (progress.match > bestMatch) {
      best = id;
      bestMatch = progress.match;
    }
  }
  return best;
}

export function transferLeadership(state: RaftState, to: NodeId | null): boolean {
  const { leadership } = state;
  if (leadership === null) return false;
  const successor = to ?? bestSuccessor(state, leadership);
  // Never to a learner, nor to a voter that is being removed or demoted.
  if (successor === null || successor === state.id || !state.configuration.voters.includes(successor)) return false;
  if (leadership.transferTo === successor) return true;
  leadership.transferTo = successor;
  leadership.transferElapsed = 0;
  leadership.appendsDue = true;
  tryTransfer(state, leadership);
  return true;
}

/** Asks the successor to campaign as soon as it has the whole log. */
export function tryTransfer(state: RaftState, leadership: Leadership): void {
  const to = leadership.transferTo;
  if (to === null || leadership.progress.get(to)?.match !== state.log.lastIndex) return;
  sendTimeoutNow(state, to);
}

function sendTimeoutNow(state: RaftState, to: NodeId): void {
  state.send({ type: 'TimeoutNow', from: state.id, to, term: state.term });
}
