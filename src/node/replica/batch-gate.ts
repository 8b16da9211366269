/**
 * Decides when the leader appends the next batch of proposals. A batch has a fixed price on all
 * nodes, whatever it contains, so there is one at a time, and it grows meanwhile.
 *
 * After a batch its callers mostly write again, so the next batch waits for them, though at most
 * for the time that a batch takes (ADR 0021). A few callers alone never wait. A leader that is
 * short of CPU may wait longer: see `LongWait`.
 */
import { LongWait, longWaitMs } from './long-wait.ts';

/** A batch of this size is appended at once, even beside another one. */
const FULL_BATCH_COUNT = 512;
const FULL_BATCH_BYTES = 512 * 1024;
/** Part of the answered callers that the next batch waits for. */
const RETURNING = 0.9;
/** Longest wait of a proposal. It limits the effect of a batch that was slow by accident. */
const MAX_WAIT_MS = 10;
/**
 * Longest wait after most callers have missed a wait, and the number of batches that it applies to.
 * Distant callers return too late for any wait, which then only delays the other callers.
 */
const SHORT_WAIT_MS = 3;
const SHORT_WAITS = 16;
/** With fewer callers, a larger batch gains less than the wait costs. */
const MIN_CALLERS = 4;

interface Batch {
  readonly lastIndex: number;
  readonly count: number;
  readonly appendedAt: number;
}

/** Wait that shows whether the proposals stop. */
interface Trial {
  /** Queued proposals, and the time when the last of them was noticed. */
  readonly queued: number;
  readonly grewAt: number;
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
  /** Size of the next batch if half of the callers return in time; 0 if it does not wait. */
  #halfCount = 0;
  #shortWaitsLeft = 0;
  readonly #longWait: LongWait;
  #trial: Trial | null = null;

  constructor(isShortOfCpu: () => boolean) {
    this.#longWait = new LongWait(isShortOfCpu);
  }

  /**
   * Returns the milliseconds until a batch of the queued proposals is due: 0 if it is due now,
   * Infinity until the last batch is applied.
   */
  delay(queued: number, queuedBytes: number, now: number): number {
    if (this.#trial !== null && queued > this.#trial.queued) this.#trial = { queued, grewAt: now };
    if (queued >= FULL_BATCH_COUNT || queuedBytes >= FULL_BATCH_BYTES) return 0;
    if (this.#open.length > 0) return Infinity;
    if (queued >= this.#wanted) return 0;
    this.#waitUntil = Math.min(this.#waitUntil, now + this.#waitMs);
    return Math.max(0, this.#waitUntil - now);
  }

  appended(lastIndex: number, count: number, now: number): void {
    this.#open.push({ lastIndex, count, appendedAt: now });
    if (this.#trial !== null) this.#endTrial(this.#trial, now);
    if (this.#shortWaitsLeft > 0) this.#shortWaitsLeft--;
    else if (count < this.#halfCount) this.#shortWaitsLeft = SHORT_WAITS;
    this.#halfCount = 0;
    this.#wanted = 0;
  }

  /** Everything up to `index` is applied, and `queued` proposals wait. */
  applied(index: number, queued: number, waiters: Waiters, now: number): void {
    let last: Batch | undefined;
    while (this.#open.length > 0 && this.#open[0]!.lastIndex <= index) last = this.#open.shift();
    if (last === undefined || this.#open.length > 0) return;
    const callers = last.count - waiters.queued + waiters.granted;
    // Without a wait, the old and the new holder of a contended lock take a batch each.
    if (callers < MIN_CALLERS && waiters.granted === 0) return;
    const kind = this.#longWait.next(callers, now);
    if (kind === 'trial') {
      this.#trial = { queued: 0, grewAt: now };
      // The callers that missed a usual wait may be in time for a long one.
      this.#shortWaitsLeft = 0;
    }
    this.#wanted = kind === 'trial' ? Infinity : queued + callers * RETURNING;
    this.#halfCount = queued + callers / 2;
    const batchMs = now - last.appendedAt;
    if (this.#shortWaitsLeft > 0) this.#waitMs = Math.min(SHORT_WAIT_MS, batchMs);
    else this.#waitMs = kind === 'usual' ? Math.min(MAX_WAIT_MS, batchMs) : longWaitMs(batchMs);
    // If the first proposal comes later than this, the callers of the last batch have left.
    this.#waitUntil = now + 2 * this.#waitMs;
  }

  #endTrial({ grewAt }: Trial, now: number): void {
    this.#trial = null;
    this.#longWait.endTrial((now - grewAt) / this.#waitMs, now);
  }

  /** The timer of the wait has run, which may be up to a millisecond early. */
  endWait(): void {
    this.#wanted = 0;
  }

  reset(): void {
    this.#open = [];
    this.#trial = null;
    this.#halfCount = 0;
    this.#wanted = 0;
  }
}
