/**
 * Sends Appends to followers and handles their responses (Raft §5.3; flow control as in
 * etcd-io/raft).
 */
import { invariant } from '../errors.ts';
import { tryTransfer } from './leader.ts';
import type { Leadership } from './leadership.ts';
import type { Progress } from './progress.ts';
import { advance } from './reconfiguration.ts';
import type { RaftState } from './state.ts';
import type { Append, AppendResponse, Entry, NodeId } from './types.ts';

const NO_ENTRIES: readonly Entry[] = [];

/**
 * Limit of empty Appends that tell a follower a new commit index, for each tick. They inform an
 * idle follower at once. Under load the next entries carry the commit index anyway, and the next
 * tick sends what is missing.
 */
const MAX_COMMIT_NOTICES_PER_TICK = 2;
/** After this many back-to-back proposals, the next one is expected to carry the commit index. */
const BUSY_PROPOSALS = 4;

/**
 * Whether to announce a new commit index without entries. The leader applies the committed entries
 * first, because that may let it append the next ones. A notice does not wait longer than a tick.
 */
function wantsNotice(state: RaftState, leadership: Leadership, progress: Progress): boolean {
  if (progress.sentCommit >= state.commit) return false;
  if (progress.isNoticeDue) return true;
  if (progress.commitNotices >= MAX_COMMIT_NOTICES_PER_TICK) return false;
  return leadership.backToBackProposals < BUSY_PROPOSALS && state.applying.applied >= state.commit;
}

function wantsAppend(state: RaftState, leadership: Leadership, progress: Progress): boolean {
  if (progress.state === 'snapshot') return false;
  if (progress.state === 'probe') return !progress.paused;
  if (progress.checkDue) return true;
  if (progress.next <= state.log.lastIndex) return !progress.inflights.full;
  return wantsNotice(state, leadership, progress);
}

export function hasAppends(state: RaftState, leadership: Leadership): boolean {
  if (!leadership.appendsDue) return false;
  for (const progress of leadership.progress.values()) if (wantsAppend(state, leadership, progress)) return true;
  leadership.appendsDue = false;
  return false;
}

/**
 * Builds the Appends. Called when a Ready is built, so proposals of one turn leave in one Append.
 */
export function buildAppends(state: RaftState, leadership: Leadership): void {
  if (!leadership.appendsDue) return;
  leadership.appendsDue = false;
  let shared = NO_ENTRIES;
  for (const progress of leadership.progress.values()) {
    // The loop ends: each call advances `next`, fills the window, pauses the probe or uses up a
    // commit notice.
    while (wantsAppend(state, leadership, progress)) shared = sendAppend(state, progress, shared);
  }
}

/**
 * Sends one Append. `shared` are the entries sent last: followers in step get the same array, which
 * is encoded once.
 */
function sendAppend(state: RaftState, progress: Progress, shared: readonly Entry[]): readonly Entry[] {
  const { log, options } = state;
  const prevIndex = progress.next - 1;
  const prevTerm = log.term(prevIndex);
  if (prevTerm === undefined) {
    requestSnapshot(state, progress);
    return shared;
  }
  let entries = NO_ENTRIES;
  if (progress.next <= log.lastIndex && !progress.inflights.full) {
    if (shared.length > 0 && shared[0]!.index === progress.next) entries = shared;
    else entries = log.slice(progress.next, log.lastIndex + 1, options.maxAppendBytes);
    if (entries.length === 0) {
      requestSnapshot(state, progress);
      return shared;
    }
  }
  const notice = entries.length === 0 && progress.state === 'replicate' && !progress.checkDue;
  const append: Append = {
    type: 'Append',
    from: state.id,
    to: progress.id,
    term: state.term,
    prevIndex,
    prevTerm,
    commit: state.commit,
    entries,
    ...(notice ? { notice } : {}),
  };
  state.send(append);
  let bytes = 0;
  for (const entry of entries) bytes += entry.data.length;
  if (notice) progress.commitNotices++;
  // A vouch is ahead of the commit index, but may be lost if the follower needs a probe.
  progress.sentCommit = Math.max(state.commit, progress.state === 'probe' ? 0 : progress.sentCommit);
  progress.isNoticeDue = false;
  progress.sent(entries.length, prevIndex + entries.length, bytes, state.ticks);
  return entries.length === 0 ? shared : entries;
}

