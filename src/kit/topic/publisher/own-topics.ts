/**
 * List of the topics that a service publishes, at keys of the service. So the service needs no
 * permission for the topics of others.
 */
import { json } from '../../../client/index.ts';
import { KvorumError } from '../../../errors.ts';
import type { KitContext } from '../../types.ts';
import { listTopics } from '../topic-list.ts';

/** Adds a topic. The relay does so before it publishes the first event. */
export async function addOwnTopic(context: KitContext, topic: string): Promise<void> {
  const client = context.client.with(json());
  const key = context.keys.topic(topic);
  // Reading is cheaper than a commit, and the key usually exists.
  if ((await client.get(key)) === null) await client.put(key, true);
}

/** Returns the names of the topics. */
export async function readOwnTopics(context: KitContext, signal: AbortSignal): Promise<string[]> {
  const { keys } = context;
  const client = context.client.with(json());
  // The prefix itself is the key of no topic. It exists if the list is complete.
  if ((await client.get(keys.topics, { signal })) === null) await addEarlierTopics(context, signal);
  const names: string[] = [];
  for await (const { key } of client.entries({ prefix: keys.topics, signal })) {
    if (key !== keys.topics) names.push(decodeURIComponent(key.slice(keys.topics.length)));
  }
  return names;
}

/** Adds the topics that older versions have published. They kept no list. */
async function addEarlierTopics(context: KitContext, signal: AbortSignal): Promise<void> {
  const { client, keys, service } = context;
  try {
    for (const { name, registration } of await listTopics(client, signal)) {
      if (registration?.service === service) await addOwnTopic(context, name);
    }
  } catch (error) {
    // Without the permission for all topics, the next event of each topic adds it.
    if (!KvorumError.is(error, 'ERR_FORBIDDEN')) throw error;
  }
  await client.with(json()).put(keys.topics, true);
}
