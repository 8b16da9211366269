/**
 * Sends answers within the budget of a node (ADR 0041). An answer counts until its socket has taken
 * it. A long answer is encoded in steps, each when the socket has taken the step before.
 */
import type { ServerResponse } from 'node:http';
import { clearTimeout, setTimeout } from 'node:timers';

import { SMALL_ANSWER_BYTES, type Budget, type Hold } from './budget.ts';
import type { KeyEntry, KvEntry } from '../kv/types.ts';

/** Weight that one step reads or encodes. It takes a few milliseconds. */
export const STEP_WEIGHT = 512 * 1024;

/** Weight of an entry without its key and value: its objects in memory. */
export const ENTRY_WEIGHT = 320;

/** Unsent bytes of a stream that do not count, so that a small event needs no bookkeeping. */
const FREE_UNSENT_BYTES = 4 * 1024;

/** Returns the memory of an entry in bytes. It also measures the work of encoding the entry. */
export function weightOf(entry: KvEntry | KeyEntry): number {
  return ENTRY_WEIGHT + entry.key.length + ('value' in entry ? entry.value.length : 0);
}

export function weightOfEntries(entries: readonly (KvEntry | KeyEntry)[]): number {
  let weight = 0;
  for (const entry of entries) weight += weightOf(entry);
  return weight;
}

/** Cuts one task into steps of about `STEP_WEIGHT`. The first step begins without a wait. */
export class Pace {
  readonly #budget: Budget;
  readonly #signal: AbortSignal | undefined;
  #weight = 0;

  constructor(budget: Budget, signal: AbortSignal | undefined) {
    this.#budget = budget;
    this.#signal = signal;
  }

  /** Resolves when work of this weight may be done. Rejects when the signal aborts. */
  async spend(weight: number): Promise<void> {
    if (this.#weight > 0 && this.#weight + weight > STEP_WEIGHT) {
      await this.#budget.turn(weight, { signal: this.#signal });
      this.#weight = 0;
    }
    this.#weight += weight;
  }

  /** Ends the step. A task that has awaited its socket continues outside of the budget's turns. */
  endStep(): void {
    this.#weight = Infinity;
  }
}

/**
 * Returns the time in which a client must take the next step of a long answer. `laggedMs`: the time
 * that its earlier steps took. The answer holds its memory meanwhile, so a client gets `stallMs`
 * for each step, but for all steps together while other answers wait for memory.
 */
export function timeToRead(budget: Budget, stallMs: number, laggedMs: number): number {
  return budget.waiting > 0 ? stallMs - laggedMs : stallMs;
}

export interface Sink {
  readonly writableLength: number;
  write(chunk: Uint8Array | string, callback?: () => void): boolean;
  cork(): void;
  uncork(): void;
}

/** Writes to a response or a stream, and counts the bytes that it has not sent. */
export class Outflow {
  readonly #budget: Budget;
  readonly #sink: Sink;
  readonly #hold: Hold;
  readonly #onDrain: () => void;
  #pendingWrites = 0;
  #isLagging = false;
  readonly #onWritten = (): void => {
    const isEmpty = --this.#pendingWrites === 0;
    this.#hold.resize(isEmpty ? 0 : this.#sink.writableLength);
    if (!isEmpty || !this.#isLagging) return;
    this.#isLagging = false;
    this.#onDrain();
  };

  constructor(budget: Budget, sink: Sink, onDrain: () => void) {
    this.#budget = budget;
    this.#sink = sink;
    this.#hold = budget.hold(0);
    this.#onDrain = onDrain;
  }

  /** Returns false if the writer must wait for `onDrain`. */
  write(chunk: Uint8Array | string): boolean {
    if (this.#sink.writableLength + chunk.length <= FREE_UNSENT_BYTES) {
      this.#sink.write(chunk);
      return !this.#isLagging;
    }
    this.#pendingWrites++;
    const hasSpace = this.#sink.write(chunk, this.#onWritten);
    const unsent = this.#sink.writableLength;
    this.#hold.resize(unsent);
    if (!hasSpace || (unsent > FREE_UNSENT_BYTES && !this.#budget.hasRoom)) this.#isLagging = true;
    return !this.#isLagging;
  }

  /** Must be called when the sink has closed. */
  close(): void {
    this.#hold.release();
  }
}

/**
 * Counts an ended response until its socket has taken it, and closes the connection if that takes
 * longer than `stallMs`. Node.js bounds small remainders: it reads no further requests behind them.
 */
export function holdUntilSent(budget: Budget, response: ServerResponse, stallMs: number): void {
  const bytes = response.writableLength;
  if (bytes <= SMALL_ANSWER_BYTES) return;
  const { socket } = response.req;
  if (socket.destroyed) return;
  const hold = budget.hold(bytes);
  const timer = setTimeout(() => socket.destroy(), stallMs).unref();
  const release = (): void => {
    hold.release();
    clearTimeout(timer);
    socket.off('close', release);
  };
  // The response of a pipelined request does not learn that its socket has closed.
  socket.setMaxListeners(0).on('close', release);
  response.once('finish', release);
}
