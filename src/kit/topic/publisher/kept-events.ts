/**
 * A topic keeps processed events for subscribers whose databases may still lose their last commits:
 * see database-check.ts. They give way if they take too much room.
 */
import { bytes, type Client } from '../../../client/index.ts';
import type { TopicKeys } from '../../keys.ts';
import { MAX_TOPIC_ENTRIES } from './waiting-entries.ts';

/** Size of a topic above which it keeps fewer processed events. */
const MAX_BYTES = 32 * 1024 * 1024;
/** Memory that a node needs for an entry, beside its value. */
const ENTRY_BYTES = 300;
/** Entries that fit, whatever their size. */
const FEW_ENTRIES = 500;
/** Entries from which the size of all is estimated. */
const SAMPLE = 16;
/** Longest span of positions that a large topic keeps: 2 minutes, in microseconds. */
const MAX_SPAN = 120_000_000;

/** Positions of each shard. */
export interface TopicProgress {
  /** All subscribers have reached these positions. */
  readonly processed: readonly number[];
  /** No subscriber needs the events up to these positions again. */
  readonly released: readonly number[];
  /** The events up to these positions are deleted. */
  readonly deleted: readonly number[];
}

/**
 * Returns the position up to which the events of each shard are deleted now. A large topic gives up
 * the older half of its processed events, and a topic that is half full gives up all.
 */
export async function deletionLimits(
  client: Client,
  keys: TopicKeys,
  { processed, released, deleted }: TopicProgress,
): Promise<readonly number[]> {
  if (processed.every((position, shard) => position <= Math.max(released[shard]!, deleted[shard]!))) return released;
  const count = await client.count({ prefix: keys.allEvents });
  if (count <= FEW_ENTRIES) return released;
  if (count >= MAX_TOPIC_ENTRIES / 2) return processed;
  const { entries } = await client.with(bytes).list({ prefix: keys.allEvents, limit: SAMPLE });
  const sampled = entries.reduce((sum, { value }) => sum + value.length + ENTRY_BYTES, 0);
  if (sampled * count <= MAX_BYTES * entries.length) return released;
  return processed.map((position, shard) => {
    const oldest = Math.max(released[shard]!, deleted[shard]!, position - MAX_SPAN);
    return Math.min(position, Math.ceil((oldest + position) / 2));
  });
}
