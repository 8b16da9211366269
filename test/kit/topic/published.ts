/** Reads the events of a topic from the cluster, as a subscriber does. */
import { bytes } from '../../../src/client/index.ts';
import type { Client } from '../../../src/client/index.ts';
import { TopicKeys } from '../../../src/kit/keys.ts';
import { eventsOf, parseEntryKey } from '../../../src/kit/topic/event-entry.ts';
import type { StoredEvent } from '../../../src/kit/types.ts';

/** Returns the data of all events, ordered by shard and position. */
export async function publishedData<Data>(client: Client, topic: string): Promise<Data[]> {
  const { allEvents } = new TopicKeys(topic);
  const data: Data[] = [];
  for await (const { key, value } of client.with(bytes).entries({ prefix: allEvents })) {
    for (const { body } of eventsOf(parseEntryKey(key.slice(allEvents.length)), value)) {
      data.push((JSON.parse(new TextDecoder().decode(body)) as StoredEvent).data as Data);
    }
  }
  return data;
}
