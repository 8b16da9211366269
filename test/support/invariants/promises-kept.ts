/**
 * "Updated on stable storage before responding to RPCs" (Raft, figure 2): when a vote or an
 * acknowledgement leaves a node, the promised data would survive a power cut at this moment.
 */
import { fail } from './world.ts';
import type { Invariant } from './world.ts';

export function promisesKept(): Invariant {
  const name = 'durable before promised';
  return {
    name,
    observe(event, world) {
      if (event.type !== 'sent') return;
      const { message, node } = event;
      const { hardState } = node.durable;
      if (message.type === 'VoteResponse' && message.granted && !message.preVote) {
        const kept =
          hardState.term > message.term || (hardState.term === message.term && hardState.vote === message.to);
        if (!kept)
          fail(name, `${node.id} grants ${message.to} a vote of term ${message.term} that a crash would forget`);
      } else if (message.type === 'VoteRequest' && !message.preVote) {
        // A request for votes implies the candidate's own vote. If that were lost, the restarted
        // candidate could campaign again in the same term with a shorter log. Late answers to the
        // request with the longer log could then elect it.
        const kept = hardState.term > message.term || (hardState.term === message.term && hardState.vote === node.id);
        if (!kept) fail(name, `${node.id} campaigns in term ${message.term}, which a crash would forget`);
      } else if (message.type === 'AppendResponse' && !message.rejected && message.index > 0) {
        // To the leader of an earlier term, the answer describes an earlier state, like a message
        // with a long delay. If two writes share a batch, the disk may already contain the vote or
        // entry of a newer term.
        if (hardState.term > message.term) return;
        const leader = world.node(message.to);
        const durableTerm = node.durable.term(message.index);
        if (node.durable.lastIndex() < message.index) {
          fail(name, `${node.id} acknowledges ${message.index}, a crash would leave ${node.durable.lastIndex()}`);
        }
        // The leader that gets the answer, if it still leads that term, has the expected entries.
        if (leader.up && leader.status.term === message.term && leader.status.role === 'leader') {
          const expected = leader.log.term(message.index);
          if (expected !== undefined && durableTerm !== undefined && expected !== durableTerm) {
            fail(
              name,
              `${node.id} acknowledges ${message.index} of term ${expected} to ${message.to}, on disk it is of ${durableTerm}`,
            );
          }
        }
      }
    },
  };
}
