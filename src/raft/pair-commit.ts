/**
 * Lets a follower commit by itself, where it is a quorum with the leader (ADR 0092).
 *
 * The leader *vouches* for an index: it tells such followers that the entry is on its own disk. The
 * entry is committed once it is on the follower's disk too, one round trip before the leader could
 * say so. A follower may therefore be ahead of the leader, and reads wait for vouched entries,
 * unless no follower has stored them (vouched-reads.ts).
 */
import { isJoint } from './change.ts';
import type { Leadership } from './leadership.ts';
import { quorumIndex } from './quorum.ts';
import type { RaftState } from './state.ts';
import type { NodeId } from './types.ts';

/** A follower gets no vouch after this many heartbeat intervals without a response. */
const SILENT_HEARTBEATS = 2;

export function isQuorumWith({ configuration, id }: RaftState, other: NodeId): boolean {
  return quorumIndex(configuration, (voter) => (voter === id || voter === other ? 1 : 0)) === 1;
}

/** Returns the highest index that any node may have committed in this term. */
export function readableIndex(state: RaftState, leadership: Leadership): number {
  return Math.max(state.commit, leadership.vouchedIndex);
}

/** See `RaftCore.awaitAt`. */
export function awaitAt(state: RaftState, leadership: Leadership, follower: NodeId, index: number): boolean {
  if (!isQuorumWith(state, follower)) return false;
  leadership.awaitedIndex = Math.max(leadership.awaitedIndex, index);
  return true;
}

/** Called when the leader's disk has finished a write. */
export function vouch(state: RaftState, leadership: Leadership): void {
  const { id, term, commit, log, nowMs, options } = state;
  const index = log.persisted;
  if (index <= readableIndex(state, leadership)) return;
  leadership.commitLag.stored(index, nowMs);
  if (!leadership.committedInTerm) return;
  if (!state.configurationCommitted || isJoint(state.configuration)) return;
  // Reads wait for a vouched entry, so a caller must gain by it, and its commit must come soon.
  if (leadership.awaitedIndex <= readableIndex(state, leadership)) return;
  if (leadership.commitLag.isLong(leadership.roundTrip.ms, nowMs)) return;
  for (const progress of leadership.progress.values()) {
    if (progress.state !== 'replicate' || progress.next <= index) continue;
    if (!isQuorumWith(state, progress.id)) continue;
    // Reads would wait for the report of a follower that may be gone.
    if (state.ticks - progress.lastContactTick > SILENT_HEARTBEATS * options.heartbeatTicks) continue;
    const head = { type: 'Append', from: id, to: progress.id, term } as const;
    state.send({ ...head, prevIndex: index, prevTerm: term, commit, entries: [], notice: true, vouches: true });
    // The follower needs no notice of this commit.
    progress.sentCommit = index;
    leadership.vouchedIndex = index;
    leadership.vouchedReads.vouched(progress.id, index);
  }
}

/** Asks the followers how much they have stored, if reads wait for a commit that is late. */
export function probeForReads({ nowMs, round }: RaftState, leadership: Leadership): void {
  const { commitLag, roundTrip, vouchedReads } = leadership;
  if (vouchedReads.needsRoundAfter(round) && commitLag.isLong(roundTrip.ms, nowMs)) leadership.heartbeatDue = true;
}

/** Called when the leader has vouched, and when the follower's disk has finished a write. */
export function commitPair(state: RaftState): void {
  const index = Math.min(state.vouchedIndex, state.log.persisted);
  if (index <= state.commit || state.log.term(index) !== state.term) return;
  state.commitTo(index);
  state.followerCommits++;
}
