/**
 * WorstTimes keeps the longest sample of each of the last seconds. Lost packets and pauses delay
 * only some samples, but they do so in nearly each second. A single pause spoils one second.
 */

/** Bounds of a time, in milliseconds. */
export interface Spread {
  /** The time has been at least this long in five of the last six seconds. */
  readonly low: number;
  /** It has been at most this long in all but one or two of the last 60 seconds. */
  readonly high: number;
}

/** A difference below this is not worth a handover, and healthy hosts have such jitter. */
export const NOTICEABLE_MS = 20;
export const RECENT_SECONDS = 6;
const RISING_SECONDS = 3;
/**
 * With a shorter memory, one of several equally jittery hosts would look healthy by chance a few
 * times a day.
 */
export const KEPT_SECONDS = 60;

export class WorstTimes {
  /** Oldest first. Seconds without a sample are left out: an idle disk is neither slow nor fast. */
  readonly #seconds: number[] = [];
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

  get spread(): Spread {
    const { length } = this.#seconds;
    const spared = length >= KEPT_SECONDS / 2 ? 2 : Math.min(1, length - 1);
    const low = this.#low;
    return { low, high: Math.max(low, ascending(this.#seconds).at(-1 - spared) ?? 0) };
  }

  /** The second longest of the recent seconds. */
  get recentHigh(): number {
    return this.#recent.at(-2) ?? 0;
  }

  /** The second longest of the seconds before those that `riseMs` judges. */
  get earlierHigh(): number {
    return ascending(this.#seconds.slice(0, -RISING_SECONDS)).at(-2) ?? 0;
  }

  /** The longest sample of this second and of the two before. */
  get latestHigh(): number {
    return Math.max(this.#open ?? 0, ...this.#seconds.slice(-2));
  }

  /** Time that two of the last three seconds have reached, if they were much slower; else 0. */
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
