/**
 * SharedWaits holds the writers that wait for a transaction which has lost.
 *
 * The writers of one wait continue together, in the order of their arrival, as soon as one of them
 * runs out of time. Otherwise the deletion of a key could pass its put, which is still waiting.
 */
import type { ClientEnvironment } from '../../base/environment.ts';

export interface SharedWait {
  /** Adds a writer of `keys`, which can wait for at most `ms`. */
  join(keys: readonly string[], ms: number): Promise<void>;
  end(): void;
}

export class SharedWaits {
  readonly #environment: ClientEnvironment;
  readonly #byCause = new Map<object, SharedWait>();
  readonly #byKey = new Map<string, SharedWait>();

  constructor(environment: ClientEnvironment) {
    this.#environment = environment;
  }

  /** Returns the waits that have a writer of one of these keys. */
  of(keys: readonly string[]): SharedWait[] {
    return this.#byKey.size === 0 ? [] : [...new Set(keys.flatMap((key) => this.#byKey.get(key) ?? []))];
  }

  /** Returns the wait for `cause`. If it is new, `begin` arranges for its end. */
  for(cause: object, begin: (end: () => void) => void): SharedWait {
    const open = this.#byCause.get(cause);
    if (open !== undefined) return open;
    const { promise, resolve } = Promise.withResolvers<void>();
    const cleanups: (() => void)[] = [() => this.#byCause.delete(cause)];
    const end = (): void => {
      for (const cleanup of cleanups.splice(0)) cleanup();
      resolve();
    };
    const join = (keys: readonly string[], ms: number): Promise<void> => {
      for (const key of keys) this.#byKey.set(key, wait);
      cleanups.push(this.#environment.after(ms, end), () => keys.forEach((key) => this.#byKey.delete(key)));
      return promise;
    };
    const wait: SharedWait = { join, end };
    this.#byCause.set(cause, wait);
    begin(end);
    return wait;
  }
}
