/**
 * Handles the messages of a leader: appends, heartbeats, snapshots (Raft §5.3, §7) and responses to
 * read requests.
 */
import { invariant } from '../errors.ts';
import { commitAsLeader } from './leader.ts';
import { commitPair } from './pair-commit.ts';
import type { RaftState } from './state.ts';
import type { Append, Heartbeat, InstallSnapshot, NodeId, ReadIndexResponse, SnapshotMeta } from './types.ts';

export function onAppend(state: RaftState, message: Append): void {
  const { prevIndex, prevTerm, entries } = message;
  state.recordLeaderContact(message.from);
  if (entries.length > 0 && entries[0]!.index !== prevIndex + 1) {
    invariant(false, `An Append after ${prevIndex} starts with entry ${entries[0]!.index}`);
  }
  const lastNew = prevIndex + entries.length;
  // Entries up to the commit index match without a check (log matching and leader completeness,
  // §5.3 and §5.4).
  const matching = Math.max(0, state.commit - prevIndex);
  if (matching > entries.length) {
    if (message.notice !== true) accept(state, message.from, state.commit);
    return;
  }
  if (matching === 0) {
    if (!state.log.matches(prevIndex, prevTerm)) {
      reject(state, message);
      return;
    }
  } else if (!state.log.matches(state.commit, entries[matching - 1]!.term)) {
    invariant(false, `Committed entry ${state.commit} differs from that of the leader of term ${message.term}`);
  }
  let offset = matching;
  if (prevIndex < state.log.lastIndex) {
    while (offset < entries.length && state.log.matches(entries[offset]!.index, entries[offset]!.term)) offset++;
    // Only a conflict may cut the log. An older, shorter Append must not (§5.3: "if an existing
    // entry conflicts").
    if (offset < entries.length && entries[offset]!.index <= state.log.lastIndex)
      state.truncate(entries[offset]!.index);
  }
  if (offset < entries.length) {
    state.append(entries, offset);
    if (state.log.lastTerm > message.term) {
      invariant(false, `An entry of term ${state.log.lastTerm} came in term ${message.term}`);
    }
  }
  state.commitTo(Math.min(message.commit, lastNew));
  if (message.vouches === true) {
    state.vouchedIndex = Math.max(state.vouchedIndex, prevIndex);
    commitPair(state);
  }
  if (message.notice !== true) accept(state, message.from, lastNew);
}

/**
 * Acknowledges that the log matches the leader's up to `index`. The response leaves when that part
 * is on disk.
 */
function accept(state: RaftState, to: NodeId, index: number): void {
  const { id, term } = state;
  const response = {
    type: 'AppendResponse',
    from: id,
    to,
    term,
    rejected: false,
    index,
    hintIndex: 0,
    hintTerm: 0,
  } as const;
  if (index <= state.log.persisted) state.send(response);
  else state.sendAfterPersist(response);
}

function reject(state: RaftState, message: Append): void {
  const { id, term, log } = state;
  const { from: to, prevIndex: index, prevTerm } = message;
  const highest = Math.min(index, log.lastIndex);
  // Committed entries match, so the hint is never below them.
  const hintIndex = Math.max(state.commit, log.lastIndexUpToTerm(state.commit, highest, prevTerm));
  const hintTerm = log.term(hintIndex) ?? 0;
  state.send({ type: 'AppendResponse', from: id, to, term, rejected: true, index, hintIndex, hintTerm });
}

export function onHeartbeat(state: RaftState, message: Heartbeat): void {
  const { from: to, round } = message;
  state.recordLeaderContact(to);
  state.commitTo(message.commit);
  const { id, term, commit, log } = state;
  const response = { type: 'HeartbeatResponse', from: id, to, term, round } as const;
  // The commit index alone would not do: after a restart, it may be below an acknowledged entry.
  const storedIndex = Math.max(commit, log.persisted);
  state.send(storedIndex < log.lastIndex ? { ...response, storedIndex } : response);
}

