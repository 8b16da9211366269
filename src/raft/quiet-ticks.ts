/**
 * Tells how long the core can do without ticks. The driver of an idle replica sleeps through ticks
 * that only count, and delivers them before the next input (ADR 0035).
 */
import { isJoint } from './change.ts';
import { lastQuorumContact } from './leader.ts';
import type { Leadership } from './leadership.ts';
import type { RaftState } from './state.ts';

/** Returns the number of ticks up to the first one that may have an effect, at least 1. */
export function ticksUntilDue(state: RaftState): number {
  const { leadership } = state;
  return Math.max(1, leadership === null ? untilFollowerDue(state) : untilLeaderDue(state, leadership));
}

function untilFollowerDue(state: RaftState): number {
  if (state.role !== 'follower' || state.leader === null || state.crashHintIn !== null) return 1;
  return state.followerReads.isEmpty ? untilHalfTimeout(state, state.electionElapsed) : 1;
}

function untilLeaderDue(state: RaftState, leadership: Leadership): number {
  const { configuration, commit, options, ticks } = state;
  if (leadership.transferTo !== null || leadership.retiring || isJoint(configuration)) return 1;
  if (leadership.vouchedReads.needsRoundAfter(state.round)) return 1;
  for (const progress of leadership.progress.values()) {
    const isNoticeDue = progress.state === 'replicate' && progress.sentCommit < commit;
    if (isNoticeDue || progress.removedIndex > 0) return 1;
  }
  const silentTicks = ticks - Math.max(lastQuorumContact(state, leadership), leadership.quorumSinceTick);
  // After half a timeout without an answer or without a finished write, the leader looks closer.
  const waitedTicks = Math.max(silentTicks, state.writes.stalledTicks(ticks));
  return Math.min(options.heartbeatTicks - leadership.heartbeatElapsed, untilHalfTimeout(state, waitedTicks));
}

/**
 * The second half of an election timeout passes tick by tick. So after a pause of the process, the
 * node reads its sockets before it campaigns or steps down (ADR 0001).
 */
function untilHalfTimeout(state: RaftState, silentTicks: number): number {
  return (state.options.electionTicks >> 1) - silentTicks;
}
