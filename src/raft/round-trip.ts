/**
 * Measures the distance to other members, and decides how many batches or rounds of reads are in
 * flight over it (ADR 0051).
 */

/** A sample counts for one to two periods, so the estimate follows a longer distance in 2 s. */
const PERIOD_MS = 1000;
/** Busy members on one host take up to this long, and more requests would only cost them CPU. */
const MIN_DISTANCE_MS = 8;
/** Requests that leave in one round trip. A caller waits for half a gap, 3 % of the round trip. */
const REQUESTS_A_ROUND_TRIP = 16;
/** Shortest gap between requests. Nearby members exchange them at about this rate. */
const MIN_GAP_MS = 2;

/**
 * RoundTrip is the shortest recent time from a request to its answer. Load and pauses delay some
 * answers, and distance delays all. Only requests that wait for no disk may be measured.
 */
export class RoundTrip {
  #shortestMs = Infinity;
  #shortestBeforeMs = Infinity;
  #periodEndMs = -Infinity;

  /** 0 until the first sample. */
  get ms(): number {
    return this.#shortestMs === Infinity ? 0 : Math.min(this.#shortestMs, this.#shortestBeforeMs);
  }

  add(sentMs: number, nowMs: number): void {
    // A core does not know the time until its driver calls `clock`.
    if (Number.isNaN(sentMs)) return;
    if (nowMs >= this.#periodEndMs) {
      this.#periodEndMs = nowMs + PERIOD_MS;
      this.#shortestBeforeMs = this.#shortestMs;
      this.#shortestMs = Infinity;
    }
    this.#shortestMs = Math.min(this.#shortestMs, nowMs - sentMs);
  }
}

function gapMs(roundTripMs: number): number {
  return Math.max(MIN_GAP_MS, roundTripMs / REQUESTS_A_ROUND_TRIP);
}

/**
 * Returns how many requests may be in flight: 1 without distance, else those of two round trips,
 * since an answer may also wait for a disk. At most 32.
 */
export function maxInFlight(roundTripMs: number): number {
  return roundTripMs < MIN_DISTANCE_MS ? 1 : Math.round((2 * roundTripMs) / gapMs(roundTripMs));
}

/**
 * Returns the milliseconds until a request may follow `inFlight` others, of which the last left
 * `sinceMs` ago. Infinity: not before an answer.
 */
export function delayBehind(inFlight: number, sinceMs: number, roundTripMs: number): number {
  return inFlight >= maxInFlight(roundTripMs) ? Infinity : Math.max(0, gapMs(roundTripMs) - sinceMs);
}
