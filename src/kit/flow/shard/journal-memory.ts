/**
 * Limits the journals that an instance has in memory. After an outage, thousands of runs are due at
 * once, and each may have 1 MiB.
 */
import { reasonOf, within } from '../../../base/environment.ts';
import type { ClientEnvironment } from '../../../client/index.ts';
import { MAX_RUN_BYTES } from '../stored/records.ts';

/** Total size of the journals above which further runs wait. */
export const MAX_JOURNAL_BYTES = 256 * 2 ** 20;
/**
 * Longest wait for room of the next run. A step may wait for the result of another run, so a strict
 * limit could block all of them.
 */
const MAX_WAIT_MS = 1000;

interface LoadOptions<T> {
  readonly stop: AbortSignal;
  /** Resolves when the run has left the memory. */
  readonly left: Promise<void>;
  readonly bytesOf: (loaded: T) => number;
}

export class JournalMemory {
  readonly #environment: ClientEnvironment;
  readonly #maxBytes: number;
  #bytes = 0;
  /** Number of journals that are being read. Each counts with the largest size. */
  #reading = 0;
  /** Resolves when the last waiting run has been admitted. */
  #last: Promise<void> = Promise.resolve();
  #onChange: () => void = () => undefined;

  constructor(environment: ClientEnvironment, maxBytes = MAX_JOURNAL_BYTES) {
    this.#environment = environment;
    this.#maxBytes = maxBytes;
  }

  get isFull(): boolean {
    return this.#bytes + this.#reading * MAX_RUN_BYTES >= this.#maxBytes;
  }

  /**
   * Calls `read` when there is room, and counts the size of the result until `left` resolves. Runs
   * are admitted in order; while there is no room, one a second. Rejects with the reason of `stop`
   * if it aborts before.
   */
  async load<T>(read: () => Promise<T>, { stop, left, bytesOf }: LoadOptions<T>): Promise<T> {
    await this.#waitForRoom(stop);
    try {
      const loaded = await read();
      const bytes = bytesOf(loaded);
      this.#bytes += bytes;
      void left.then(() => {
        this.#bytes -= bytes;
        this.#onChange();
      });
      return loaded;
    } finally {
      this.#readEnded();
    }
  }

  async #waitForRoom(stop: AbortSignal): Promise<void> {
    stop.throwIfAborted();
    const admitted = this.#last.then(() => this.#admit());
    this.#last = admitted;
    const { promise: stopped, reject } = Promise.withResolvers<never>();
    const onAbort = (): void => reject(reasonOf(stop));
    stop.addEventListener('abort', onAbort, { once: true });
    try {
      await Promise.race([admitted, stopped]);
    } catch (error) {
      void admitted.then(() => this.#readEnded());
      throw error;
    } finally {
      stop.removeEventListener('abort', onAbort);
    }
  }

  #readEnded(): void {
    this.#reading--;
    this.#onChange();
  }

  async #admit(): Promise<void> {
    if (this.isFull) {
      const { promise, resolve } = Promise.withResolvers<void>();
      this.#onChange = () => {
        if (!this.isFull) resolve();
      };
      await within(this.#environment, MAX_WAIT_MS, promise);
    }
    this.#reading++;
  }
}
