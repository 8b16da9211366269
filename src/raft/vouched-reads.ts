/**
 * VouchedReads finds the reads that need not wait for a vouched entry after all.
 *
 * A read waits for a vouched entry, because a follower may have acknowledged it. If the followers'
 * disks stall, that wait would have no end. But a follower commits only what it has stored, and its
 * heartbeat responses say how much that is while a write is pending.
 *
 * For example, the commit index is 7, and the leader has vouched for 8 to both followers. A read
 * arrives, and both answer the next round with 7. Neither had acknowledged 8 when the read began,
 * so the read may use 7.
 */
import type { PendingRead } from './read-index.ts';
import type { NodeId } from './types.ts';

/** Limit of the reads on record. Further reads wait for the commit, or are requested again. */
const MAX_READS = 4096;

interface Follower {
  vouchedIndex: number;
  /** Invariant: the follower had committed at most `storedIndex` when it answered `round`. */
  round: number;
  storedIndex: number;
}

interface VouchedRead {
  readonly read: PendingRead;
  readonly index: number;
  /** A round of heartbeats that is sent after the read began. */
  readonly round: number;
}

export class VouchedReads {
  /** Followers with a vouch beyond the commit index. */
  readonly #followers = new Map<NodeId, Follower>();
  #reads: VouchedRead[] = [];

  get isEmpty(): boolean {
    return this.#reads.length === 0;
  }

  /** Whether a read on record needs a later round than `sent`. */
  needsRoundAfter(sent: number): boolean {
    return this.#reads.some(({ round }) => round > sent);
  }

  vouched(id: NodeId, index: number): void {
    const follower = this.#followers.get(id);
    if (follower === undefined) this.#followers.set(id, { vouchedIndex: index, round: 0, storedIndex: 0 });
    else follower.vouchedIndex = index;
  }

  /** Records a confirmed read whose index is not committed. */
  add(read: PendingRead, index: number, round: number): void {
    if (this.#reads.length < MAX_READS) this.#reads.push({ read, index, round });
  }

  /** Takes a follower's response to a later round than before. */
  reported(id: NodeId, round: number, storedIndex: number): void {
    const follower = this.#followers.get(id);
    if (follower === undefined) return;
    follower.round = round;
    follower.storedIndex = storedIndex;
  }

  committed(commit: number): void {
    for (const [id, { vouchedIndex }] of this.#followers) if (vouchedIndex <= commit) this.#followers.delete(id);
    if (!this.isEmpty) this.#reads = this.#reads.filter(({ index }) => index > commit);
  }

  /** Takes the reads that began when no follower had committed more than `commit`. */
  takeReadableAt(commit: number): readonly PendingRead[] {
    let provenRound = Infinity;
    for (const { round, storedIndex } of this.#followers.values()) {
      provenRound = Math.min(provenRound, storedIndex <= commit ? round : 0);
    }
    const taken = this.#reads.filter(({ round }) => round <= provenRound);
    this.#reads = this.#reads.filter(({ round }) => round > provenRound);
    return taken.map(({ read }) => read);
  }
}
