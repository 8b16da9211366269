/**
 * Leader Append-Only: a leader never overwrites or deletes entries in its log; it only appends
 * (Raft, figure 3 and §5.3).
 */
import type { NodeId } from '../../../src/raft/types.ts';
import { fail } from './world.ts';
import type { Invariant } from './world.ts';

interface LeaderTerm {
  readonly term: number;
  readonly starts: number;
  last: number;
}

export function leaderAppendOnly(): Invariant {
  const name = 'leader append-only';
  const leaderTerms = new Map<NodeId, LeaderTerm>();
  return {
    name,
    observe(event) {
      if (event.type !== 'ready' || !event.node.up) return;
      const { node, ready } = event;
      const { role, term } = node.status;
      if (role !== 'leader') {
        leaderTerms.delete(node.id);
        return;
      }
      let leaderTerm = leaderTerms.get(node.id);
      if (leaderTerm !== undefined && leaderTerm.term === term && leaderTerm.starts === node.starts) {
        if (ready.snapshot !== null) fail(name, `${node.id} leads term ${term} and switches to a snapshot`);
        const first = ready.entries[0]?.index;
        if (first !== undefined && first !== leaderTerm.last + 1) {
          fail(name, `${node.id} leads term ${term}, has a log up to ${leaderTerm.last} and writes at ${first}`);
        }
      } else {
        leaderTerm = { term, starts: node.starts, last: 0 };
        leaderTerms.set(node.id, leaderTerm);
      }
      leaderTerm.last = node.log.lastIndex();
    },
  };
}
