/** Bulkhead: limits the calls that run at the same time. The others wait in order. */
import { reasonOf } from './environment.ts';
import { KvorumError } from '../errors.ts';

/** Default number of waiting calls for each running one. Others would wait until their timeout. */
const WAITING_RATIO = 100;

export class Bulkhead {
  readonly #name: string;
  readonly #limit: number;
  readonly #maxWaiting: number;
  #running = 0;
  readonly #waiting = new Set<() => void>();

  constructor(name: string, limit: number, maxWaiting = limit * WAITING_RATIO) {
    this.#name = name;
    this.#limit = limit;
    this.#maxWaiting = maxWaiting;
  }

  /**
   * Runs `call` when it is its turn. Rejects with ERR_OVERLOADED if too many calls wait, and with
   * the reason of the signal if it aborts before.
   */
  async run<T>(signal: AbortSignal | null, call: () => Promise<T>): Promise<T> {
    await this.#acquire(signal);
    try {
      return await call();
    } finally {
      this.#release();
    }
  }

  #acquire(signal: AbortSignal | null): Promise<void> {
    if (signal?.aborted === true) return Promise.reject(reasonOf(signal));
    if (this.#running < this.#limit) {
      this.#running++;
      return Promise.resolve();
    }
    if (this.#waiting.size >= this.#maxWaiting) {
      const message = `${this.#waiting.size} calls of ${JSON.stringify(this.#name)} are waiting already`;
      return Promise.reject(
        new KvorumError('ERR_OVERLOADED', message, { details: { refusedBy: `calls ${this.#name}` } }),
      );
    }
    return new Promise((resolve, reject) => {
      const begin = (): void => {
        signal?.removeEventListener('abort', onAbort);
        resolve();
      };
      const onAbort = (): void => {
        this.#waiting.delete(begin);
        reject(reasonOf(signal!));
      };
      this.#waiting.add(begin);
      signal?.addEventListener('abort', onAbort, { once: true });
    });
  }

  /** Passes the slot on to the next call. */
  #release(): void {
    const [next] = this.#waiting;
    if (next === undefined) {
      this.#running--;
      return;
    }
    this.#waiting.delete(next);
    next();
  }
}
