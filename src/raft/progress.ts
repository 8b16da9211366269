/**
 * State of one follower as known to the leader (etcd-io/raft `tracker/progress.go`).
 *
 * - `probe`: the last matching index is unknown. The leader sends one Append and waits for the
 *   response.
 * - `replicate`: the logs match. The leader sends Appends ahead of the responses; `next` grows with
 *   each one sent.
 * - `snapshot`: the entries that the follower needs are compacted. Nothing is sent until the stream
 *   ends.
 */
import { invariant } from '../errors.ts';
import type { NodeId, ProgressStatus } from './types.ts';

/** Appends that are sent and not acknowledged: a ring of (last index, data bytes). */
export class Inflights {
  readonly #maxMessages: number;
  readonly #maxBytes: number;
  #lastIndexes: number[] = [];
  #sizes: number[] = [];
  #start = 0;
  #count = 0;
  #bytes = 0;

  constructor(maxMessages: number, maxBytes: number) {
    this.#maxMessages = maxMessages;
    this.#maxBytes = maxBytes;
  }

  get count(): number {
    return this.#count;
  }

  get bytes(): number {
    return this.#bytes;
  }

  /**
   * Whether no more may be sent. The last Append may exceed the limit in bytes, so that a large one
   * is not stuck for ever.
   */
  get full(): boolean {
    return this.#count >= this.#maxMessages || this.#bytes >= this.#maxBytes;
  }

