/** FakeWatch is a watch whose batches, errors and position come from the test. */
import type { Watch, WatchBatch } from '../../../src/api/coordination.ts';

export class FakeWatch implements Watch {
  position: number;
  closed = false;
  polls = 0;
  readonly #batches: WatchBatch[] = [];
  #error: Error | null = null;
  #callback: (() => void) | null = null;

  constructor(position: number) {
    this.position = position;
  }

  push(...batches: WatchBatch[]): void {
    this.#batches.push(...batches);
    this.#changed();
  }

  fail(error: Error): void {
    this.#error = error;
    this.#changed();
  }

  /** Number of batches that were not read yet. */
  get waiting(): number {
    return this.#batches.length;
  }

  poll(): WatchBatch | null {
    this.polls++;
    const batch = this.#batches.shift();
    if (batch !== undefined) {
      this.position = batch.revision + 1;
      return batch;
    }
    if (this.#error !== null) throw this.#error;
    return null;
  }

  changed(callback: () => void): void {
    this.#callback = callback;
  }

  close(): void {
    this.closed = true;
  }

  next(): Promise<IteratorResult<WatchBatch>> {
    throw new Error('HTTP polls');
  }

  [Symbol.asyncIterator](): this {
    return this;
  }

  #changed(): void {
    const callback = this.#callback;
    this.#callback = null;
    callback?.();
  }
}