/**
 * Requests a snapshot for a follower whose next entries are compacted. No snapshot is streamed to a
 * follower without recent contact: the leader probes again when it answers.
 */
function requestSnapshot(state: RaftState, progress: Progress): void {
  if (state.ticks - progress.lastContactTick < state.options.electionTicks) {
    progress.becomeSnapshot();
    state.snapshotRequests.push({ to: progress.id, term: state.term });
    return;
  }
  progress.becomeProbe();
  progress.paused = true;
  progress.awaitingTick = state.ticks;
}

export function onAppendResponse(state: RaftState, leadership: Leadership, response: AppendResponse): void {
  const progress = leadership.progress.get(response.from);
  if (progress === undefined) return;
  progress.lastContactTick = state.ticks;
  leadership.appendsDue = true;
  if (response.rejected) {
    progress.backTo(response.index, guessMatch(state, response));
    return;
  }
  if (response.index > state.log.lastIndex) {
    invariant(
      false,
      `Node ${progress.id} acknowledged entry ${response.index}, but the leader's log ends at ${state.log.lastIndex}`,
    );
  }
  const advanced = progress.advanceTo(response.index);
  if (advanced) progress.awaitingTick = state.ticks;
  if (progress.state === 'replicate') {
    progress.inflights.freeTo(response.index);
  } else if (progress.state === 'probe') {
    // A response without news still ends probing, since the logs match at `match`. Exception: if
    // the entries after `match` are compacted, it is a late response while the follower installs a
    // snapshot.
    const meets = response.index === progress.match && progress.match + 1 >= state.log.firstIndex;
    if (advanced || meets) progress.becomeReplicate();
  } else if (advanced && progress.match + 1 >= state.log.firstIndex) {
    // The log reaches the follower again, whatever the state of the snapshot stream.
    progress.becomeReplicate();
  }
  if (!advanced) return;
  tryTransferTo(state, leadership, progress.id);
  advance(state, leadership);
}

function tryTransferTo(state: RaftState, leadership: Leadership, id: NodeId): void {
  if (leadership.transferTo === id) tryTransfer(state, leadership);
}

/**
 * Guesses the last index at which the logs could match.
 *
 * The follower offers its last entry whose term is not above that of the refused entry. Entries of
 * the leader with a higher term than the offered one cannot be in the follower's log. Both steps
 * skip a whole term at once (§5.3, end; etcd `findConflictByTerm`).
 */
function guessMatch(state: RaftState, response: AppendResponse): number {
  const { log } = state;
  const lowest = log.firstIndex - 1;
  const highest = Math.min(response.hintIndex, log.lastIndex);
  if (highest < lowest || response.hintTerm === 0) return highest;
  return log.lastIndexUpToTerm(lowest, highest, response.hintTerm);
}

/**
 * Returns to probing, since the link dropped frames and Appends may be lost. A follower in state
 * `probe` is left to the next heartbeat.
 */
export function onPeerUnreachable(leadership: Leadership, id: NodeId): void {
  const progress = leadership.progress.get(id);
  if (progress === undefined || progress.state !== 'replicate') return;
  progress.becomeProbe();
  leadership.appendsDue = true;
}

export function onSnapshotSent(state: RaftState, leadership: Leadership, to: NodeId, index: number, ok: boolean): void {
  const progress = leadership.progress.get(to);
  if (progress === undefined || progress.state !== 'snapshot') return;
  invariant(!ok || index <= state.log.lastIndex, `A snapshot at ${index} is beyond the log, ${state.log.lastIndex}`);
  progress.snapshotEnded(index, ok);
  progress.awaitingTick = state.ticks;
}
