/**
 * StaleTimers has the timers of a shard that may be deleted, whatever the watch says.
 *
 * The owner learns of timers from a watch, which may lag. So it can learn of a timer that it, or
 * the owner before it, has deleted already. If a run took that timer for its due one, it would
 * begin a step without any, and after a crash no owner would continue it.
 */

/** Some seconds of the busiest shard. */
const MAX_TIMERS = 64;

export class StaleTimers {
  /** The oldest first. */
  readonly #keys = new Set<string>();

  has(key: string): boolean {
    return this.#keys.has(key);
  }

  add(key: string): void {
    this.#keys.delete(key);
    this.#keys.add(key);
    if (this.#keys.size > MAX_TIMERS) this.#keys.delete(this.#keys.values().next().value!);
  }

  delete(key: string): void {
    this.#keys.delete(key);
  }
}
