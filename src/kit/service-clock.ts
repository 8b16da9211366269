/**
 * ServiceClock is the one wall clock of a service. The clock of the cluster decides: an instance
 * that is ahead or behind corrects itself, so all instances agree on the times that they store.
 */
import { LiveMetrics } from '../base/live-metrics.ts';
import type { ClockReading } from '../client/shards/messages.ts';
import type { KitMetrics } from './health/metrics.ts';
import type { KitEnvironment } from './types.ts';

/** Difference that is normal between the clocks of machines. */
export const MAX_SKEW_MS = 10_000;
/**
 * Time for which an instance ignores a jump of the cluster's clock that its own clock does not
 * confirm. An operator can undo the jump meanwhile, before it ends any wait.
 */
const IGNORE_JUMP_MS = 3_600_000;

export class ServiceClock {
  /** The given environment, with this clock as `wallNow`. All parts of a service use it. */
  readonly environment: KitEnvironment;
  readonly #own: KitEnvironment;
  /** Time of the service minus monotonic time. Null before the first reading. */
  #offsetMs: number | null = null;
  /** Monotonic time of the first reading of a jump that is ignored; null without such a jump. */
  #jumpAt: number | null = null;

  constructor(own: KitEnvironment) {
    this.#own = own;
    // The methods of `own` may be those of a class.
    this.environment = {
      now: () => own.now(),
      wallNow: () => this.now(),
      random: () => own.random(),
      after: (delayMs, task, background) => own.after(delayMs, task, background),
      ...(own.leaseNow !== undefined && { leaseNow: own.leaseNow.bind(own) }),
      takeFlow: own.takeFlow,
      maxIdleBytes: own.maxIdleBytes,
      expectWork: own.expectWork,
      onDoubt: own.onDoubt,
      get fetch() {
        return own.fetch;
      },
    };
  }

  /** Whether the cluster has reported its time. Until then, `now` is the clock of the machine. */
  get isSet(): boolean {
    return this.#offsetMs !== null;
  }

  /**
   * Returns the milliseconds since 1970. Between two readings, and while the cluster is
   * unreachable, time continues by the monotonic clock.
   */
  now(): number {
    const own = this.#own.wallNow();
    if (this.#offsetMs === null) return own;
    const continued = Math.floor(this.#own.now() + this.#offsetMs);
    return agree(own, continued) ? own : continued;
  }

  /** Compares the clock with that of the cluster. Called at each join and renewal of the lease. */
  set({ time, clockMs }: ClockReading): void {
    const monotonic = this.#own.now();
    const own = this.#own.wallNow();
    const current = this.now();
    // State-machine time confirms the own clock if the members' clocks were set back.
    const isConfirmed = agree(own, clockMs) || agree(own, time);
    if (!isConfirmed && this.isSet && !agree(clockMs, current)) {
      this.#jumpAt ??= monotonic;
      if (monotonic - this.#jumpAt < IGNORE_JUMP_MS) return;
    }
    this.#jumpAt = null;
    this.#offsetMs = (isConfirmed ? own : clockMs) - monotonic;
  }

  registerGauge({ registry }: KitMetrics): void {
    new LiveMetrics(registry).gauge(
      'kvorum_kit_clock_offset_seconds',
      'Time by which the clock of this machine is ahead of the time that the service uses; 0 within 10 s',
      () => Math.round((this.#own.wallNow() - this.now()) / 1000) || 0,
    );
  }
}

function agree(one: number, other: number): boolean {
  return Math.abs(one - other) <= MAX_SKEW_MS;
}
