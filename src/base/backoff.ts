/**
 * Exponential backoff with "full jitter" (Brooker, "Exponential Backoff And Jitter", 2015): each
 * delay is a random part of a bound that doubles. So clients that failed together do not retry
 * together.
 */
import type { ClientEnvironment } from './environment.ts';

/**
 * Exponential back-off between the attempts of a call. Each delay is random, up to its bound. A
 * node's `Retry-After` takes precedence, except for renewals and releases, since a lease could
 * expire meanwhile.
 */
export interface BackoffOptions {
  /** Bound of the first delay. Milliseconds, default 50. */
  readonly baseMs?: number | undefined;
  /** Largest bound. Milliseconds, default 2000. */
  readonly maxMs?: number | undefined;
}

export class Backoff {
  readonly #baseMs: number;
  readonly #maxMs: number;
  readonly #environment: Pick<ClientEnvironment, 'random'>;
  #failures = 0;

  constructor(environment: Pick<ClientEnvironment, 'random'>, { baseMs = 50, maxMs = 2000 }: BackoffOptions = {}) {
    this.#environment = environment;
    this.#baseMs = baseMs;
    this.#maxMs = maxMs;
  }

  /** Returns the next delay in milliseconds, and counts one more failure. */
  next(): number {
    const bound = Math.min(this.#maxMs, this.#baseMs * 2 ** Math.min(this.#failures++, 30));
    return this.#environment.random() * bound;
  }

  reset(): void {
    this.#failures = 0;
  }
}
