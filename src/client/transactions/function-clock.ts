/**
 * FunctionClock measures the time that the functions of transactions take themselves.
 *
 * In a burst, 2,000 functions get their reads together, and then compute for 1 ms each. By an
 * ordinary clock, each has taken up to 2 s. So this clock follows real time only while a single
 * function runs. While several run, it advances with the ticks of a timer. A function that waits
 * for another service sees all these ticks, whereas a burst holds up the timer.
 */
import type { ClientEnvironment } from '../../base/environment.ts';

const TICK_MS = 10;

export class FunctionClock {
  readonly #environment: ClientEnvironment;
  #runningCount = 0;
  #ms = 0;
  #readAt = 0;
  #isTicking = false;

  constructor(environment: ClientEnvironment) {
    this.#environment = environment;
  }

  now(): number {
    const now = this.#environment.now();
    if (this.#runningCount === 1) this.#ms += now - this.#readAt;
    this.#readAt = now;
    return this.#ms;
  }

  /** A function begins, or its wait for the cluster ends. Returns `now`. */
  enter(): number {
    const now = this.now();
    if (++this.#runningCount > 1 && !this.#isTicking) this.#tickLater();
    return now;
  }

  /** A function ends, or waits for the cluster. Returns `now`. */
  leave(): number {
    const now = this.now();
    this.#runningCount--;
    return now;
  }

  #tickLater(): void {
    this.#isTicking = true;
    const tick = (): void => {
      this.#isTicking = false;
      if (this.#runningCount < 2) return;
      this.#ms += TICK_MS;
      this.#tickLater();
    };
    this.#environment.after(TICK_MS, tick, true);
  }
}

/** Own time of one function: it runs from its start, except during its waits for the cluster. */
export class Stopwatch {
  readonly #clock: FunctionClock;
  #pauseCount = 0;
  #ms = 0;
  #since: number;

  constructor(clock: FunctionClock) {
    this.#clock = clock;
    this.#since = clock.enter();
  }

  get ms(): number {
    return this.#pauseCount > 0 ? this.#ms : this.#ms + this.#clock.now() - this.#since;
  }

  /** Pauses may overlap. A pause without `resume` stops the watch. */
  pause(): void {
    if (this.#pauseCount++ === 0) this.#ms += this.#clock.leave() - this.#since;
  }

  resume(): void {
    if (--this.#pauseCount === 0) this.#since = this.#clock.enter();
  }
}
