/**
 * LongRange is a RangeResponse whose keys are converted and encoded in parts. A million keys in one
 * step would stop the event loop for longer than an election timeout.
 */
import { setImmediate as nextTurn } from 'node:timers/promises';

import type { MessageInit } from './messages.ts';

/** Keys of one part. Encoding them takes a few milliseconds. */
export const PART_KEYS = 2000;

export type RangePart = readonly MessageInit<'KeyValue'>[];

export class LongRange {
  /** All fields but `kvs`. */
  readonly rest: MessageInit<'RangeResponse'>;
  /** No part is empty. */
  readonly #parts: Iterable<RangePart>;

  constructor(rest: MessageInit<'RangeResponse'>, parts: Iterable<RangePart>) {
    this.rest = rest;
    this.#parts = parts;
  }

  /** Converts one part in each turn of the event loop. Rejects when the signal aborts. */
  async mapParts<T>(convert: (part: RangePart) => T, signal: AbortSignal): Promise<T[]> {
    const converted: T[] = [];
    for (const part of this.#parts) {
      converted.push(convert(part));
      await nextTurn();
      signal.throwIfAborted();
    }
    return converted;
  }
}
