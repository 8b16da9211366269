/**
 * Splits the deletion of processed events into small transactions. A node applies a transaction
 * without a pause, and new events wait meanwhile.
 */
import { MAX_TXN_OPERATIONS } from '../../../api/client-limits.ts';
import { delRange, type Client, type Operation } from '../../../client/index.ts';
import type { TopicKeys } from '../../keys.ts';

/** Entries that a transaction deletes. This takes a node less than the commit itself. */
export const USUAL_ENTRIES = 64;
/** Like `USUAL_ENTRIES`, while the deletion is behind. This takes a node a few milliseconds. */
export const MAX_ENTRIES = 500;

/** Shards that are counted at the same time. */
const MAX_COUNTS = 32;

/** Processed events of a shard: all up to `last`. */
export interface ProcessedEvents {
  readonly shard: number;
  readonly last: number;
}

/** Processed events of a shard, as a range of keys. */
export interface EventRange {
  readonly start: string;
  readonly end: string;
  /** Number of entries. An estimate if the whole topic has at most MAX_ENTRIES. */
  readonly count: number;
}

/** Transaction that deletes entries. */
export interface Deletion {
  readonly operations: readonly Operation[];
  readonly entries: number;
}

/** Returns the ranges that may have events. */
export async function rangesOf(
  client: Client,
  keys: TopicKeys,
  processed: readonly ProcessedEvents[],
): Promise<EventRange[]> {
  if (processed.length === 0) return [];
  const events = await client.count({ prefix: keys.allEvents });
  if (events === 0) return [];
  const spans = processed.map(({ shard, last }) => ({ start: keys.events(shard), end: keys.event(shard, last + 1) }));
  // One count is cheaper than one for each shard.
  if (events <= MAX_ENTRIES) return spans.map((span) => ({ ...span, count: events / spans.length }));
  const ranges: EventRange[] = [];
  for (let i = 0; i < spans.length; i += MAX_COUNTS) {
    const counted = spans.slice(i, i + MAX_COUNTS).map(async (span) => ({ ...span, count: await client.count(span) }));
    ranges.push(...(await Promise.all(counted)));
  }
  return ranges.filter(({ count }) => count > 0);
}

/** Yields each transaction. `limit` returns the number of entries for the next one. */
export async function* deletions(
  client: Client,
  ranges: readonly EventRange[],
  limit: () => number,
): AsyncGenerator<Deletion> {
  let operations: Operation[] = [];
  let entries = 0;
  for (const { start, end, count } of ranges) {
    let from = start;
    let left = count;
    for (let size = limit(); left > size; size = limit()) {
      const page = await client.keys({ start: from, end, limit: size });
      if (page.entries.length < size) break;
      const next = `${page.entries.at(-1)!.key}0`;
      yield { operations: [delRange(from, next)], entries: size };
      from = next;
      left -= size;
    }
    if (operations.length === MAX_TXN_OPERATIONS || (entries > 0 && entries + left > limit())) {
      yield { operations, entries };
      operations = [];
      entries = 0;
    }
    operations.push(delRange(from, end));
    entries += left;
  }
  if (operations.length > 0) yield { operations, entries };
}
