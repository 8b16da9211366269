/**
 * FutureTimers has the keys of a shard's timers that are due soon, and one local timer for the
 * first of them. A local timer for each key would take five times the memory.
 */
import { bisect } from '../../../base/bisect.ts';
import type { KitEnvironment } from '../../types.ts';

export class FutureTimers {
  readonly #environment: KitEnvironment;
  readonly #prefixLength: number;
  readonly #onDue: (key: string) => void;
  /** Sorted, and so in the order of their due times. */
  readonly #keys: string[] = [];
  #cancel: () => void = () => undefined;

  /** The due time follows `prefix` in each key. */
  constructor(environment: KitEnvironment, prefix: string, onDue: (key: string) => void) {
    this.#environment = environment;
    this.#prefixLength = prefix.length;
    this.#onDue = onDue;
  }

  add(key: string): void {
    const index = this.#indexOf(key);
    if (this.#keys[index] === key) return;
    this.#keys.splice(index, 0, key);
    if (index === 0) this.#setTimer();
  }

  delete(key: string): void {
    const index = this.#indexOf(key);
    if (this.#keys[index] !== key) return;
    this.#keys.splice(index, 1);
    if (index === 0) this.#setTimer();
  }

  containing(text: string): readonly string[] {
    return this.#keys.filter((key) => key.includes(text, this.#prefixLength));
  }

  clear(): void {
    this.#keys.length = 0;
    this.#cancel();
  }

  /** Index of the first key that is not smaller. */
  #indexOf(key: string): number {
    return bisect(0, this.#keys.length, (at) => this.#keys[at]! < key);
  }

  #delayOf(key: string): number {
    return Number.parseInt(key.slice(this.#prefixLength), 10) - this.#environment.wallNow();
  }

  #setTimer(): void {
    this.#cancel();
    const [first] = this.#keys;
    if (first === undefined) return;
    this.#cancel = this.#environment.after(Math.max(0, this.#delayOf(first)), () => this.#ring(), true);
  }

  /** A timer of Node may fire early. */
  #ring(): void {
    const count = this.#keys.findIndex((key) => this.#delayOf(key) > 0);
    const due = this.#keys.splice(0, count === -1 ? Infinity : count);
    this.#setTimer();
    for (const key of due) this.#onDue(key);
  }
}
