/** Counts units of work by number, such as that of a shard, and measures their rates. */
import type { ClientEnvironment } from '../../base/environment.ts';

/** Units per second by number. Numbers without units are left out. */
export type Rates = Readonly<Record<number, number>>;

/** Shortest time of a measurement. */
const MIN_MS = 1000;

export class RateMeter {
  readonly #environment: Pick<ClientEnvironment, 'now'>;
  readonly #units = new Map<number, number>();
  #beganAt: number;
  /** False if nothing was ever counted. Then the rates are unknown, and not 0. */
  #isUsed = false;

  constructor(environment: Pick<ClientEnvironment, 'now'>) {
    this.#environment = environment;
    this.#beganAt = environment.now();
  }

  count(number: number, units: number): void {
    this.#isUsed = true;
    this.#units.set(number, (this.#units.get(number) ?? 0) + units);
  }

  /** Ends a measurement. Returns null if it has been too short, or if nothing was ever counted. */
  take(): Rates | null {
    const now = this.#environment.now();
    const ms = now - this.#beganAt;
    if (!this.#isUsed || ms < MIN_MS) return null;
    const rates = [...this.#units].map(([number, units]) => [number, Number(((units * 1000) / ms).toPrecision(3))]);
    this.#units.clear();
    this.#beganAt = now;
    return Object.fromEntries(rates) as Rates;
  }
}