  add(lastIndex: number, bytes: number): void {
    invariant(!this.full, 'An Append was sent although the window is full');
    if (this.#count === this.#lastIndexes.length) this.#grow();
    const slot = (this.#start + this.#count) % this.#lastIndexes.length;
    this.#lastIndexes[slot] = lastIndex;
    this.#sizes[slot] = bytes;
    this.#count++;
    this.#bytes += bytes;
  }

  #grow(): void {
    const capacity = this.#lastIndexes.length;
    const larger = Math.min(this.#maxMessages, Math.max(8, capacity * 2));
    const lastIndexes = Array.from<number>({ length: larger }).fill(0);
    const sizes = Array.from<number>({ length: larger }).fill(0);
    for (let i = 0; i < this.#count; i++) {
      lastIndexes[i] = this.#lastIndexes[(this.#start + i) % capacity]!;
      sizes[i] = this.#sizes[(this.#start + i) % capacity]!;
    }
    this.#lastIndexes = lastIndexes;
    this.#sizes = sizes;
    this.#start = 0;
  }

  /** Frees the slots of Appends up to `index`, which have arrived. */
  freeTo(index: number): void {
    while (this.#count > 0 && this.#lastIndexes[this.#start]! <= index) {
      this.#bytes -= this.#sizes[this.#start]!;
      this.#start = (this.#start + 1) % this.#lastIndexes.length;
      this.#count--;
    }
  }

  reset(): void {
    this.#start = 0;
    this.#count = 0;
    this.#bytes = 0;
  }
}

export class Progress {
  readonly id: NodeId;
  readonly inflights: Inflights;
  state: 'probe' | 'replicate' | 'snapshot' = 'probe';
  /** Last index that is on the follower's disk and equal to the leader's log. */
  match = 0;
  /** Index of the next entry to send. */
  next: number;
  /**
   * In state `probe`: an Append was sent. Wait for its response, or for a heartbeat response if it
   * was lost.
   */
  paused = false;
  /**
   * In state `replicate`: send an Append without new entries, to find out whether an earlier one
   * was lost.
   */
  checkDue = false;
  /** Highest commit index that was sent to the follower. */
  sentCommit = 0;
  /** Appends sent in this tick only because of a new commit index. */
  commitNotices = 0;
  /** The commit index must be sent now: a tick has passed, or a caller waits for it. */
  isNoticeDue = false;
  /** Tick of the last message in this term; -Infinity for none. */
  lastContactTick = -Infinity;
  /** Tick since which the response to an Append is missing. */
  awaitingTick = 0;
  /** Newest heartbeat round that the follower answered. */
  ackedRound = 0;
  /** Index of the configuration that removed this member; 0 for a current member. */
  removedIndex = 0;
  /** Heartbeat round that told the follower that its removal is committed; Infinity before. */
  #removalSentInRound = Infinity;
  /** Tick at which the leader gives up, even without a response; Infinity before the commit. */
  #removalDeadlineTick = Infinity;

  constructor(id: NodeId, next: number, maxInflightMessages: number, maxInflightBytes: number) {
    this.id = id;
    this.next = next;
    this.inflights = new Inflights(maxInflightMessages, maxInflightBytes);
  }

  #become(state: Progress['state']): void {
    this.state = state;
    this.paused = false;
    this.checkDue = false;
    this.inflights.reset();
  }

  /** Moves `next` back to the entry after the last known match. */
  becomeProbe(): void {
    this.#become('probe');
    this.next = this.match + 1;
  }

  becomeReplicate(): void {
    this.#become('replicate');
    this.next = this.match + 1;
  }

  becomeSnapshot(): void {
    this.#become('snapshot');
  }

  /**
   * Continues after the end of a snapshot stream.
   *
   * After a success the follower has everything up to `index`, if it could install the snapshot;
   * after a failure nothing changed. In both cases the leader waits for a message of the follower.
   */
  snapshotEnded(index: number, ok: boolean): void {
    this.becomeProbe();
    if (ok) this.next = Math.max(this.next, index + 1);
    this.paused = true;
  }

  /** Records an Append of `count` entries up to `lastIndex`, or an empty one, that was sent. */
  sent(count: number, lastIndex: number, bytes: number, tick: number): void {
    this.checkDue = false;
    if (this.state === 'probe') {
      this.paused = true;
      this.awaitingTick = tick;
      return;
    }
    invariant(this.state === 'replicate', 'An Append was sent during a snapshot');
    if (count === 0) return;
    if (this.inflights.count === 0) this.awaitingTick = tick;
    this.next = lastIndex + 1;
    this.inflights.add(lastIndex, bytes);
  }

  /** Records that the follower has everything up to `index`. Returns false if that was known. */
  advanceTo(index: number): boolean {
    if (index <= this.match) return false;
    this.match = index;
    this.next = Math.max(this.next, index + 1);
    return true;
  }

  /**
   * Handles the refusal of an Append after index `rejected`. `guess` is the last index that could
   * match. Returns false if the response is out of date.
   */
  backTo(rejected: number, guess: number): boolean {
    if (this.state === 'replicate') {
      if (rejected <= this.match) return false;
      this.becomeProbe();
      return true;
    }
    if (this.state === 'snapshot' || this.next - 1 !== rejected) return false;
    this.next = Math.max(Math.min(rejected, guess + 1), this.match + 1);
    this.paused = false;
    return true;
  }

  /** Marks the follower as a member, new or unchanged. */
  markMember(): void {
    this.removedIndex = 0;
    this.#removalSentInRound = Infinity;
    this.#removalDeadlineTick = Infinity;
  }

  /**
   * Records that heartbeat `round` tells the follower that everything up to `commit` is committed,
   * and on its disk.
   */
  noteRemovalSent(commit: number, round: number): void {
    if (this.removedIndex === 0 || commit < this.removedIndex) return;
    this.#removalSentInRound = Math.min(this.#removalSentInRound, round);
  }

  /**
   * Whether the leader can stop replicating to this removed member.
   *
   * That is so if the member has the entry that removed it and knows that the entry is committed.
   * It is also so when `patienceTicks` have passed since the commit. The member may be down for
   * good, which is a reason to remove it.
   */
  canStopReplicating(commit: number, tick: number, patienceTicks: number): boolean {
    if (this.removedIndex === 0 || commit < this.removedIndex) return false;
    this.#removalDeadlineTick = Math.min(this.#removalDeadlineTick, tick + patienceTicks);
    return this.ackedRound >= this.#removalSentInRound || tick >= this.#removalDeadlineTick;
  }

  status(active: boolean): ProgressStatus {
    return {
      id: this.id,
      state: this.state,
      match: this.match,
      next: this.next,
      inflightMessages: this.inflights.count,
      inflightBytes: this.inflights.bytes,
      active,
      ackedRound: this.ackedRound,
      removed: this.removedIndex > 0,
    };
  }
}