/**
 * Installs a snapshot that is complete and checked. Its content is committed, so a follower also
 * accepts it from the leader of an older term. So a long transfer survives a change of leaders.
 */
export function onInstallSnapshot(state: RaftState, message: InstallSnapshot): void {
  if (message.term === state.term) state.recordLeaderContact(message.from);
  const { snapshot } = message;
  const { index, term } = snapshot;
  if (index > state.commit) {
    // If the log has the same entry at that index, it holds all that the snapshot covers, and
    // perhaps more (§7).
    if (state.log.matches(index, term)) state.commitTo(index);
    else install(state, snapshot);
  }
  accept(state, message.from, Math.max(index, state.commit));
}

/**
 * Replaces a damaged state by the snapshot of another member. If the log has the snapshot's entry,
 * the whole log stays: the entries after it were acknowledged, and may be committed by that.
 *
 * The snapshot is committed in a term up to `senderTerm`. So the leader of this node's term has its
 * entry, unless the sender is in a later term.
 */
export function restore(state: RaftState, snapshot: SnapshotMeta, senderTerm: number): boolean {
  const { index, term } = snapshot;
  if (senderTerm > state.term || index < state.applying.applied) return false;
  if (state.log.matches(index, term)) {
    // The donor may have committed a vouched entry before this leader.
    if (state.leadership === null) state.commitTo(index);
    else if (index > state.commit) commitAsLeader(state, state.leadership, index);
    state.applying.skipTo(index);
    state.restored = snapshot;
  } else if (state.role === 'follower') install(state, snapshot);
  else return false;
  // The leader may be waiting for the end of a snapshot of its own.
  if (state.role === 'follower' && state.leader !== null) accept(state, state.leader, state.commit);
  return true;
}

function install(state: RaftState, snapshot: SnapshotMeta): void {
  const { index, term, configuration } = snapshot;
  invariant(index > state.commit, `A snapshot at ${index} would replace newer state (${state.commit})`);
  invariant(term <= state.term, `A snapshot of term ${term} came in term ${state.term}`);
  // After the cut, only the committed part of the old log is still valid.
  const kept = Math.min(state.log.persisted, state.commit);
  state.writes.clip(kept);
  state.log.reset(index, term, kept);
  state.configurations.reset(index, configuration);
  state.applying.skipTo(index);
  state.commitTo(index);
  state.snapshot = snapshot;
}

export function onReadIndexResponse(state: RaftState, message: ReadIndexResponse): void {
  // The response is from before a restart, or from a node that no longer leads: it may answer
  // another read.
  if (message.bootEpoch !== state.options.bootEpoch || message.from !== state.leader) return;
  const { token, index } = message;
  if (index !== null && message.isVouched !== true) state.releaseHeldReads(token, index);
  const tokens = index === null ? state.followerReads.refused(token) : state.followerReads.answered(token);
  for (const released of tokens) {
    if (index !== null && message.isVouched === true) state.releaseRead(released, index);
    else state.readStates.push({ token: released, index });
  }
}

/** Sends one request for all reads of this turn. Called when a Ready is built. */
export function sendReadRequests(state: RaftState): void {
  if (state.followerReads.wantsRequest) requestRead(state, state.followerReads.take(state.ticks));
}

/** Repeats overdue read requests, since requests and responses can be lost. */
export function tickReads(state: RaftState): void {
  const { electionTicks, heartbeatTicks } = state.options;
  const token = state.followerReads.takeOverdue(state.ticks, Math.max(heartbeatTicks, electionTicks >> 2));
  if (token !== null) requestRead(state, token);
}

function requestRead(state: RaftState, token: number): void {
  const { id, term, leader, options } = state;
  invariant(leader !== null && leader !== id, 'A read request needs a known leader');
  const { bootEpoch } = options;
  state.send({ type: 'ReadIndexRequest', from: id, to: leader, term, bootEpoch, token });
}
