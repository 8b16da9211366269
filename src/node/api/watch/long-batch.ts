/**
 * Reads the large revisions of a watch in parts. One revision can delete a million keys, and a
 * server must not hold all of them for each of its watchers.
 */
import type { Watch, WatchBatch, WatchEvent, WatchOptions } from '../../../api/coordination.ts';
import { STEP_WEIGHT, weightOf } from '../../../base/outflow.ts';

/** Events of up to `STEP_WEIGHT`, or one larger event. Only the part of an empty batch is empty. */
export interface BatchPart extends WatchBatch {
  readonly weight: number;
  /** Position of the next part; null for the last part. */
  readonly next: number | null;
}

/** Batch whose events are not read yet. The position of its watch is behind it already. */
export interface LongBatch {
  readonly revision: number;
  /**
   * Returns the part at a position; the first part is at 0. The caller awaits its step from the
   * budget first. Watches that read a part at about the same time get the same object. Rejects as
   * `Watch.next`, also with ERR_COMPACTED between two parts.
   */
  read(position: number): Promise<BatchPart>;
}

/**
 * Option of a caller that reads its watch only with `pollLazily`. An agent then leaves large
 * batches at its member. It is a symbol, because it is no part of the public options.
 */
export const LAZILY = Symbol('lazily');

export function lazily(options: WatchOptions): WatchOptions {
  return Object.assign({ [LAZILY]: true }, options);
}

/** Watch that can leave the events of a batch unread. */
export interface LazyWatch extends Watch {
  pollLazily(maxWeight: number): WatchBatch | LongBatch | null;
}

/**
 * Weight up to which a server with turns of its own takes a batch whole. Its watchers then send an
 * event with a value of 1 MiB and the previous value in the same turn, and share more work.
 */
export const WHOLE_BATCH_WEIGHT = 5 * STEP_WEIGHT;

/**
 * Like `watch.poll`, but returns a LongBatch for a batch above `maxWeight`. While the budget is
 * used up, every batch that is not small is long.
 */
export function pollLazily(watch: Watch, maxWeight: number): WatchBatch | LongBatch | null {
  if ('pollLazily' in watch) return (watch as LazyWatch).pollLazily(maxWeight);
  const batch: WatchBatch | LongBatch | null = watch.poll();
  return batch === null || isLong(batch) || weightOfBatch(batch) <= maxWeight ? batch : inParts(batch);
}

export function isLong(batch: WatchBatch | LongBatch): batch is LongBatch {
  return 'read' in batch;
}

/** Returns a batch that is in memory as a LongBatch, so that it is encoded in steps. */
export function inParts({ revision, events }: WatchBatch): LongBatch {
  return {
    revision,
    read(from) {
      let weight = 0;
      let end = from;
      for (; end < events.length; end++) {
        const grown = weight + weightOfEvent(events[end]!);
        if (end > from && grown > STEP_WEIGHT) break;
        weight = grown;
      }
      const next = end < events.length ? end : null;
      return Promise.resolve({ revision, events: events.slice(from, end), weight, next });
    },
  };
}

export function weightOfEvents(events: readonly WatchEvent[]): number {
  let weight = 0;
  for (const event of events) weight += weightOfEvent(event);
  return weight;
}

function weightOfEvent({ entry, prev = null }: WatchEvent): number {
  return weightOf(entry) + (prev === null ? 0 : weightOf(prev));
}

/** Weights of whole batches, which many watches may share. */
const weights = new WeakMap<WatchBatch, number>();

function weightOfBatch(batch: WatchBatch): number {
  return weights.getOrInsertComputed(batch, ({ events }) => weightOfEvents(events));
}
