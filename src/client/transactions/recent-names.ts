/** RecentNames remembers keys and prefixes for a fixed time. If it is full, it drops the oldest. */
import type { ClientEnvironment } from '../../base/environment.ts';

const MAX_NAMES = 1000;

export class RecentNames {
  readonly #environment: ClientEnvironment;
  readonly #forMs: number;
  /** Name → the time at which it is forgotten. The oldest comes first. */
  readonly #ends = new Map<string, number>();

  constructor(environment: ClientEnvironment, forMs: number) {
    this.#environment = environment;
    this.#forMs = forMs;
  }

  add(name: string): void {
    const ends = this.#ends;
    ends.delete(name);
    ends.set(name, this.#environment.now() + this.#forMs);
    if (ends.size > MAX_NAMES) ends.delete(ends.keys().next().value!);
  }

  has(name: string): boolean {
    return this.#environment.now() < (this.#ends.get(name) ?? -Infinity);
  }
}
