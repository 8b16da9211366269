/**
 * Only voters campaign (thesis §4.2.1). A node that is a voter in neither half of its own
 * configuration never campaigns. If it leads, it transfers its leadership at once and accepts no
 * proposals. No leadership is transferred to it.
 *
 * While a node does not know that its newest configuration is committed, the previous one decides
 * whether it may campaign (thesis §4.2.2 and figure 4.6), because it may be the only node with the
 * entry. A learner may vote when asked, because it may have been promoted without knowing it
 * (etcd#10998).
 *
 * A learner may also campaign if a candidate with an older log has asked for its vote, and it has
 * known no leader since (ADR 0077). It accepts no proposals either.
 */
import type { Configuration, NodeId, VoteRequest } from '../../../src/raft/types.ts';
import { fail } from './world.ts';
import type { Invariant, NodeView } from './world.ts';

function votes({ voters, votersOutgoing }: Configuration, id: NodeId): boolean {
  return voters.includes(id) || votersOutgoing.includes(id);
}

function mayStand({ id, status, log }: NodeView): boolean {
  const { configuration, configurationIndex, configurationCommitted } = status;
  if (votes(configuration, id)) return true;
  if (configurationCommitted) return false;
  const before = log.configurations.findLast(({ index }) => index < configurationIndex);
  return before !== undefined && votes(before.configuration, id);
}

function hasNewerLog({ log, status }: NodeView, request: VoteRequest): boolean {
  // The view of the log lacks the entries since the last Ready.
  const lastTerm = log.term(status.lastIndex) ?? status.term;
  return (lastTerm - request.lastTerm || status.lastIndex - request.lastIndex) > 0;
}

export function learnersPassive(): Invariant {
  const name = 'learners are passive';
  /** Leaders that were voters, or may have been, when they were first seen as leaders. */
  const leaderTerms = new Map<NodeId, string>();
  const blocking = new Set<NodeId>();
  return {
    name,
    check(node) {
      const { configuration, leader, role, term } = node.status;
      const isBlockingLearner = blocking.has(node.id) && configuration.learners.includes(node.id);
      if (leader !== null) blocking.delete(node.id);
      if (role === 'follower') return;
      const leaderTerm = `${node.starts}:${term}`;
      if (mayStand(node) || isBlockingLearner) {
        if (role === 'leader') leaderTerms.set(node.id, leaderTerm);
      } else if (role !== 'leader') {
        fail(name, `${node.id} is no voter and campaigns`);
      } else if (leaderTerms.get(node.id) !== leaderTerm) {
        fail(name, `${node.id} is no voter and was elected`);
      }
    },
    observe(event) {
      const { node } = event;
      if (event.type === 'started') blocking.delete(node.id);
      if (event.type === 'voteAsked' && hasNewerLog(node, event.request)) blocking.add(node.id);
      if (event.type === 'accepted' && !mayStand(node)) {
        fail(name, `${node.id} is no voter, which is committed, and accepts ${event.firstIndex}`);
      }
      if (event.type !== 'sent' || event.message.type !== 'TimeoutNow') return;
      const { to } = event.message;
      // Not to a voter that is being removed, either.
      if (!node.status.configuration.voters.includes(to)) {
        fail(name, `${node.id} hands leadership to ${to}, which is no voter`);
      }
    },
  };
}
