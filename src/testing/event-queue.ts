/** EventQueue has the scheduled events by virtual time, and those of one time in their order. */
import TinyQueue from 'tinyqueue';

export interface ScheduledEvent {
  readonly at: number;
  readonly order: number;
  /** Null if cancelled. */
  run: (() => void) | null;
}

export class EventQueue {
  now = 0;
  readonly #heap = new TinyQueue<ScheduledEvent>([], (a, b) => a.at - b.at || a.order - b.order);
  #order = 0;

  after(delay: number, run: () => void): ScheduledEvent {
    const item: ScheduledEvent = { at: this.now + delay, order: this.#order++, run };
    this.#heap.push(item);
    return item;
  }

  /** Time of the next event; Infinity if there is none. */
  get nextAt(): number {
    for (let next = this.#heap.peek(); next !== undefined; next = this.#heap.peek()) {
      if (next.run !== null) return next.at;
      this.#heap.pop();
    }
    return Infinity;
  }

  /** Runs the next event. Returns false if there is none. */
  step(): boolean {
    if (this.nextAt === Infinity) return false;
    const { at, run } = this.#heap.pop()!;
    this.now = at;
    run?.();
    return true;
  }
}
