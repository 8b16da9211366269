/**
 * Queue of the waiters of one name, first come first served. Waiters are found by lease, and can
 * leave from any position.
 */
import { bisect } from '../base/bisect.ts';
import { invariant } from '../errors.ts';
import type { Waiter } from './types.ts';

/** Slots of former waiters are removed when there are this many and they are the larger part. */
const MIN_COMPACTION = 32;

export class WaitQueue {
  /** Waiters by wait id. Waiters before `#first` have left. */
  #waiters: Waiter[] = [];
  #first = 0;
  readonly #byLease = new Map<string, Waiter>();

  get size(): number {
    return this.#byLease.size;
  }

  get first(): Waiter | undefined {
    return this.#waiters[this.#first];
  }

  get last(): Waiter | undefined {
    return this.#first < this.#waiters.length ? this.#waiters.at(-1) : undefined;
  }

  find(lease: string): Waiter | undefined {
    return this.#byLease.get(lease);
  }

  /** Number of waiters ahead of this one. */
  position(waiter: Waiter): number {
    return this.#placeOf(waiter) - this.#first;
  }

  toArray(): readonly Waiter[] {
    return this.#waiters.slice(this.#first);
  }

  add(waiter: Waiter): void {
    const { last } = this;
    invariant(last === undefined || last.waitId < waiter.waitId, 'a new waiter needs the largest waitId');
    invariant(!this.#byLease.has(waiter.lease), 'a lease waits once for a name');
    this.#waiters.push(waiter);
    this.#byLease.set(waiter.lease, waiter);
  }

  remove(waiter: Waiter): void {
    const place = this.#placeOf(waiter);
    this.#byLease.delete(waiter.lease);
    if (place > this.#first) {
      this.#waiters.splice(place, 1);
      return;
    }
    this.#first += 1;
    if (this.#first >= MIN_COMPACTION && this.#first * 2 >= this.#waiters.length) {
      this.#waiters = this.#waiters.slice(this.#first);
      this.#first = 0;
    }
  }

  #placeOf({ lease, waitId }: Waiter): number {
    const place = bisect(this.#first, this.#waiters.length, (at) => this.#waiters[at]!.waitId < waitId);
    invariant(this.#waiters[place]?.lease === lease, `lease ${lease} does not wait with waitId ${waitId}`);
    return place;
  }
}
