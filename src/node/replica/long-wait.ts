/**
 * LongWait decides whether batches wait long for their callers (ADR 0021). That pays only if the
 * leader is short of CPU, and if each caller waits for its answer before it writes again. Callers
 * that write at their own pace would only be delayed.
 *
 * A trial tells them apart: one batch waits for the whole time, whatever it contains. If the
 * proposals stop before its end, all callers are waiting for their answers.
 */

/** Longest wait, in times of a batch and in milliseconds. */
const WAIT_BATCHES = 12;
const MAX_WAIT_MS = 40;
/**
 * Minimum number of callers in a batch. Fewer callers would wait for each stray write, and would
 * often pass a trial by chance.
 */
const MIN_CALLERS = 12;
/** Last part of a trial that must pass without a proposal. */
const QUIET_SHARE = 0.2;
/** Time from a passed trial to the next. A trial leaves the cores idle for a part of its wait. */
const PASSED_FOR_MS = 2000;
/** Pause after a failed trial, which doubles with each failure: a trial delays its proposals. */
const FIRST_PAUSE_MS = 250;
const MAX_PAUSE_MS = 16_000;

export type WaitKind = 'usual' | 'trial' | 'long';

export function longWaitMs(batchMs: number): number {
  return Math.min(MAX_WAIT_MS, WAIT_BATCHES * batchMs);
}

export class LongWait {
  readonly #isShortOfCpu: () => boolean;
  #hasPassed = false;
  #nextTrialAt = 0;
  #pauseMs = FIRST_PAUSE_MS;

  constructor(isShortOfCpu: () => boolean) {
    this.#isShortOfCpu = isShortOfCpu;
  }

  /** Returns how the batch after a batch of `callers` waits. */
  next(callers: number, now: number): WaitKind {
    if (callers < MIN_CALLERS) return 'usual';
    if (now < this.#nextTrialAt) return this.#hasPassed ? 'long' : 'usual';
    return this.#isShortOfCpu() ? 'trial' : 'usual';
  }

  /** Ends a trial. `quietShare`: the last part of its wait, in which no proposal arrived. */
  endTrial(quietShare: number, now: number): void {
    this.#hasPassed = quietShare >= QUIET_SHARE;
    this.#nextTrialAt = now + (this.#hasPassed ? PASSED_FOR_MS : this.#pauseMs);
    this.#pauseMs = this.#hasPassed ? FIRST_PAUSE_MS : Math.min(MAX_PAUSE_MS, 2 * this.#pauseMs);
  }
}
