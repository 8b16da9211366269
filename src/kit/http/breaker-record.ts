/**
 * Record in the cluster that a circuit breaker of this instance is open. It uses the lease of the
 * instance, so it ends with it.
 */
import { Backoff } from '../../base/backoff.ts';
import { pause } from '../../base/environment.ts';
import { KvorumError } from '../../errors.ts';
import { inBackground } from '../background-context.ts';
import type { KitContext } from '../types.ts';

export class BreakerRecord {
  readonly #context: KitContext;
  readonly #client: string;
  readonly #closed = new AbortController();
  #isOpen = false;
  /** Time at which the breaker has opened. */
  #since = 0;
  #writing: Promise<void> | null = null;

  constructor(context: KitContext, client: string) {
    this.#context = context;
    this.#client = client;
  }

  /**
   * Writes the state in the background. A state that was replaced meanwhile is skipped. The same
   * state is written again, because the record may have ended with a lease.
   */
  set(isOpen: boolean): void {
    if (isOpen && !this.#isOpen) this.#since = this.#context.environment.wallNow();
    this.#isOpen = isOpen;
    this.#writing ??= inBackground(() => this.#write()).finally(() => {
      this.#writing = null;
    });
  }

  /** The lease of the instance has ended, and the record with it. */
  async close(): Promise<void> {
    this.#closed.abort();
    await this.#writing;
  }

  async #write(): Promise<void> {
    const { environment, keys } = this.#context;
    const { signal } = this.#closed;
    const backoff = new Backoff(environment);
    let written: boolean | null = null;
    while (written !== this.#isOpen && !signal.aborted) {
      const { instance } = this.#context;
      // Before the start, an operator may have opened the breaker: all instances know that.
      if (instance === null) return;
      const isOpen: boolean = this.#isOpen;
      const key = keys.breaker(this.#client, instance.name);
      try {
        const value = JSON.stringify({ since: this.#since });
        if (isOpen) await this.#context.client.put(key, value, { lease: instance.lease, signal });
        else await this.#context.client.delete(key, { signal });
        written = isOpen;
      } catch (error) {
        if (signal.aborted) return;
        // The instance is joining again, or the cluster cannot be reached.
        if (!KvorumError.is(error) || !(error.retryable || error.code === 'ERR_LEASE_NOT_FOUND')) {
          this.#context.report(error, { part: `circuit breaker ${this.#client}` });
          return;
        }
        await pause(environment, backoff.next(), signal);
      }
    }
  }
}
