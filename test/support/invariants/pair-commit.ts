/**
 * A leader vouches only for an entry on its own disk, to a follower with which it is a quorum. A
 * follower that is the first to commit an entry has it on a quorum of disks, in its current term
 * (ADR 0092).
 */
import { countedBy, fail, isQuorum } from './world.ts';
import type { Invariant, NodeView, World } from './world.ts';
import type { Append, NodeId } from '../../../src/raft/types.ts';

const NAME = 'a pair commits only what both have stored';

export function pairCommit(): Invariant {
  /** Highest commit index of any check. */
  let highest = 0;
  const starts = new Map<NodeId, number>();
  return {
    name: NAME,
    observe(event) {
      if (event.type === 'sent' && event.message.type === 'Append' && event.message.vouches === true) {
        checkVouch(event.node, event.message);
      }
    },
    check(node, world) {
      const { commit, leader, role } = node.status;
      const wasRunning = starts.get(node.id) === node.starts;
      starts.set(node.id, node.starts);
      if (commit <= highest) return;
      highest = commit;
      if (wasRunning && role !== 'leader' && leader !== null) checkFirstCommit(node, world);
    },
  };
}

function checkVouch(leader: NodeView, { prevIndex, term, to }: Append): void {
  const { durable, id } = leader;
  if (durable.firstIndex() <= prevIndex && durable.term(prevIndex) !== term) {
    fail(NAME, `${id} vouches for ${term}/${prevIndex}, which is not on its disk`);
  }
  if (!countedBy(leader, prevIndex).some((one) => isQuorum(one, (member) => member === id || member === to))) {
    fail(NAME, `${id} vouches to ${to}, with which it is no quorum`);
  }
}

function checkFirstCommit(follower: NodeView, world: World): void {
  const { commit, term } = follower.status;
  const stored = (id: NodeId): boolean => {
    const { durable } = world.node(id);
    return durable.firstIndex() > commit || durable.term(commit) === term;
  };
  if (!countedBy(follower, commit).some((configuration) => isQuorum(configuration, stored))) {
    fail(NAME, `${follower.id} is the first to commit ${commit}, which no quorum has stored in term ${term}`);
  }
}
