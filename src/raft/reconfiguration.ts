/**
 * The leader's part of a membership change (thesis chapter 4). The part of every node is in
 * configuration.ts: it uses a configuration from the moment it is appended, and the previous one
 * again if the entry is cut off.
 *
 * A change of the voters takes two entries: C_old,new is proposed, and the leader appends C_new by
 * itself once C_old,new is committed. Every leader does that, at whatever point it finds the
 * change, since the log is the only record of it (etcd#12136, #12582, #14538). A joint
 * configuration is left, any other is not; so it happens exactly once.
 */
import { equalBytes } from '../base/bytes.ts';
import { invariant } from '../errors.ts';
import { nextConfiguration, isJoint, withoutOutgoing } from './change.ts';
import { encodeConfiguration, isVoter } from './configuration.ts';
import { advanceCommit, transferLeadership } from './leader.ts';
import type { Leadership } from './leadership.ts';
import type { RaftState } from './state.ts';
import type { ConfigRefusal, ConfigurationChange, ProposeConfigResult } from './types.ts';

export function proposeConfig(state: RaftState, change: ConfigurationChange): ProposeConfigResult {
  const { leadership, configuration, term } = state;
  if (leadership === null) return { status: 'notLeader', leader: state.leader };
  if (leadership.transferTo !== null) return refused('transferring');
  if (isJoint(configuration) || !state.configurationCommitted) return refused('changePending');
  // Without this check, quorums of the single-server algorithm (§4.1) may not overlap (Ongaro on
  // raft-dev, 10 July 2015; redpanda#17675). Quorums of joint configurations overlap all the same.
  // But a leader that has committed nothing yet may have been replaced, so it begins no change.
  if (!leadership.committedInTerm) return refused('termNotCommitted');
  const next = nextConfiguration(configuration, change);
  if (typeof next === 'string') return refused(next);
  const data = encodeConfiguration(next);
  if (equalBytes(data, encodeConfiguration(configuration))) return { status: 'unchanged' };
  if (!leadership.uncommitted.fits(data.length, false)) return refused('uncommittedBytes');
  return { status: 'accepted', index: appendConfiguration(state, leadership, data), term, joint: isJoint(next) };
}

function refused(reason: ConfigRefusal): ProposeConfigResult {
  return { status: 'refused', reason };
}

/**
 * Appends a configuration, which is in force at once. Everything that depends on the members is
 * counted anew.
 */
function appendConfiguration(state: RaftState, leadership: Leadership, data: Uint8Array): number {
  // So a node that is about to take over cannot stop being a voter.
  invariant(leadership.transferTo === null, 'The configuration changed during a leadership transfer');
  const index = state.log.lastIndex + 1;
  state.append([{ index, term: state.term, kind: 'config', data }]);
  leadership.uncommitted.add(index, data.length);
  leadership.appendsDue = true;
  leadership.follow(state.configuration, index);
  // A new voter cannot have been in contact yet, so check-quorum starts anew. That cannot delay it
  // for ever: each change begins only after a quorum has committed the previous one.
  leadership.quorumSinceTick = state.ticks;
  // Sends a round at once. New members learn who leads, and the new quorum confirms reads from this
  // round on.
  leadership.heartbeatDue = true;
  return index;
}

/** Commits what a quorum has on disk, then takes the next step of a change that waited for that. */
export function advance(state: RaftState, leadership: Leadership): void {
  if (!advanceCommit(state, leadership)) return;
  // C_new needs one majority where C_old,new needed two, so it may commit more at once.
  if (leaveJoint(state, leadership)) advanceCommit(state, leadership);
  retire(state, leadership);
}

/**
 * Appends C_new, but not during a leadership transfer: the successor could never catch up with the
 * growing log. The successor appends it then, or a later tick does.
 */
function leaveJoint(state: RaftState, leadership: Leadership): boolean {
  const { configuration } = state;
  if (!isJoint(configuration) || !configuration.autoLeave) return false;
  if (!state.configurationCommitted || !leadership.committedInTerm || leadership.transferTo !== null) return false;
  // Never refused: the limit on uncommitted bytes is for the proposals of clients.
  appendConfiguration(state, leadership, encodeConfiguration(withoutOutgoing(configuration)));
  return true;
}

/**
 * Steps down if this leader is no voter any more.
 *
 * It leads until C_new is committed, without counting itself. Until then, voters of C_new that lack
 * the entry could not elect another leader (thesis §4.2.2). Then it transfers leadership to the
 * most up-to-date voter. If that takes longer than an election time-out, it steps down, and the
 * others elect a leader after their own time-outs.
 */
function retire(state: RaftState, leadership: Leadership): void {
  if (isVoter(state.configuration, state.id) || !state.configurationCommitted) return;
  // A learner was elected to spread its log. Before that, no voter may be able to win.
  if (!leadership.committedInTerm) return;
  if (!leadership.retiring) {
    leadership.retiring = true;
    if (transferLeadership(state, null)) return;
  }
  if (leadership.transferTo === null) state.becomeFollower(state.term, null);
}

export function tickReconfiguration(state: RaftState, leadership: Leadership): void {
  leadership.dropRemoved(state.commit, state.ticks);
  if (leaveJoint(state, leadership)) advance(state, leadership);
  retire(state, leadership);
}
