/** Positions of all subscribers of a topic, as they have reported them to the cluster. */
import { json, type Client } from '../../client/index.ts';
import { SHARDS, TopicKeys } from '../keys.ts';
import type { StoredPosition } from './subscriber/stored-progress.ts';

/** Positions by shard, for each subscriber. */
export type SubscriberPositions = ReadonlyMap<string, readonly number[]>;

export async function readSubscriberPositions(client: Client, topic: string): Promise<SubscriberPositions> {
  return (await readSubscribers(client, topic)).subscribers;
}

/** Also returns the position up to which all subscribers have released the events of each shard. */
export async function readSubscribers(
  client: Client,
  topic: string,
): Promise<{ readonly subscribers: SubscriberPositions; readonly released: readonly number[] }> {
  const prefix = new TopicKeys(topic).allPositions;
  const subscribers = new Map<string, number[]>();
  const released = Array.from({ length: SHARDS }, () => Infinity);
  for await (const { key, value } of client.with(json<StoredPosition>()).entries({ prefix })) {
    const [part, shard] = key.slice(prefix.length).split('/') as [string, string];
    const name = decodeURIComponent(part);
    // A subscriber that is just starting has not written all of its positions.
    const positions = subscribers.getOrInsertComputed(name, () => Array.from({ length: SHARDS }, () => 0));
    positions[Number(shard)] = value.position;
    released[Number(shard)] = Math.min(released[Number(shard)]!, value.released ?? value.position);
  }
  return { subscribers, released };
}

/** Returns the names of the events that each subscriber handles, if it has reported them. */
export async function readHandledEvents(client: Client, topic: string): Promise<Map<string, readonly string[]>> {
  const prefix = new TopicKeys(topic).allPositions;
  const subscribers = new Map<string, readonly string[]>();
  for await (const { key, value } of client.with(json<StoredPosition>()).entries({ prefix })) {
    const [name] = key.slice(prefix.length).split('/') as [string];
    if (value.events !== undefined) subscribers.set(decodeURIComponent(name), value.events);
  }
  return subscribers;
}

/** Returns the position that all subscribers have reached, for each shard; at most `newest`. */
export function commonPositions(subscribers: SubscriberPositions, newest: number): number[] {
  const all = [...subscribers.values()];
  return Array.from({ length: SHARDS }, (_, shard) => Math.min(newest, ...all.map((positions) => positions[shard]!)));
}
