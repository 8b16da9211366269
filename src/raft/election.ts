/**
 * Elections: pre-vote (thesis §9.6), vote (Raft §5.2, §5.4.1), and leadership transfer (thesis
 * §3.10).
 */
import { invariant } from '../errors.ts';
import { becomeLeader } from './leader.ts';
import { voteResult } from './quorum.ts';
import type { RaftState } from './state.ts';
import type { NodeId, TimeoutNow, VoteRequest, VoteResponse } from './types.ts';

/**
 * Election time-outs that a node lets pass while it stands back. It cannot wait for ever: if it has
 * the longest log of a majority, no other node can win before it has replicated that log.
 */
const PASSED_TIMEOUTS = 3;

/** Asks whether this node could win an election, without changing any term. */
export function startPreVote(state: RaftState): void {
  state.role = 'preCandidate';
  state.setLeader(null);
  state.crashHintIn = null;
  state.votes.clear();
  state.resetRetryTimer();
  // The node's own pre-vote needs no disk write, since it promises nothing.
  state.votes.set(state.id, true);
  requestVotes(state, true, false);
  conclude(state);
}

/**
 * Starts a real election: a new term and a vote for itself. Both are on disk before any other node
 * learns of them.
 */
export function startElection(state: RaftState, transfer: boolean): void {
  invariant(state.role !== 'leader', 'A leader does not campaign');
  state.role = 'candidate';
  state.setLeader(null);
  state.crashHintIn = null;
  state.enterTerm(state.term + 1, state.id);
  state.votes.clear();
  state.resetRetryTimer();
  requestVotes(state, false, transfer);
}

function requestVotes(state: RaftState, preVote: boolean, transfer: boolean): void {
  const { voters, votersOutgoing } = state.configuration;
  for (const to of voters) requestVote(state, to, preVote, transfer);
  for (const to of votersOutgoing) if (!voters.includes(to)) requestVote(state, to, preVote, transfer);
}

function requestVote(state: RaftState, to: NodeId, preVote: boolean, transfer: boolean): void {
  if (to === state.id) return;
  const { log } = state;
  const request: VoteRequest = {
    type: 'VoteRequest',
    from: state.id,
    to,
    // A pre-vote names the next term.
    term: preVote ? state.term + 1 : state.term,
    preVote,
    lastIndex: log.lastIndex,
    lastTerm: log.lastTerm,
    transfer,
  };
  if (preVote) state.send(request);
  else state.sendAfterPersist(request);
}

/**
 * Counts the vote of a candidate for itself. Called when a write is on disk, since the vote counts
 * only from then on.
 */
export function countOwnVote(state: RaftState): void {
  if (state.role !== 'candidate' || state.votes.has(state.id)) return;
  if (state.writes.term !== state.term || state.writes.vote !== state.id) return;
  state.votes.set(state.id, true);
  conclude(state);
}

function conclude(state: RaftState): void {
  const result = voteResult(state.configuration, state.votes);
  if (result === 'pending') return;
  if (result === 'lost') {
    state.failedElections++;
    state.becomeFollower(state.term, null);
  } else if (state.role === 'preCandidate') {
    startElection(state, false);
  } else if (state.votes.has(state.id)) {
    // A node whose own vote is not on disk must not lead, not even if the other votes are enough.
    becomeLeader(state);
  }
}

/** Counts a tick on every node except the leader. */
export function tickElection(state: RaftState): void {
  state.electionElapsed++;
  state.ticksSinceLeader++;
  if (state.crashHintIn !== null && --state.crashHintIn > 0) return;
  const hinted = state.crashHintIn !== null;
  if (!hinted && state.electionElapsed < state.electionTimeout && !isStaggerOver(state)) return;
  state.crashHintIn = null;
  if (state.role !== 'follower') state.failedElections++;
  const isPassing = state.standsBack && state.passedTimeouts++ < PASSED_TIMEOUTS;
  if (state.promotable && !state.diskStalled && !isPassing) startPreVote(state);
  // This node cannot campaign: it waits for another time-out, without a leader.
  else becomeLeaderless(state);
}

/**
 * The followers of a silent leader stagger their campaigns by a heartbeat interval, in the order of
 * the voters. So the gap is near one election time-out, where random time-outs alone take up to
 * two. The first follower waits one interval too, as the others may have got one more heartbeat.
 */
function isStaggerOver({ configuration, electionElapsed, id, leader, options }: RaftState): boolean {
  if (leader === null || electionElapsed <= options.electionTicks) return false;
  const position = configuration.voters.filter((voter) => voter !== leader).indexOf(id);
  return position >= 0 && electionElapsed >= options.electionTicks + (position + 1) * options.heartbeatTicks;
}

function becomeLeaderless(state: RaftState): void {
  if (state.role === 'follower') {
    state.setLeader(null);
    state.resetElectionTimer();
  } else {
    state.becomeFollower(state.term, null);
  }
}

/**
 * Starts a pre-vote early, since the leader's process is known to have ended (docs/adr/README.md,
 * D10).
 *
 * Only this node forgets the leader. The delay is random, since the other followers learn of the
 * loss in the same millisecond.
 */
