/**
 * Registration of topics. Each topic belongs to one service: with two publishers, events would land
 * behind the positions of subscribers.
 *
 * `publishes` registers a topic with its schemas. The relay registers any other topic before its
 * first event, at a key of its own, since it does not know the schemas.
 */
import { REAL_ENVIRONMENT, sleep, type ClientEnvironment } from '../../../base/environment.ts';
import { json, missing, modRevision, put } from '../../../client/index.ts';
import type { Client, Guard, KeyEntry, Operation } from '../../../client/index.ts';
import { ServiceKeys, TopicKeys } from '../../keys.ts';
import type { KitContext } from '../../types.ts';
import { readTopic, registrationOf } from '../topic-list.ts';
import type { TopicEntries, TopicPublisher, TopicRegistration, TopicSchema } from '../topic-list.ts';
import type { Retention } from '../topic.ts';

/** Time for which a relay publishes a topic without reading its registration again. */
export const REGISTRATION_MS = 10_000;

export interface RegisteredTopic extends TopicRegistration {
  /** Position of the newest event; 0 if there is none. The next event needs a larger one. */
  readonly last: number;
  /** `modRevision` of `TopicKeys.publisher`, which each transfer changes; 0 without an entry. */
  readonly revision: number;
}

/** Condition that a key still has the entry that was read. */
export function isUnchanged(key: string, entry: Pick<KeyEntry, 'modRevision'> | null): Guard {
  return entry === null ? missing(key) : modRevision(key).is(entry.modRevision);
}

/**
 * Registers a topic for the service, unless the topic belongs to another one. Returns null if there
 * is no registration and no event, and `mayBeNew` is false.
 */
export async function registerTopic(
  { client, service }: KitContext,
  topic: string,
  { retention, mayBeNew }: { readonly retention: Retention; readonly mayBeNew: boolean },
): Promise<RegisteredTopic | null> {
  const keys = new TopicKeys(topic);
  for (;;) {
    const entries = await readTopic(client, topic);
    const registration = registeredTopicOf(entries);
    const isRegistered = entries.schema !== null || entries.publisher !== null;
    if (registration !== null && (isRegistered || registration.service !== service)) return registration;
    if (registration === null && !mayBeNew) return null;
    const publisher: TopicPublisher = { service, retention };
    const { succeeded, revision } = await client.with(json()).txn({
      if: [
        missing(keys.schema),
        missing(keys.publisher),
        // Another service with an earlier version may publish the topic at the same time.
        isUnchanged(keys.last, entries.last),
      ],
      then: [put<unknown>(keys.publisher, publisher)],
    });
    if (succeeded) return { ...publisher, isDeclared: false, last: registration?.last ?? 0, revision };
  }
}

/** Like `registerTopic`, but registers nothing. */
export async function readRegistration(client: Client, topic: string): Promise<RegisteredTopic | null> {
  return registeredTopicOf(await readTopic(client, topic));
}

function registeredTopicOf(entries: TopicEntries): RegisteredTopic | null {
  const registration = registrationOf(entries);
  if (registration === null) return null;
  const { last, publisher } = entries;
  return { ...registration, last: last?.value.position ?? 0, revision: publisher?.modRevision ?? 0 };
}

/**
 * A topic keeps the newest event of each key from now on, unless it belongs to another service.
 * Returns the registration.
 */
export async function keepLatest({ client, service }: KitContext, topic: string): Promise<RegisteredTopic | null> {
  const keys = new TopicKeys(topic);
  const retention = 'latest';
  for (;;) {
    const entries = await readTopic(client, topic);
    const registration = registeredTopicOf(entries);
    if (registration?.service !== service || registration.retention === retention) return registration;
    const { schema, publisher } = entries;
    const change =
      schema === null
        ? put<unknown>(keys.publisher, { service, retention } satisfies TopicPublisher)
        : put<unknown>(keys.schema, { ...schema.value, retention } satisfies TopicSchema);
    await client.with(json()).txn({
      if: [isUnchanged(keys.schema, schema), isUnchanged(keys.publisher, publisher)],
      then: [change],
    });
  }
}

/**
 * Transfers a topic to another service. In between, the topic belongs to no service, until each
 * relay has read the registration again. Returns false if there is no such topic.
 */
export async function transferTopic(
  client: Client,
  { topic, service }: { readonly topic: string; readonly service: string },
  environment: ClientEnvironment = REAL_ENVIRONMENT,
): Promise<boolean> {
  const registration = registrationOf(await readTopic(client, topic));
  if (registration === null) return false;
  if (registration.service !== service) {
    await setPublisher(client, topic, '');
    await sleep(environment, 1.5 * REGISTRATION_MS);
  }
  await setPublisher(client, topic, service);
  return true;
}

async function setPublisher(client: Client, topic: string, service: string): Promise<void> {
  const keys = new TopicKeys(topic);
  for (;;) {
    const entries = await readTopic(client, topic);
    const { schema, publisher } = entries;
    const { retention } = registrationOf(entries) ?? { retention: 'processed' };
    const puts: Operation<unknown>[] = [put<unknown>(keys.publisher, { service, retention } satisfies TopicPublisher)];
    if (schema !== null) puts.push(put<unknown>(keys.schema, { ...schema.value, service } satisfies TopicSchema));
    // The service also deletes processed events before it publishes one.
    if (service !== '') puts.push(put<unknown>(new ServiceKeys(service).topic(topic), true));
    const { succeeded } = await client.with(json()).txn({
      if: [isUnchanged(keys.schema, schema), isUnchanged(keys.publisher, publisher)],
      then: puts,
    });
    if (succeeded) return;
  }
}
