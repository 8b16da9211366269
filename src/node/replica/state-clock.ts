/**
 * Clock for the time stamps of log entries: the clock of the cluster, but never behind
 * state-machine time. If the clock of the cluster was set back, time continues from the state's at
 * the pace of the monotonic clock. Otherwise lock delays and other deadlines in state-machine time
 * would wait until the clock has caught up.
 */
import type { Environment } from '../platform/env.ts';

export class StateClock {
  /** Clock of the cluster, in milliseconds since the epoch. Unlike `now`, it can go back. */
  readonly wallTime: () => number;
  readonly #env: Environment;
  readonly #stateTime: () => number;
  /** State-machine time at the monotonic time `#since`. */
  #base = 0;
  #since = 0;

  /** `stateTime`: state-machine time, in milliseconds since the epoch. */
  constructor(env: Environment, wallTime: () => number, stateTime: () => number) {
    this.wallTime = wallTime;
    this.#env = env;
    this.#stateTime = stateTime;
  }

  /** Milliseconds since the epoch. */
  now(): number {
    const monotonic = this.#env.now();
    const state = this.#stateTime();
    let time = Math.floor(this.#base + monotonic - this.#since);
    if (state > time) {
      this.#base = state;
      this.#since = monotonic;
      time = state;
    }
    return Math.max(this.wallTime(), time);
  }
}
