/**
 * ConnectionTurns decides who uses the only connection of SQLite next. Callers and background work
 * take turns: all callers that wait, then background work for `SLICE_MS`. So a request never waits
 * for 400 due transactions of runs, and a stream of requests does not stop the runs.
 */
import type { ClientEnvironment } from '../../base/environment.ts';

/** Time after which no further background work begins while a caller waits. */
const SLICE_MS = 20;

export class ConnectionTurns {
  readonly #environment: ClientEnvironment;
  readonly #callers: (() => void)[] = [];
  readonly #background: (() => void)[] = [];
  /** Number of callers that are left in their turn. */
  #callersLeft = 0;
  /** End of the turn of the background work. Null during the turn of the callers. */
  #sliceEnd: number | null = null;

  constructor(environment: ClientEnvironment) {
    this.#environment = environment;
  }

  get hasWaiting(): boolean {
    return this.#callers.length + this.#background.length > 0;
  }

  /** Resolves when `pass` has given the connection to this call. */
  wait(isBackground: boolean): Promise<void> {
    return new Promise((resolve) => (isBackground ? this.#background : this.#callers).push(resolve));
  }

  /** Gives the connection to the next call. Returns false if none waits. */
  pass(): boolean {
    const next = this.#isTurnOfBackground() ? this.#background.shift() : this.#callers.shift();
    next?.();
    return next !== undefined;
  }

  #isTurnOfBackground(): boolean {
    if (this.#callersLeft === 0 && this.#background.length > 0) {
      const now = this.#environment.now();
      this.#sliceEnd ??= now + SLICE_MS;
      if (now < this.#sliceEnd || this.#callers.length === 0) return true;
    }
    this.#sliceEnd = null;
    this.#callersLeft = Math.max(0, (this.#callersLeft || this.#callers.length) - 1);
    return false;
  }
}
