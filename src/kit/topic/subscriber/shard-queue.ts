/**
 * ShardQueue reads the events of one shard of a topic in order. It lists the events after its
 * position. Once it has all of them, it continues with those that the feed delivers.
 */
import type { StoredEvent } from '../../types.ts';
import type { RawEvent } from '../event-entry.ts';
import type { PlacedEvent } from './progress.ts';

/** Events that a queue holds at most, also while it lists. Later ones are listed when needed. */
const MAX_EVENTS = 500;
const MAX_BYTES = 256 * 1024;

export interface EventPage {
  readonly events: readonly RawEvent[];
  /** There are more events after these. */
  readonly hasMore: boolean;
}

/** Reads the events after a position. */
export type ListEvents = (after: number) => Promise<EventPage>;

const decoder = new TextDecoder();

function placed({ position, body }: RawEvent): PlacedEvent {
  return { position, event: JSON.parse(decoder.decode(body)) as StoredEvent };
}

export class ShardQueue {
  readonly #list: ListEvents;
  #events: RawEvent[] = [];
  #bytes = 0;
  /** Position of the last event in the queue, or of the last one that was taken. */
  #last = 0;
  /** All events after `#last` will be offered. */
  #isComplete = false;
  /** Number of interruptions. A list that began before one is not complete. */
  #interruptions = 0;
  #isClosed = false;
  /** `peek` returns no events until the next `restart`. */
  #isSuspended = false;
  #wake: (() => void) | null = null;

  constructor(list: ListEvents) {
    this.#list = list;
  }

  /** Begins after a position. */
  restart(position: number): void {
    this.#events = [];
    this.#bytes = 0;
    this.#last = position;
    this.#isSuspended = false;
    this.interrupt();
  }

  /** Adds a new event. The events of a topic are offered in the order of their positions. */
  offer(event: RawEvent): void {
    if (event.position <= this.#last) return;
    if (this.#isComplete && !this.#isFull) this.#add(event);
    else this.interrupt();
    this.#notify();
  }

  /** Events may have been missed: the queue lists again. */
  interrupt(): void {
    this.#isComplete = false;
    this.#interruptions++;
    this.#notify();
  }

  /** Ends the wait of `peek`, since the reader has to begin again. */
  suspend(): void {
    this.#isSuspended = true;
    this.#notify();
  }

  close(): void {
    this.#isClosed = true;
    this.#notify();
  }

  /** Number of events that `peek` would return without waiting. */
  get size(): number {
    return this.#events.length;
  }

  /** Returns a new copy of an event. `index` must be less than `size`. */
  at(index: number): PlacedEvent {
    return placed(this.#events[index]!);
  }

  /** Waits for events, and returns up to `limit` of them. Returns none if closed or suspended. */
  async peek(limit: number): Promise<readonly PlacedEvent[]> {
    while (!this.#isClosed && !this.#isSuspended && this.#events.length === 0) {
      if (this.#isComplete) await this.#change();
      else await this.#refill();
    }
    return this.#isClosed || this.#isSuspended ? [] : this.ready(limit);
  }

  /** Returns up to `limit` events without waiting. */
  ready(limit: number): readonly PlacedEvent[] {
    return this.#events.slice(0, limit).map(placed);
  }

  /** Removes the events up to a position. */
  drop(position: number): void {
    let count = 0;
    for (const event of this.#events) {
      if (event.position > position) break;
      this.#bytes -= event.body.byteLength;
      count++;
    }
    this.#events.splice(0, count);
  }

  async #refill(): Promise<void> {
    const interruptions = this.#interruptions;
    const { events, hasMore } = await this.#list(this.#last);
    for (const event of events) {
      if (event.position <= this.#last) continue;
      // The next list finds the others.
      if (this.#isFull) return;
      this.#add(event);
    }
    // An event that was offered meanwhile is in the list, or it has interrupted the list.
    this.#isComplete = !hasMore && interruptions === this.#interruptions;
  }

  get #isFull(): boolean {
    return this.#events.length >= MAX_EVENTS || this.#bytes >= MAX_BYTES;
  }

  #add(event: RawEvent): void {
    this.#events.push(event);
    this.#bytes += event.body.byteLength;
    this.#last = event.position;
  }

  #notify(): void {
    this.#wake?.();
    this.#wake = null;
  }

  #change(): Promise<void> {
    return new Promise((resolve) => {
      this.#wake = resolve;
    });
  }
}
