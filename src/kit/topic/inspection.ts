/** Views and requests of operators: subscribers with their lag, parked events. */
import { MAX_TXN_OPERATIONS } from '../../api/client-limits.ts';
import { del, json, put, type Client } from '../../client/index.ts';
import { KvorumError } from '../../errors.ts';
import { endOf, joined, ServiceKeys, shardOf, TopicKeys } from '../keys.ts';
import { parseEntryKey, type EntryKey } from './event-entry.ts';
import type { ParkedAction } from './subscriber/parked-retrier.ts';
import type { ParkedCopy } from './subscriber/progress.ts';
import { readSubscriberPositions } from './subscriber-positions.ts';
import { changeHistory, topicsOf } from './versions/stored-versions.ts';
import { withoutEvents } from './versions/handler-history.ts';

/** Keys that are listed at a time. */
const PAGE = 1000;

export interface SubscriberInfo {
  readonly topic: string;
  readonly service: string;
  /** Events that the service has not processed. Its last report is up to 5 s old. */
  readonly waiting: number;
}

export interface ParkedInfo {
  readonly topic: string;
  readonly event: string;
  readonly key: string;
  readonly position: number;
  readonly attempts: number;
  /** Time of the next attempt in milliseconds since 1970. Null for a dead event. */
  readonly due: number | null;
  readonly error: string | null;
  /** Events of the key that wait behind this one. */
  readonly waiting: number;
}

/** Reads the subscribers of a topic, ordered by name. */
export async function listSubscribers(client: Client, topic: string): Promise<SubscriberInfo[]> {
  const keys = new TopicKeys(topic);
  const positions = await readSubscriberPositions(client, topic);
  const waiting = new Map(Array.from(positions.keys(), (name) => [name, 0]));
  for await (const { shard, position: last, count } of entriesOf(client, keys)) {
    for (const [name, shards] of positions) {
      const processed = shards[shard]!;
      if (last > processed) waiting.set(name, waiting.get(name)! + Math.min(count, last - processed));
    }
  }
  return Array.from(waiting, ([service, events]) => ({ topic, service, waiting: events }));
}

/** Joins the subscribers of several cells: one for each topic and service. */
export function sumSubscribers(subscribers: readonly SubscriberInfo[]): SubscriberInfo[] {
  const sums = new Map<string, SubscriberInfo>();
  for (const each of subscribers) {
    const name = joined(each.topic, each.service);
    sums.set(name, { ...each, waiting: each.waiting + (sums.get(name)?.waiting ?? 0) });
  }
  return [...sums.values()];
}

/** Counts the events that a topic keeps. */
export async function countEvents(client: Client, topic: string): Promise<number> {
  let events = 0;
  for await (const { count } of entriesOf(client, new TopicKeys(topic))) events += count;
  return events;
}

/** Yields the keys of all entries, without reading their events. */
async function* entriesOf(client: Client, keys: TopicKeys): AsyncGenerator<EntryKey> {
  let start = keys.allEvents;
  const end = endOf(start);
  for (;;) {
    // Without a cursor, which fails if its revision is compacted meanwhile.
    const { entries } = await client.keys({ start, end, limit: PAGE });
    for (const { key } of entries) yield parseEntryKey(key.slice(keys.allEvents.length));
    if (entries.length < PAGE) return;
    start = `${entries.at(-1)!.key}\0`;
  }
}

/** Reads the parked events of a service: the first one of each key. */
export async function listParked(client: Client, service: string): Promise<ParkedInfo[]> {
  const prefix = new ServiceKeys(service).allParked;
  const heads: ParkedInfo[] = [];
  for await (const { key: name, value } of client.with(json<ParkedCopy>()).entries({ prefix })) {
    const topic = decodeURIComponent(name.slice(prefix.length).split('/')[1]!);
    const { event, position, attempts, due, error, waiting = 0 } = value;
    const last = heads.at(-1);
    if (last?.topic === topic && last.key === event.key) {
      heads[heads.length - 1] = { ...last, waiting: last.waiting + 1 };
    } else {
      heads.push({ topic, event: event.event, key: event.key, position, attempts, due, error, waiting });
    }
  }
  return heads;
}

/**
 * Asks a service to try the first parked event of a key again, or to drop it. Resolves with true
 * when it was done, and with false if that takes longer than `timeoutMs`: the request stays.
 * Rejects with ERR_NOT_FOUND if no event of the key is parked.
 */
