/** Topics of a cluster, found by their keys. */
import { json, type Client, type Entry } from '../../client/index.ts';
import { TopicKeys } from '../keys.ts';
import type { JsonSchema } from '../schema/event-schema.ts';

const PREFIX = 'kit/t/';

/** Events that a topic keeps; see `TopicOptions.retention`. */
export type Retention = 'processed' | 'latest';

/** Value of `TopicKeys.schema`. */
export interface TopicSchema {
  /** Publishing service. */
  readonly service: string;
  /** Field that contains the key of an event. */
  readonly key: string;
  readonly retention: Retention;
  /** Versions of the schema of each event, the newest last. Null: it has no JSON form. */
  readonly events: Readonly<Record<string, readonly (JsonSchema | null)[]>>;
  /** Sorted names of the events in each version of the topic, the newest last. */
  readonly versions?: readonly (readonly string[])[] | undefined;
}

/** Value of `TopicKeys.publisher`. */
export interface TopicPublisher {
  /** Service to which the topic belongs. Empty while the topic is transferred to another one. */
  readonly service: string;
  readonly retention: Retention;
}

/** Value of `TopicKeys.last`. */
export interface LastEvent {
  /** Service that publishes the topic. */
  readonly service: string;
  /** Position of the newest event. */
  readonly position: number;
}

/** Service to which a topic belongs, and what the topic keeps. */
export interface TopicRegistration extends TopicPublisher {
  /** The service has the topic in `publishes`, or had it. */
  readonly isDeclared: boolean;
}

/** Entries that describe a topic. */
export interface TopicEntries {
  /** Null if nothing was published. */
  readonly last: Entry<LastEvent> | null;
  /** Null if no service has declared the topic in `publishes`. */
  readonly schema: Entry<TopicSchema> | null;
  /** Null if the topic was declared first, or if no version with registrations has published it. */
  readonly publisher: Entry<TopicPublisher> | null;
}

export interface TopicInfo {
  readonly name: string;
  /** Null if nothing was published. */
  readonly last: LastEvent | null;
  /** Null if no service has declared the topic in `publishes`. */
  readonly schema: TopicSchema | null;
  /** Null if the topic has no publisher. */
  readonly registration: TopicRegistration | null;
}

/** Reads all topics, with four requests for each. */
export async function listTopics(client: Client, signal?: AbortSignal): Promise<TopicInfo[]> {
  const topics: TopicInfo[] = [];
  let start = PREFIX;
  for (;;) {
    const { entries } = await client.keys({ start, end: 'kit/t0', limit: 1, signal });
    const [first] = entries;
    if (first === undefined) return topics;
    const part = first.key.slice(PREFIX.length).split('/')[0]!;
    const name = decodeURIComponent(part);
    const topic = await readTopic(client, name, signal);
    const { last, schema } = topic;
    topics.push({
      name,
      last: last?.value ?? null,
      schema: schema?.value ?? null,
      registration: registrationOf(topic),
    });
    // The character after the slash.
    start = `${PREFIX}${part}0`;
  }
}

export async function readTopic(client: Client, name: string, signal?: AbortSignal): Promise<TopicEntries> {
  const keys = new TopicKeys(name);
  const [last, schema, publisher] = await Promise.all([
    client.with(json<LastEvent>()).get(keys.last, { signal }),
    client.with(json<TopicSchema>()).get(keys.schema, { signal }),
    client.with(json<TopicPublisher>()).get(keys.publisher, { signal }),
  ]);
  return { last, schema, publisher };
}

/**
 * Returns the registration of a topic. A topic without registration belongs to the service that has
 * published its last event. Returns null if there is no event either.
 */
export function registrationOf({ last, schema, publisher }: TopicEntries): TopicRegistration | null {
  if (schema !== null) return { service: schema.value.service, retention: schema.value.retention, isDeclared: true };
  if (publisher !== null) return { ...publisher.value, isDeclared: false };
  return last === null ? null : { service: last.value.service, retention: 'processed', isDeclared: false };
}
