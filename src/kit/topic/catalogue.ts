/** Catalogue of topics in the cluster: the publishing service, and the versions of each schema. */
import { isDeepStrictEqual } from 'node:util';

import { warn } from '../../base/warning.ts';
import { json, put, type Shard } from '../../client/index.ts';
import { invalidOption, KvorumError } from '../../errors.ts';
import { firstShardOf } from '../cells/cell-place.ts';
import { TopicKeys } from '../keys.ts';
import type { KitContext, ServicePart, ShardWork } from '../types.ts';
import type { JsonSchema } from '../schema/event-schema.ts';
import { checkRemovedEvents, withVersion } from './removed-events.ts';
import { breakingChanges, isEquivalent } from '../schema/schema-change.ts';
import { mistakesOf } from '../schema/schema-mistakes.ts';
import { readTopic, registrationOf, type TopicSchema } from './topic-list.ts';
import { addOwnTopic } from './publisher/own-topics.ts';
import { isUnchanged } from './publisher/topic-registration.ts';
import { TopicCleaner } from './publisher/topic-cleaner.ts';
import { registerTopicGauges, TopicObserver } from './publisher/topic-observer.ts';
import { EventType, type TopicDefinition } from './topic.ts';

/** Any topic, as `topic` returns it. */
export type AnyTopic = Readonly<Record<string, EventType<never, unknown>>>;

export class Catalogue implements ServicePart {
  readonly #context: KitContext;
  readonly #topics: readonly TopicDefinition[];
  readonly #subscribed: EventType<never, unknown>[] = [];
  readonly #observers = new Set<TopicObserver>();

  constructor(context: KitContext, topics: readonly AnyTopic[]) {
    this.#context = context;
    this.#topics = topics.map(definitionOf);
    registerTopicGauges(context, this.#observers);
  }

  /** Names of the topics that the service declares, or subscribes to. */
  get names(): { readonly published: readonly string[]; readonly subscribed: readonly string[] } {
    const subscribed = new Set(this.#subscribed.map(({ topic }) => topic.name));
    return { published: this.#topics.map(({ name }) => name), subscribed: [...subscribed] };
  }

  /** Adds an event whose schema `start` checks. */
  addSubscribed(event: EventType<never, unknown>): void {
    this.#subscribed.push(event);
  }

  async start(): Promise<void> {
    const published = this.#topics.flatMap(({ events }) => [...events.values()]);
    for (const { schema } of [...published, ...this.#subscribed]) schema.check();
    for (const topic of this.#topics) {
      await this.#register(topic);
      warnOfUnchecked(topic);
    }
  }

  acquire(shard: Shard): Promise<ShardWork> {
    if (shard.number !== firstShardOf(this.#context.cell)) return Promise.resolve({ stop: () => Promise.resolve() });
    // The owner of the first shard publishes the topics, deletes their events, and measures their
    // subscribers.
    const cleaner = new TopicCleaner(this.#context, shard);
    const observer = new TopicObserver(this.#context, shard);
    this.#observers.add(observer);
    return Promise.resolve({
      stop: async () => {
        this.#observers.delete(observer);
        await Promise.all([cleaner.stop(), observer.stop()]);
      },
    });
  }

  /** Adds the new versions of a topic. Rejects with ERR_CONFIG. */
  async #register(topic: TopicDefinition): Promise<void> {
    const { client, service } = this.#context;
    const keys = new TopicKeys(topic.name);
    // Earlier events of the topic may wait for their deletion.
    await addOwnTopic(this.#context, topic.name);
    for (;;) {
      const entries = await readTopic(client, topic.name);
      const { last, schema, publisher } = entries;
      checkOwner(topic.name, service, registrationOf(entries)?.service ?? service);
      const next = nextSchema(topic, service, schema?.value ?? null);
      if (isDeepStrictEqual(next, schema?.value)) return;
      await checkRemovedEvents(client, topic, { service, versions: schema?.value.versions ?? [] });
      const conditions = [isUnchanged(keys.schema, schema), isUnchanged(keys.publisher, publisher)];
      // Another service with an earlier version may publish the topic at the same time.
      if (schema === null && publisher === null) conditions.push(isUnchanged(keys.last, last));
      const { succeeded } = await client.with(json()).txn({ if: conditions, then: [put<unknown>(keys.schema, next)] });
      // Otherwise another instance has registered a version at the same time.
      if (succeeded) return;
    }
  }
}

function definitionOf(topic: AnyTopic): TopicDefinition {
  const [event] = typeof topic === 'object' && topic !== null ? Object.values(topic) : [];
  if (event instanceof EventType) return event.topic;
  throw invalidOption('publishes', 'must be a list of topics, such as [orderEvents]');
}

/** Throws ERR_CONFIG if the topic belongs to another service. `owner`: empty during a transfer. */
function checkOwner(topic: string, service: string, owner: string): void {
  if (owner === service) return;
  const state =
    owner === ''
      ? `the topic ${topic} belongs to no service until its transfer ends. If the transfer was interrupted`
      : `the topic ${topic} is published by ${owner}. If that service no longer publishes it`;
  throw new KvorumError('ERR_CONFIG', `${state}: \`kvorum kit transfer ${topic} ${service}\``, {
    details: { topic, service: owner },
  });
}

/** Returns the catalogue entry with the schemas of this version of the service. */
function nextSchema(topic: TopicDefinition, service: string, stored: TopicSchema | null): TopicSchema {
  const { name, key, retention } = topic;
  const changes: string[] = [];
  if (stored !== null && stored.key !== key) changes.push(`key: was ${stored.key}, is ${key}`);
  const events: Record<string, readonly (JsonSchema | null)[]> = { ...stored?.events };
  for (const { name: event, schema } of topic.events.values()) {
    const versions = events[event] ?? [];
    // Stored schemas have passed through JSON.
    const version = JSON.parse(JSON.stringify(schema.json)) as JsonSchema | null;
    // An earlier version is accepted, so that a rollback works.
    if (versions.some((known) => isDeepStrictEqual(known, version))) continue;
    const newest = versions.at(-1) ?? null;
    if (newest !== null && version !== null) {
      if (versions.slice(0, -1).some((known) => known !== null && isEquivalent(known, version))) continue;
      const found = breakingChanges(event, newest, version);
      if (found.length > 0 && !isCorrection(newest, version)) changes.push(...found);
    }
    events[event] = [...versions, version];
  }
  if (changes.length === 0) {
    return { service, key, retention, events, versions: withVersion(stored?.versions ?? [], topic) };
  }
  throw new KvorumError(
    'ERR_CONFIG',
    `the topic ${name} differs from its earlier version:\n${changes.map((change) => `- ${change}`).join('\n')}\n` +
      'A new version may only add optional fields. For other changes, use a new event or topic.',
    { details: { topic: name, changes } },
  );
}

/** Whether a version corrects a mistyped schema, which an earlier release has registered. */
function isCorrection(before: JsonSchema, after: JsonSchema): boolean {
  return mistakesOf(before).length > 0 && mistakesOf(after).length === 0;
}

/** Warns of events whose schemas have no JSON form: a breaking change of them is not found. */
function warnOfUnchecked({ name, events }: TopicDefinition): void {
  const unchecked = [...events.values()].filter(({ schema }) => schema.json === null);
  if (unchecked.length === 0) return;
  warn(
    `topic ${name}: changes of the schemas of ${unchecked.map((event) => event.name).join(', ')} are not checked, ` +
      'since they have no JSON Schema. Use zod >= 4.2, arktype >= 2.1.28, or valibot with toStandardJsonSchema() of ' +
      '@valibot/to-json-schema',
  );
}
