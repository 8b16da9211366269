/**
 * LongReads queues the reads that have much work or a large answer (ADR 0041).
 *
 * A read over a million keys would block the event loop, and a hundred answers of 8 MiB at once
 * could exhaust the memory. So these reads run one at a time, in order of arrival, and in time
 * slices over several turns of the event loop. A read begins only while the memory budget has room.
 * If its deadline passes in the queue, it is rejected.
 *
 * No entry is applied between two steps of a read. The Applier waits while `isReading` is true, so
 * the read sees one state throughout. If a snapshot replaces the state, the read starts over.
 */
import type { Budget } from '../../../base/budget.ts';
import { KvorumError } from '../../../errors.ts';
import type { Sliced } from '../../../kv/slices.ts';
import type { Machine } from '../../../machine/machine.ts';
import type { Slice } from './slice.ts';

export interface LongRead<T = unknown> {
  /** Time by which the read must begin, on the monotonic clock. Once begun, it has no deadline. */
  readonly deadline: number;
  readonly signal?: AbortSignal | undefined;
  /** Called again if a snapshot replaces the state in the middle of the read. */
  begin(machine: Machine): Sliced<T>;
  resolve(answer: T): void;
  reject(error: unknown): void;
}

export class LongReads {
  readonly #budget: Budget;
  readonly #maxPending: number;
  #queue: LongRead[] = [];
  /** Steps of the first read, if it has begun. */
  #steps: Sliced<unknown> | null = null;

  constructor(budget: Budget, maxPending: number) {
    this.#budget = budget;
    this.#maxPending = maxPending;
  }

  get pending(): number {
    return this.#queue.length;
  }

  /** A read has begun and is not finished, so the state must not change. */
  get isReading(): boolean {
    return this.#steps !== null;
  }

  get canRun(): boolean {
    return this.isReading || (this.#queue.length > 0 && this.#budget.hasRoom);
  }

  add(read: LongRead): void {
    if (this.#queue.length < this.#maxPending) this.#queue.push(read);
    else read.reject(new KvorumError('ERR_OVERLOADED', 'too many reads are waiting on this node'));
  }

  run(machine: Machine, slice: Slice): void {
    while (this.canRun && !slice.isSpent) {
      const read = this.#queue[0]!;
      // A read that has spanned turns has blocked the entries, so yield to them when it ends.
      const isResumed = this.isReading;
      try {
        read.signal?.throwIfAborted();
        machine.kv.meter.beginStep();
        const step = slice.run((this.#steps ??= read.begin(machine)));
        if (step.done !== true) return;
        read.resolve(step.value);
      } catch (error) {
        read.reject(error);
      }
      this.#steps = null;
      this.#queue.shift();
      if (isResumed) return;
    }
  }

  /** A snapshot replaces the state, so the read in progress begins again. */
  restart(): void {
    this.#steps = null;
  }

  /** Ends the waiting reads that are aborted or past their deadline. */
  sweep(now: number): void {
    this.#queue = this.#queue.filter((read, at) => {
      if (at === 0 && this.isReading) return true;
      if (read.signal?.aborted === true) read.reject(read.signal.reason);
      else if (read.deadline <= now) read.reject(this.#budget.late());
      else return true;
      return false;
    });
  }

  close(error: KvorumError): void {
    this.#steps = null;
    for (const read of this.#queue.splice(0)) read.reject(error);
  }
}
