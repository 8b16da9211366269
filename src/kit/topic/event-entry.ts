/**
 * Entries of a topic in the cluster. Events of a shard that are published together share an entry,
 * because an entry costs each node more than an event in it. Its positions follow each other:
 *
 * - `SHARD/POSITION` has one event.
 * - `SHARD/POSITION+COUNT` has a JSON array of events, one in each line. Its position is the last.
 */
import type { TopicKeys } from '../keys.ts';
import type { Retention } from './topic.ts';

/** Limit on an entry with several events, so that a full topic takes at most 1 GiB of the store. */
const MAX_BYTES = 2048;
const LINE_FEED = 0x0a;

/** Event with its text, as it is published. */
export interface PlacedText {
  readonly topic: string | null;
  readonly shard: number;
  readonly position: number;
  /** JSON of a `StoredEvent`. */
  readonly body: string;
}

/** Returns what the topic of an event keeps. */
export function retentionOf({ body }: Pick<PlacedText, 'body'>): Retention {
  return body.endsWith(',"latest":true}') ? 'latest' : 'processed';
}

/** Event that is not parsed yet. */
export interface RawEvent {
  readonly position: number;
  readonly body: Uint8Array;
}

/** Key of an entry. */
export interface EntryKey {
  readonly shard: number;
  /** Position of the last event. */
  readonly position: number;
  /** Number of events. */
  readonly count: number;
}

/**
 * Splits events into those of each entry. `isShared`: whether the events of a topic may share an
 * entry.
 */
export function groupsOf<T extends PlacedText>(events: readonly T[], isShared: (topic: string) => boolean): T[][] {
  const groups: T[][] = [];
  let bytes = 0;
  for (const event of events) {
    const group = groups.at(-1);
    const last = group?.at(-1);
    const size = Buffer.byteLength(event.body) + 2;
    bytes += size;
    const isNext = last?.topic === event.topic && last.shard === event.shard && last.position + 1 === event.position;
    if (isNext && bytes <= MAX_BYTES && isShared(event.topic!)) {
      group!.push(event);
    } else {
      groups.push([event]);
      bytes = size;
    }
  }
  return groups;
}

/** Returns the key and the value of an entry. */
export function entryOf(keys: TopicKeys, events: readonly PlacedText[]): readonly [key: string, value: string] {
  const { shard, position, body } = events.at(-1)!;
  if (events.length === 1) return [keys.event(shard, position), body];
  return [`${keys.event(shard, position)}+${events.length}`, `[${events.map((event) => event.body).join(',\n')}]`];
}

/** Reads the key of an entry, without its beginning `TopicKeys.allEvents`. */
export function parseEntryKey(name: string): EntryKey {
  const [shard, position, count = 1] = name.split(/[/+]/u).map(Number);
  return { shard: shard!, position: position!, count };
}

/** Returns the events of an entry. */
export function eventsOf({ position, count }: EntryKey, value: Uint8Array): RawEvent[] {
  if (count === 1) return [{ position, body: value }];
  const events: RawEvent[] = [];
  let start = 1;
  for (let i = count - 1; i >= 0; i--) {
    // The comma before the end of the line, or the bracket at the end.
    const end = (i === 0 ? value.length : value.indexOf(LINE_FEED, start)) - 1;
    events.push({ position: position - i, body: value.subarray(start, end) });
    start = end + 2;
  }
  return events;
}
