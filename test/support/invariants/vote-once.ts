/**
 * Each server votes for at most one candidate in a given term (Raft §5.2), also after a restart. A
 * candidate votes for itself.
 */
import { fail } from './world.ts';
import type { Invariant } from './world.ts';

export function voteOnce(): Invariant {
  const name = 'vote once';
  /** Votes that were sent. */
  const votes = new Map<string, string>();
  /** Votes in the memory of one process. Until a vote is on disk and sent, a crash may undo it. */
  const intended = new Map<string, string>();

  function cast(map: Map<string, string>, key: string, candidate: string): void {
    const before = map.get(key);
    if (before === undefined) map.set(key, candidate);
    else if (before !== candidate) fail(name, `${key} votes for ${before} and for ${candidate}`);
  }

  return {
    name,
    observe(event) {
      if (event.type === 'sent') {
        const { message } = event;
        const key = `${message.from} in term ${message.term}`;
        if (message.type === 'VoteResponse' && message.granted && !message.preVote) cast(votes, key, message.to);
        else if (message.type === 'VoteRequest' && !message.preVote) cast(votes, key, message.from);
      } else if (event.type === 'ready') {
        const { hardState } = event.ready;
        if (hardState === null || hardState.vote === null) return;
        const key = `${event.node.id} in term ${hardState.term}`;
        cast(intended, `${key} (process ${event.node.starts})`, hardState.vote);
        const told = votes.get(key);
        if (told !== undefined && told !== hardState.vote)
          fail(name, `${key} voted for ${told}, now ${hardState.vote}`);
      }
    },
  };
}
