/**
 * WorstTimes summarizes one latency, such as that of a disk or a link, so that a lasting fault
 * shows and a single outlier does not.
 *
 * A median hides a link that loses a tenth of its packets, since most round trips are fast. A
 * maximum blames a host for one garbage collection. But a lasting fault delays some sample in
 * nearly every second, and an outlier in only one. So this class keeps the longest sample of each
 * second, for 60 seconds, and derives a lower and an upper bound that ignore the extreme seconds:
 *
 * - Six seconds with 2, 3, 400, 2, 3, 2 ms give `low` 2 and `high` 3: the outlier is ignored.
 * - Six seconds with 80, 90, 2, 85, 95, 80 ms give `low` 80 and `high` 90: so is the lucky second.
 */

/** Optimistic and pessimistic estimate of a latency, in milliseconds. `low <= high`. */
export interface Spread {
  /** The longest sample was at least this long in five of the last six seconds. */
  readonly low: number;
  /** No sample was longer, except in one or two of the last 60 seconds. */
  readonly high: number;
}

/** A difference below this is not worth a handover, and healthy hosts have such jitter. */
export const NOTICEABLE_MS = 20;
export const RECENT_SECONDS = 6;
const RISING_SECONDS = 3;
/**
 * Length of the history. With a shorter one, one of several equally jittery hosts would look
 * healthy by chance a few times a day.
 */
export const KEPT_SECONDS = 60;

export class WorstTimes {
  /** Oldest first. Seconds without a sample are left out: an idle disk is neither slow nor fast. */
  readonly #seconds: number[] = [];
  /** Longest sample of the current second; null before its first sample. */
  #open: number | null = null;

  record(ms: number): void {
    if (this.#open === null || ms > this.#open) this.#open = ms;
  }

  /** Returns false if the second had no sample. */
  endSecond(): boolean {
    if (this.#open === null) return false;
    if (this.#seconds.push(this.#open) > KEPT_SECONDS) this.#seconds.shift();
    this.#open = null;
    return true;
  }

  forgetOldest(): void {
    this.#seconds.shift();
  }

  /** The history is too short to show the usual jitter. */
  get isShort(): boolean {
    return this.#seconds.length < KEPT_SECONDS / 2;
  }

  get spread(): Spread {
    const { length } = this.#seconds;
    const spared = this.isShort ? Math.min(1, length - 1) : 2;
    const low = this.#low;
    return { low, high: Math.max(low, ascending(this.#seconds).at(-1 - spared) ?? 0) };
  }

  /** The second highest value of the last six seconds. */
  get recentHigh(): number {
    return this.#recent.at(-2) ?? 0;
  }

  /** The value that four of the last six seconds reach. It rises before `low`, and falls later. */
  get recentUsual(): number {
    return this.#recent.at(-4) ?? 0;
  }

  /** The second highest value before the last three seconds, which `riseMs` judges. */
  get earlierHigh(): number {
    return ascending(this.#seconds.slice(0, -RISING_SECONDS)).at(-2) ?? 0;
  }

  /** The longest sample of this second and of the two before. */
  get latestHigh(): number {
    return Math.max(this.#open ?? 0, ...this.#seconds.slice(-2));
  }

  /**
   * Detects a sudden slowdown. Returns the latency that two of the last three seconds have reached,
   * if it is at least twice `low` plus 20 ms; else 0.
   */
  get riseMs(): number {
    const last = this.#seconds.slice(-RISING_SECONDS).filter((ms) => ms >= NOTICEABLE_MS);
    if (last.length < 2) return 0;
    const ms = ascending(last).at(-2)!;
    return ms >= 2 * this.#low + NOTICEABLE_MS ? ms : 0;
  }

  /** Seconds before the first sample count as 0. */
  get #low(): number {
    return this.#recent.at(1 - RECENT_SECONDS) ?? 0;
  }

  get #recent(): number[] {
    return ascending(this.#seconds.slice(-RECENT_SECONDS));
  }
}

function ascending(times: readonly number[]): number[] {
  return times.toSorted((a, b) => a - b);
}