export function onPeerLost(state: RaftState, id: NodeId): void {
  if (state.role !== 'follower' || state.leader !== id) return;
  const { crashHintTicks, random } = state.options;
  state.setLeader(null);
  state.crashHintIn = Math.floor(random() * (crashHintTicks + 1));
  if (state.crashHintIn === 0 && state.promotable && !state.diskStalled && !state.standsBack) startPreVote(state);
}

/**
 * Starts a pre-vote early after a restart of the whole cluster: this node has heard no leader since
 * its start, and reaches a quorum. It waits for a heartbeat first, since there may be a leader that
 * other restarted nodes have not heard either.
 */
export function onPeersLinked(state: RaftState, ids: readonly NodeId[]): void {
  const isWaiting = state.role === 'follower' && state.leader === null && state.ticksSinceLeader === Infinity;
  if (!isWaiting || state.crashHintIn !== null) return;
  const linked = new Map([state.id, ...ids].map((id) => [id, true]));
  if (voteResult(state.configuration, linked) !== 'won') return;
  const { crashHintTicks, heartbeatTicks, random } = state.options;
  state.crashHintIn = heartbeatTicks + 1 + Math.floor(random() * crashHintTicks);
}

/**
 * Refuses a vote without further checks. The response carries this node's own term, so that a stale
 * sender learns it.
 */
export function refuseVote(state: RaftState, request: VoteRequest): void {
  const { id, term } = state;
  const { from: to, preVote } = request;
  state.send({ type: 'VoteResponse', from: id, to, term, preVote, granted: false });
}

/** Handles a vote request of this term, or a pre-vote request for a later term. */
export function onVoteRequest(state: RaftState, request: VoteRequest): void {
  const { from: to, preVote } = request;
  const free =
    state.vote === to ||
    (state.vote === null && state.leader === null) ||
    // A pre-vote for a later term does not depend on the vote in this term.
    (preVote && request.term > state.term);
  if (state.leader === null) state.blocksCandidate ||= !state.log.isUpToDate(request.lastIndex, request.lastTerm);
  if (!state.mayVote || !free || !state.log.isUpToDate(request.lastIndex, request.lastTerm)) {
    refuseVote(state, request);
    return;
  }
  const { id, options } = state;
  if (preVote) {
    // The grant carries the requested term. With its own, older term, the sender would take it for
    // the response to another request.
    const { term } = request;
    // The sender campaigns next, perhaps because of the same crash hint. A pre-vote of this node
    // would only compete with it.
    if (state.crashHintIn !== null) state.crashHintIn = Math.max(state.crashHintIn, options.crashHintTicks);
    if (state.role === 'preCandidate') breakTie(state, request);
    state.send({ type: 'VoteResponse', from: id, to, term, preVote, granted: true });
    return;
  }
  invariant(request.term === state.term, 'A vote was about to be granted outside its term');
  invariant(state.vote === null || state.vote === to, `A second vote in term ${state.term}`);
  state.vote = to;
  // Only a granted vote restarts the election timer (§5.2).
  state.resetElectionTimer();
  state.crashHintIn = null;
  state.sendAfterPersist({
    type: 'VoteResponse',
    from: id,
    to,
    term: state.term,
    preVote,
    granted: true,
  });
}

/**
 * Ends this node's pre-vote after the loss of a leader, if it has crossed that of a node with a
 * better log, or with the same log and a lower id (ADR 0095). Otherwise both would campaign, and
 * split the vote.
 */
function breakTie(state: RaftState, { from, term, lastIndex, lastTerm }: VoteRequest): void {
  if (state.ticksSinceLeader === Infinity) return;
  // A sender of an earlier term is about to learn the current one, which ends its pre-vote.
  if (term <= state.term) return;
  // A node yields at most once: the other may be unable to win, for example if it hears nothing.
  if (state.failedElections > 0) return;
  if (lastIndex === state.log.lastIndex && lastTerm === state.log.lastTerm && state.id < from) return;
  state.becomeFollower(state.term, null);
  state.failedElections++;
}

/** Handles a vote response of this term, or a granted pre-vote for a later term. */
export function onVoteResponse(state: RaftState, response: VoteResponse): void {
  const { from, preVote, granted } = response;
  if (preVote) {
    if (state.role !== 'preCandidate') return;
    // A grant names the requested term. If that is another term, the grant answers an earlier
    // pre-vote.
    if (granted && response.term !== state.term + 1) return;
  } else if (state.role !== 'candidate') {
    return;
  }
  // A grant is final. A refusal can be followed by a grant, if the request arrived twice and the
  // leader fell silent in between.
  if (granted || !state.votes.has(from)) state.votes.set(from, granted);
  conclude(state);
}

/**
 * Campaigns at the request of the leader. There is no pre-vote, and the request tells voters to
 * answer although they hear from a leader.
 */
export function onTimeoutNow(state: RaftState, message: TimeoutNow): void {
  invariant(message.term === state.term, 'TimeoutNow of another term');
  if (state.role === 'leader' || !state.promotable || state.diskStalled || state.standsBack) return;
  // The leader steps aside, so its last message no longer counts.
  state.ticksSinceLeader = Infinity;
  startElection(state, true);
}
