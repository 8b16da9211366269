/**
 * AckedIndexRecorder records how far the logs of the other members have reached, so that a member
 * that returns with an old copy of its disk is recognized.
 *
 * Raft assumes that a member never forgets an entry that it has acknowledged. Say n1 and n2 have
 * committed entry 900 without n3, and n2 is then reset to a disk image that ends at 700. Together
 * n2 and n3 could elect a leader that lacks the entry. With 900 on record in its PeerHistory, n1
 * can tell that n2 has lost entries.
 *
 * The leader records the match index of each follower. No follower sees how far the leader's own
 * disk is, so the leader announces that index, and the followers record it. Both are capped at the
 * commit index, since a later leader may rightly truncate uncommitted entries.
 */
import type { NodeId } from '../../raft/types.ts';
import type { Channel } from '../../transport/types.ts';
import type { MemberPart } from '../types/member-part.ts';
import { encodeStored, type StoredFrame } from './forwarding.ts';
import type { PeerHistory } from '../peers/peer-history.ts';
import type { Replica } from './replica.ts';

export interface AckedIndexRecorderOptions {
  readonly replica: Replica;
  readonly history: PeerHistory;
  readonly send: (to: NodeId, channel: Channel, parts: readonly Uint8Array[]) => boolean;
  /** Something was staged for the next commit of the store, which need not be synced. */
  readonly staged: () => void;
}

export class AckedIndexRecorder implements MemberPart {
  readonly #options: AckedIndexRecorderOptions;
  /** Last index of this node's log that was sent to each peer over the current link. */
  readonly #sentIndexes = new Map<NodeId, number>();

  constructor(options: AckedIndexRecorderOptions) {
    this.#options = options;
  }

  /**
   * A link to the peer was replaced or closed: the last notice may be lost, so it is sent again.
   */
  linkChanged(peer: NodeId): void {
    this.#sentIndexes.delete(peer);
  }

  tick(nowMs: number): void {
    const { replica, history, send, staged } = this.#options;
    if (replica.softState.role === 'leader') {
      const { progress, commit, persistedIndex } = replica.core.status();
      for (const { id, match, removed } of progress) if (!removed) history.noteIndex(id, Math.min(match, commit));
      // Without this notice, no member could recognize an old copy of the leader's own disk.
      const stored = Math.min(persistedIndex, commit);
      for (const { id } of progress) {
        if (stored <= (this.#sentIndexes.get(id) ?? 0)) continue;
        if (send(id, 'client', encodeStored({ index: stored }))) this.#sentIndexes.set(id, stored);
      }
    }
    if (history.stage(nowMs)) staged();
  }

  /** A leader has announced the last index on its own disk. */
  stored(from: NodeId, { index }: StoredFrame): void {
    const { replica, history } = this.#options;
    if (!replica.machine.members.some(({ id }) => id === from)) return;
    // Only committed entries count, because they are never truncated.
    history.noteIndex(from, Math.min(index, replica.core.status().commit));
  }
}
