/**
 * Entries of a topic that wait for its subscribers: their number, which the topic limits, and the
 * oldest one for each subscriber.
 */
import { json, type Client } from '../../../client/index.ts';
import { endOf, TopicKeys } from '../../keys.ts';
import type { StoredEvent } from '../../types.ts';
import { parseEntryKey, type EntryKey } from '../event-entry.ts';
import { commonPositions, readSubscriberPositions, type SubscriberPositions } from '../subscriber-positions.ts';
import type { Retention } from '../topic.ts';

/** Entries of a topic with events that some subscriber has not processed. */
export const MAX_TOPIC_ENTRIES = 500_000;
/** Entries that are read for all subscribers together. */
const PAGE = 1000;
/** Shards that are read at the same time. */
const MAX_READS = 32;

/**
 * Counts the entries, without the processed ones that `retention: 'latest'` keeps. Below
 * `exactFrom` entries, the count may contain them: that is cheaper.
 */
export async function countWaiting(
  client: Client,
  topic: string,
  retention: Retention,
  exactFrom: number,
): Promise<number> {
  const keys = new TopicKeys(topic);
  const all = await client.count({ prefix: keys.allEvents });
  if (all < exactFrom || retention === 'processed') return all;
  const positions = commonPositions(await readSubscriberPositions(client, topic), Infinity);
  const counts = await Promise.all(
    // Without subscribers, no event waits.
    positions.map(async (position, shard) =>
      position === Infinity ? 0 : await client.count(spanAfter(keys, shard, position)),
    ),
  );
  return counts.reduce((sum, count) => sum + count, 0);
}

/**
 * Returns the time at which the oldest event was published that waits for each subscriber, in
 * milliseconds since 1970. Null: no event waits.
 */
export async function oldestWaiting(
  client: Client,
  topic: string,
  subscribers: SubscriberPositions,
  now: number,
): Promise<Map<string, number | null>> {
  const keys = new TopicKeys(topic);
  const read = async (span: { readonly start: string; readonly end: string }, limit: number): Promise<EntryKey[]> => {
    const { entries } = await client.keys({ ...span, limit });
    return entries.map(({ key }) => parseEntryKey(key.slice(keys.allEvents.length)));
  };
  const page = await read({ start: keys.allEvents, end: endOf(keys.allEvents) }, PAGE);
  const oldest = new Map<string, number | null>();
  for (const [name, positions] of subscribers) {
    let entryKeys = page;
    if (page.length === PAGE) {
      entryKeys = [];
      for (let first = 0; first < positions.length; first += MAX_READS) {
        const shards = positions.slice(first, first + MAX_READS);
        const next = shards.map((position, i) => read(spanAfter(keys, first + i, position), 1));
        entryKeys.push(...(await Promise.all(next)).flat());
      }
    }
    const [first] = entryKeys
      .filter(({ shard, position }) => position > positions[shard]!)
      .toSorted((one, other) => one.position - other.position);
    oldest.set(name, first === undefined ? null : await publishedAt(client, keys, first, now));
  }
  return oldest;
}

/**
 * Positions are times in microseconds, but never go back: they stay in the future after a clock was
 * ahead. The time of the event itself applies then. Null if the entry was deleted meanwhile.
 */
async function publishedAt(client: Client, keys: TopicKeys, entryKey: EntryKey, now: number): Promise<number | null> {
  const { shard, position, count } = entryKey;
  if (position / 1000 <= now) return position / 1000;
  const key = keys.event(shard, position) + (count === 1 ? '' : `+${count}`);
  const entry = await client.with(json<StoredEvent | StoredEvent[]>()).get(key);
  return entry === null ? null : [entry.value].flat()[0]!.at;
}

/** Returns the range of the events of a shard after a position. */
function spanAfter(keys: TopicKeys, shard: number, position: number): { readonly start: string; readonly end: string } {
  return { start: keys.event(shard, position + 1), end: endOf(keys.events(shard)) };
}
