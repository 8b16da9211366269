/** RecentDurations tells how long requests and calls have taken at this instance of late. */
import type { ClientEnvironment } from '../../../../base/environment.ts';

/** A duration counts for one to two periods, so that an outlier does not shape all later drains. */
const PERIOD_MS = 60_000;

export class RecentDurations {
  readonly #environment: ClientEnvironment;
  #period = 0;
  #current = new Map<string, number>();
  #previous = new Map<string, number>();

  constructor(environment: ClientEnvironment) {
    this.#environment = environment;
  }

  add(kind: string, ms: number): void {
    this.#advance();
    if (ms > (this.#current.get(kind) ?? 0)) this.#current.set(kind, ms);
  }

  /** Returns the longest duration of one kind, or of all kinds. 0 if there is none. */
  longest(kind?: string): number {
    this.#advance();
    if (kind === undefined) return Math.max(0, ...this.#current.values(), ...this.#previous.values());
    return Math.max(this.#current.get(kind) ?? 0, this.#previous.get(kind) ?? 0);
  }

  #advance(): void {
    const period = Math.floor(this.#environment.now() / PERIOD_MS);
    if (period === this.#period) return;
    this.#previous = period === this.#period + 1 ? this.#current : new Map();
    this.#current = new Map();
    this.#period = period;
  }
}
