/**
 * Warns when the wall clock of this machine jumps, or differs from that of the cluster. Safety
 * never depends on wall clocks. But idempotency keys and lock delays end by the clock of the
 * cluster, which is wrong if most voters' clocks are.
 */

/** Machines with NTP differ by less than a tenth of a second. */
export const CLOCK_TOLERANCE_MS = 5000;

/**
 * Time for which a difference must last. A paused process reads the clocks of its peers late, and
 * their next reports correct that.
 */
const LASTING_MS = 60_000;
/** Interval of warnings about a lasting difference. */
const REPEAT_MS = 3_600_000;

const EFFECT = 'if most voters have wrong clocks, idempotency keys are forgotten too early or too late';

export class ClockWatch {
  /** Wall clock minus monotonic clock. */
  #offsetMs: number | null = null;
  /** Monotonic time since which the clocks differ; null while they agree. */
  #differsSinceMs: number | null = null;
  #warnedMs = -Infinity;

  /** Called regularly. `clusterMs`: time of the cluster. Returns a warning, or null. */
  check(monotonicMs: number, wallMs: number, clusterMs: number): string | null {
    const offsetMs = wallMs - monotonicMs;
    const jumpMs = this.#offsetMs === null ? 0 : offsetMs - this.#offsetMs;
    this.#offsetMs = offsetMs;
    if (Math.abs(jumpMs) >= CLOCK_TOLERANCE_MS) {
      const direction = jumpMs > 0 ? 'ahead' : 'back';
      return `the clock of this machine jumped ${seconds(jumpMs)} s ${direction}: ${EFFECT}`;
    }
    const behindMs = clusterMs - wallMs;
    this.#differsSinceMs = Math.abs(behindMs) < CLOCK_TOLERANCE_MS ? null : (this.#differsSinceMs ?? monotonicMs);
    const isLasting = monotonicMs - (this.#differsSinceMs ?? monotonicMs) >= LASTING_MS;
    if (!isLasting || monotonicMs - this.#warnedMs < REPEAT_MS) return null;
    this.#warnedMs = monotonicMs;
    const difference = `${seconds(behindMs)} s ${behindMs > 0 ? 'behind' : 'ahead of'}`;
    return `the clock of this machine is ${difference} the time of the cluster: ${EFFECT}; synchronize all clocks`;
  }
}

function seconds(ms: number): number {
  return Math.round(Math.abs(ms) / 1000);
}
