/** Time that advances only when the test says so. */
import type { ClientEnvironment } from '../../src/base/environment.ts';
import { Random } from '../../src/testing/random.ts';

interface Timer {
  readonly at: number;
  readonly order: number;
  readonly task: () => void;
}

export class FakeTime implements ClientEnvironment {
  readonly #random: Random;
  readonly #timers = new Set<Timer>();
  #now = 1000;
  #order = 0;
  #sleptMs = 0;

  constructor(seed = 1) {
    this.#random = new Random(seed);
  }

  now = (): number => this.#now;
  leaseNow = (): number => this.#now + this.#sleptMs;
  random = (): number => this.#random.float();

  after = (delayMs: number, task: () => void): (() => void) => {
    const timer = { at: this.#now + Math.max(0, delayMs), order: this.#order++, task };
    this.#timers.add(timer);
    return () => this.#timers.delete(timer);
  };

  get pending(): number {
    return this.#timers.size;
  }

  /** Runs all timers that become due, each with its immediate effects. */
  async pass(ms: number): Promise<void> {
    const end = this.#now + ms;
    await settle();
    for (;;) {
      const due = this.#next(end);
      if (due === null) break;
      this.#now = Math.max(this.#now, due.at);
      this.#timers.delete(due);
      due.task();
      await settle();
    }
    this.#now = Math.max(this.#now, end);
    await settle();
  }

  /** The event loop is blocked for so long, and its timers are late. */
  stall(ms: number): void {
    this.#now += ms;
  }

  /** Advances time until the promise settles, at most `limitMs`. Returns its result. */
  async until<T>(promise: Promise<T>, limitMs = 600_000): Promise<T> {
    let settled = false;
    promise.then(
      () => (settled = true),
      () => (settled = true),
    );
    const end = this.#now + limitMs;
    await settle();
    while (!settled) {
      const due = this.#next(end);
      if (due === null) throw new Error(`not settled within ${limitMs} ms of fake time`);
      await this.pass(Math.max(0, due.at - this.#now));
    }
    return promise;
  }

  /** The machine sleeps for so long: its monotonic clock and its timers stop. */
  sleep(ms: number): void {
    this.#sleptMs += ms;
  }

  #next(end: number): Timer | null {
    let next: Timer | null = null;
    for (const timer of this.#timers) {
      if (timer.at > end) continue;
      if (next === null || timer.at < next.at || (timer.at === next.at && timer.order < next.order)) next = timer;
    }
    return next;
  }
}

/** Runs all immediate effects of earlier events. */
export function settle(): Promise<void> {
  return new Promise((resolve) => setImmediate(resolve));
}

/** Returns the error of a rejected promise. */
export async function failure(promise: Promise<unknown>): Promise<unknown> {
  try {
    await promise;
  } catch (error) {
    return error;
  }
  throw new Error('it did not fail');
}
