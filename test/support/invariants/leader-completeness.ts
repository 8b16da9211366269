/**
 * Leader Completeness: if an entry is committed in a given term, it is present in the logs of the
 * leaders of all higher-numbered terms (Raft, figure 3 and §5.4). An entry is known to be committed
 * if a node has applied it. It was committed in the term of the first node that applied it, or
 * earlier. A candidate with a slow disk may be elected when the leader of a later term has already
 * committed more. Such a leader is stale, and need not have these entries.
 */
import type { NodeId } from '../../../src/raft/types.ts';
import { fail } from './world.ts';
import type { Invariant } from './world.ts';

export function leaderCompleteness(): Invariant {
  const name = 'leader completeness';
  const checked = new Map<NodeId, string>();
  /** Latest term in which the entry at each index can have been committed. */
  const committedIn: (number | undefined)[] = [];
  return {
    name,
    observe(event, world) {
      if (event.type === 'applied') committedIn[event.entry.index] ??= event.node.status.term;
      // First Ready of a leader term: the log at the election, and the leader's own first entry.
      if (event.type !== 'ready' || !event.node.up || event.node.status.role !== 'leader') return;
      const { node } = event;
      const leaderTerm = `${node.starts}:${node.status.term}`;
      if (checked.get(node.id) === leaderTerm) return;
      checked.set(node.id, leaderTerm);
      for (let index = node.log.firstIndex(); index < world.committed.length; index++) {
        const entry = world.committed[index];
        if (entry === undefined || (committedIn[index] ?? Infinity) >= node.status.term) continue;
        const term = node.log.term(index);
        if (term !== entry.term) {
          fail(
            name,
            `${node.id} leads term ${node.status.term}, but at index ${index} has term ${term ?? 'nothing'} ` +
              `where an entry of term ${entry.term} is committed`,
          );
        }
      }
    },
  };
}