export async function requestParked(
  client: Client,
  action: ParkedAction,
  event: { readonly service: string; readonly topic: string; readonly key: string },
  timeoutMs: number,
): Promise<boolean> {
  const { service, topic, key } = event;
  const parked = (await listParked(client, service)).find((one) => one.topic === topic && one.key === key);
  if (parked === undefined) {
    throw new KvorumError('ERR_NOT_FOUND', `${service} has no parked event of ${topic} with the key ${key}`);
  }
  return (await performRequests(client, action, service, [parked], timeoutMs)) === 1;
}

/**
 * Asks a service to drop the parked events with this name that block their keys, for example after
 * their handler was removed. Later ones are skipped while no instance has the handler. Resolves
 * with the number of these keys, and of those whose events were dropped within `timeoutMs`.
 */
export async function dropEvents(
  client: Client,
  { service, topic, event }: { readonly service: string; readonly topic: string; readonly event: string },
  timeoutMs: number,
): Promise<{ readonly requested: number; readonly dropped: number }> {
  // First, because the instances remove the events as soon as the history has changed.
  const parked = (await listParked(client, service)).filter((one) => one.topic === topic && one.event === event);
  await changeHistory(client, new ServiceKeys(service), (history) => withoutEvents(history, topic, event));
  return { requested: parked.length, dropped: await performRequests(client, 'drop-name', service, parked, timeoutMs) };
}

/**
 * Asks a service to try all its dead events of a topic again, for example after an outage. Resolves
 * with their number, and with that of the requests performed within `timeoutMs`.
 */
export async function replayDead(
  client: Client,
  { service, topic }: { readonly service: string; readonly topic: string },
  timeoutMs: number,
): Promise<{ readonly requested: number; readonly replayed: number }> {
  const dead = (await listParked(client, service)).filter((one) => one.topic === topic && one.due === null);
  return { requested: dead.length, replayed: await performRequests(client, 'replay', service, dead, timeoutMs) };
}

/** Writes requests, and returns the number of those that were performed within `timeoutMs`. */
async function performRequests(
  client: Client,
  action: ParkedAction,
  service: string,
  events: readonly ParkedInfo[],
  timeoutMs: number,
): Promise<number> {
  const keys = new ServiceKeys(service);
  const waiting = new Set(events.map(({ topic, key, position }) => keys.request(shardOf(key), topic, key, position)));
  const names = [...waiting];
  let from = Infinity;
  for (let i = 0; i < names.length; i += MAX_TXN_OPERATIONS) {
    const part = names.slice(i, i + MAX_TXN_OPERATIONS);
    const { revision } = await client.txn({ then: part.map((name) => put(name, action)) });
    from = Math.min(from, revision + 1);
  }
  if (names.length === 0) return 0;
  const signal = AbortSignal.timeout(timeoutMs);
  for await (const batch of client.watch({ prefix: keys.requests, from, filter: 'delete', signal })) {
    for (const { key } of batch.events) waiting.delete(key);
    if (waiting.size === 0) break;
  }
  return names.length - waiting.size;
}

/**
 * Removes a subscriber that no longer exists, so that its events can be deleted. Its parked events
 * are deleted too; rows in its database stay. Resolves with the number of its positions. Rejects
 * with ERR_SHARDS_IN_USE if instances of the service subscribe to the topic.
 */
export async function unsubscribe(client: Client, topic: string, service: string): Promise<number> {
  await checkNotSubscribed(client, topic, service);
  await changeHistory(client, new ServiceKeys(service), (history) => withoutEvents(history, topic, null));
  await deleteParked(client, new ServiceKeys(service), topic);
  const { deleted } = await client.deleteRange({ prefix: new TopicKeys(topic).positions(service) });
  return deleted;
}

/** Rejects with ERR_SHARDS_IN_USE if instances of the service subscribe to the topic. */
export async function checkNotSubscribed(client: Client, topic: string, service: string): Promise<void> {
  for await (const { value } of client.entries({ prefix: new ServiceKeys(service).handledEvents })) {
    if (!topicsOf(value).includes(topic)) continue;
    throw new KvorumError('ERR_SHARDS_IN_USE', `instances of ${service} subscribe to ${topic}: stop them first`);
  }
}

/** Deletes the parked events of a topic, and the requests for them: no instance performs these. */
async function deleteParked(client: Client, keys: ServiceKeys, topic: string): Promise<void> {
  const names: string[] = [];
  for (const prefix of [keys.allParked, keys.requests]) {
    for await (const { key } of client.entries({ prefix })) {
      if (key.slice(prefix.length).split('/')[1] === joined(topic)) names.push(key);
    }
  }
  for (let i = 0; i < names.length; i += MAX_TXN_OPERATIONS) {
    await client.txn({ then: names.slice(i, i + MAX_TXN_OPERATIONS).map((name) => del(name)) });
  }
}
