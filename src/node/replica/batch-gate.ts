/**
 * BatchGate decides when the leader appends the next batch of proposals (group commit).
 *
 * A batch costs every node a synced write and messages, however few proposals it holds. So one
 * batch is in flight at a time, and the next grows meanwhile. If the quorum is far away, several
 * are in flight, at short gaps (ADR 0051).
 *
 * That alone splits the callers into two groups. Take 64 callers that write again as soon as they
 * are answered: the 32 of one batch return just after the batch of the other 32 was appended, so
 * each write waits for two batches. Therefore, when the last batch in flight is applied, the gate
 * waits until 90 % as many proposals have arrived as that batch has answered (ADR 0021). A proposal
 * waits at most as long as that batch took, and at most 3 ms. After a batch of fewer than four
 * callers the gate does not wait, unless the batch has granted a lock to a waiter.
 */
import { delayBehind } from '../../raft/round-trip.ts';

/** A batch of this size is appended at once, even beside another one. */
const FULL_BATCH_COUNT = 512;
const FULL_BATCH_BYTES = 512 * 1024;
/** Part of the answered callers that the next batch waits for. */
const RETURNING = 0.9;
/** Longest wait of a proposal. It limits the cost for callers that write at their own pace. */
const MAX_WAIT_MS = 3;
/** With fewer callers, a larger batch gains less than the wait costs. */
const MIN_CALLERS = 4;

interface Batch {
  readonly lastIndex: number;
  readonly count: number;
  readonly appendedAt: number;
  /** Followers answer some of its callers, before the leader has applied it. */
  readonly isAnsweredEarly: boolean;
  /** Proposals that were queued before any such caller could return. */
  queuedBefore?: number;
}

/** Changes that applied entries have made to the queues of locks. */
export interface Waiters {
  /** Callers that have begun to wait. They do not write again soon. */
  readonly queued: number;
  /** Waiters that have got their lock. They write next, although they were not in the batch. */
  readonly granted: number;
}

export class BatchGate {
  /** Batches that are not applied yet, oldest first. */
  #open: Batch[] = [];
  /** Number of queued proposals that ends the wait; 0 if the next batch does not wait. */
  #wanted = 0;
  /** Longest wait, counted from the first queued proposal. */
  #waitMs = 0;
  /** Latest end of the wait. */
  #waitUntil = 0;

  /**
   * Returns the milliseconds until a batch of the queued proposals is due: 0 if it is due now,
   * Infinity until a batch is applied. `roundTripMs`: the distance to a quorum.
   */
  delay(queued: number, queuedBytes: number, now: number, roundTripMs = 0): number {
    if (queued >= FULL_BATCH_COUNT || queuedBytes >= FULL_BATCH_BYTES) return 0;
    const last = this.#open.at(-1);
    if (last !== undefined) return delayBehind(this.#open.length, now - last.appendedAt, roundTripMs);
    if (queued >= this.#wanted) return 0;
    this.#waitUntil = Math.min(this.#waitUntil, now + this.#waitMs);
    return Math.max(0, this.#waitUntil - now);
  }

  appended(lastIndex: number, count: number, now: number, isAnsweredEarly = false): void {
    this.#open.push({ lastIndex, count, appendedAt: now, isAnsweredEarly });
    this.#wanted = 0;
  }

  /** Everything up to `index` is on the leader's disk, and `queued` proposals wait. */
  stored(index: number, queued: number): void {
    for (const batch of this.#open) {
      if (batch.isAnsweredEarly && batch.lastIndex <= index) batch.queuedBefore ??= queued;
    }
  }

  /** Everything up to `index` is applied, and `queued` proposals wait. */
  applied(index: number, queued: number, waiters: Waiters, now: number): void {
    let last: Batch | undefined;
    while (this.#open.length > 0 && this.#open[0]!.lastIndex <= index) last = this.#open.shift();
    if (last === undefined || this.#open.length > 0) return;
    const callers = last.count - waiters.queued + waiters.granted;
    // After a grant, wait even for few callers: the old holder's next request and the new holder's
    // release then share a batch, so a contended lock costs one batch a handoff instead of two.
    if (callers < MIN_CALLERS && waiters.granted === 0) return;
    // Callers that have returned already must not count twice.
    this.#wanted = Math.min(queued, last.queuedBefore ?? queued) + callers * RETURNING;
    this.#waitMs = Math.min(MAX_WAIT_MS, now - last.appendedAt);
    // If the first proposal comes later than this, the last batch's callers have stopped writing.
    this.#waitUntil = now + 2 * this.#waitMs;
  }

  /** Ends the wait when its timer fires. The timer may be a millisecond early by the clock. */
  endWait(): void {
    this.#wanted = 0;
  }

  reset(): void {
    this.#open = [];
    this.#wanted = 0;
  }
}
