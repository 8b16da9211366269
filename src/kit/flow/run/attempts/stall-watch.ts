/**
 * StallWatch measures how long the event loop stands still while steps run. The instance cannot
 * renew its lease meanwhile. A paused process looks the same.
 */
import { leaseNow } from '../../../../base/environment.ts';
import type { KitEnvironment } from '../../../types.ts';

const INTERVAL_MS = 1000;
/** Shortest time between two timers that is a stall. A shorter one does not end a lease. */
const MIN_STALL_MS = 2500;

export interface Stall {
  /** Time of the last timer before the stall. */
  readonly since: number;
  readonly ms: number;
}

export class StallWatch {
  readonly #environment: KitEnvironment;
  /** Number of steps that run. */
  #steps = 0;
  /** Time at which the timer was set. Null without a timer. */
  #timerAt: number | null = null;
  #last: Stall | null = null;
  #reportedSince: number | null = null;

  constructor(environment: KitEnvironment) {
    this.#environment = environment;
  }

  /** A step begins. Returns the function for its end, which returns a stall during the step. */
  begin(): () => Stall | null {
    const begunAt = leaseNow(this.#environment);
    this.#steps++;
    this.#setTimer();
    return () => {
      this.#steps--;
      this.#measure();
      const stall = this.#last;
      return stall !== null && stall.since + stall.ms > begunAt ? stall : null;
    };
  }

  /** Returns true once for each stall, since a stall interrupts all steps of the process. */
  takeReport({ since }: Stall): boolean {
    const isNew = since !== this.#reportedSince;
    this.#reportedSince = since;
    return isNew;
  }

  #setTimer(): void {
    if (this.#timerAt !== null || this.#steps === 0) return;
    this.#timerAt = leaseNow(this.#environment);
    const tick = (): void => {
      this.#measure();
      this.#timerAt = null;
      this.#setTimer();
    };
    this.#environment.after(INTERVAL_MS, tick, true);
  }

  #measure(): void {
    const since = this.#timerAt!;
    const ms = leaseNow(this.#environment) - since;
    if (ms >= MIN_STALL_MS) this.#last = { since, ms };
  }
}
