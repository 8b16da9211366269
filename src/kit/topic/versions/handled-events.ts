/**
 * HandledEvents follows the events that the instances of the service handle, and adds the events of
 * this instance. The owner of a shard skips an event without a handler only if no live instance
 * handles it, and the handler history does not want it.
 */
import { isDeepStrictEqual } from 'node:util';

import { isTransient } from '../../../base/retry.ts';
import { KvorumError } from '../../../errors.ts';
import { keepTrying } from '../../keep-trying.ts';
import { text } from '../../../client/index.ts';
import { followPrefix, type KeyBatch, type PrefixWatch } from '../../follow-prefix.ts';
import { parseRecord } from '../../text-client.ts';
import type { KitContext } from '../../types.ts';
import type { RetryPolicy } from '../handler-options.ts';
import { changeHistory, type HandlerOffer, type InstanceEvents } from './stored-versions.ts';
import { EMPTY_HISTORY, eventsOf, handles, hasEntry, idOf, wantedEvents, withEvents } from './handler-history.ts';
import type { EventName, HandledTopics, HandlerHistory } from './handler-history.ts';

/** Longest wait for the other instances. A dead instance loses its lease before. */
const MAX_WAIT_MS = 10_000;

interface LiveInstance extends InstanceEvents {
  readonly lease: string | null;
  readonly createRevision: number;
}

/** Live instance that runs a handler for the owner of a shard. */
export interface Delegate {
  readonly lease: string;
  readonly policy: RetryPolicy;
}

export interface HandledEventsOptions {
  readonly topics: HandledTopics;
  readonly offer: HandlerOffer;
  /** Called after each change of the instances or the history. */
  readonly onChange: () => void;
}

const decoder = new TextDecoder();

export class HandledEvents {
  readonly #context: KitContext;
  readonly #options: HandledEventsOptions;
  readonly #watch: PrefixWatch;
  readonly #end = new AbortController();
  /** By key. */
  readonly #instances = new Map<string, LiveInstance>();
  #history = EMPTY_HISTORY;
  #historyRevision = 0;
  /** By `idOf`. Also has the events that a restored or new cluster has forgotten. */
  #wanted = new Map<string, EventName>();
  /** See `InstanceEvents`. */
  #seen = 0;
  #changed = Promise.withResolvers<void>();
  #writing: Promise<void> = Promise.resolve();

  constructor(context: KitContext, options: HandledEventsOptions) {
    this.#context = context;
    this.#options = options;
    this.#watch = followPrefix(context, {
      prefix: `${context.keys.prefix}h`,
      part: 'watch',
      take: (batch) => this.#take(batch),
    });
  }

  /** Resolves when the lists of the other instances are known, and the history has the events. */
  async start(): Promise<void> {
    await this.#watch.start();
    await this.#completeHistory();
  }

  /**
   * Adds this instance to the list. Resolves when no other instance skips its events any more.
   */
  async joined(): Promise<void> {
    const { environment, service } = this.#context;
    this.#writing = this.#write();
    const end = environment.now() + MAX_WAIT_MS;
    const cancel = environment.after(MAX_WAIT_MS, () => this.#notify());
    while (!this.#isConfirmed && !this.#end.signal.aborted && environment.now() < end) await this.#changed.promise;
    cancel();
    if (this.#isConfirmed || this.#end.signal.aborted) return;
    const message =
      this.#own === undefined
        ? `the list of events that this instance of ${service} handles is not stored yet: the cluster does not answer`
        : `an older instance of ${service} does not answer, and may skip events that it does not handle`;
    this.#context.report(new KvorumError('ERR_TIMEOUT', message), { part: 'start' });
  }

  async stop(): Promise<void> {
    this.#end.abort();
    this.#notify();
    await this.#writing;
    await this.#watch.stop();
  }

  /** Whether an event has had a handler, and no operator has dropped it since. */
  isWanted(topic: string, event: string): boolean {
    return this.isLive(topic, event) || this.#wanted.has(idOf([topic, event]));
  }

  /** Whether the history knows an event, as wanted or as dropped. */
  hasEntry(topic: string, event: string): boolean {
    return hasEntry(this.#history, [topic, event]);
  }

  /** Whether a live instance handles an event. */
  isLive(topic: string, event: string): boolean {
    for (const { topics } of this.#instances.values()) if (handles(topics, topic, event)) return true;
    return false;
  }

  /** Topics to which other live instances subscribe, and this one does not. */
  get missingTopics(): ReadonlySet<string> {
    const all = this.#live.flatMap(({ topics }) => topics.map(([topic]) => topic));
    return new Set(all.filter((topic) => !this.#options.topics.some(([own]) => own === topic)));
  }

  /** Returns the instances that run the handler of an event for other instances. */
  delegatesOf(topic: string, event: string): Delegate[] {
    return this.#live.flatMap(({ lease, offer }) => {
      const handler = offer?.handlers.find(([name, handled]) => name === topic && handled === event);
      const isUsable = lease !== null && offer?.hasDatabase === this.#options.offer.hasDatabase;
      return handler !== undefined && isUsable ? [{ lease, policy: handler[2] }] : [];
    });
  }

  /** Whether an instance has this lease. */
  hasLease(lease: string): boolean {
    return this.#live.some((instance) => instance.lease === lease);
  }

  get #live(): LiveInstance[] {
    return [...this.#instances.values()];
  }

  get #own(): LiveInstance | undefined {
    const { instance } = this.#context;
    return instance === null ? undefined : this.#instances.get(this.#keyOf(instance.name));
  }

  get #isConfirmed(): boolean {
    const own = this.#own;
    if (own === undefined) return false;
    return this.#live.every(({ seen, topics }) => seen >= own.createRevision || !lacks(topics, own.topics));
  }

  #keyOf(instance: string): string {
    return this.#context.keys.handledEvents + encodeURIComponent(instance);
  }

  #notify(): void {
    this.#changed.resolve();
    this.#changed = Promise.withResolvers();
  }

  /**
   * Writes the list of this instance, and again whenever it has lost its lease. Completes the
   * history.
   */
  async #write(): Promise<void> {
    const { signal } = this.#end;
    // The instance is joining again, or the cluster cannot be reached.
    const isExpected = (error: unknown): boolean =>
      KvorumError.is(error) && (isTransient(error) || error.code === 'ERR_LEASE_NOT_FOUND');
    await keepTrying(this.#context, { part: 'list of handled events', signal, isExpected }, async (backoff) => {
      while (!signal.aborted) {
        const changed = this.#changed.promise;
        if ((this.#own?.seen ?? -1) < this.#seen) await this.#put();
        if (!isDeepStrictEqual(this.#completed(this.#history), this.#history)) await this.#completeHistory();
        backoff.reset();
        await changed;
      }
      return true;
    });
  }

  /** Adds the events of this instance, and those that the cluster has forgotten, to a history. */
  #completed(history: HandlerHistory): HandlerHistory {
    return withEvents(history, [...eventsOf(this.#options.topics), ...this.#missingIn(history)]);
  }

  #missingIn(history: HandlerHistory): EventName[] {
    return [...this.#wanted.values()].filter((name) => !hasEntry(history, name));
  }

  async #put(): Promise<void> {
    const { client, instance } = this.#context;
    if (instance === null) return;
    const { topics, offer } = this.#options;
    const value: InstanceEvents = { topics, seen: this.#seen, offer };
    const { signal } = this.#end;
    await client.with(text).put(this.#keyOf(instance.name), JSON.stringify(value), { lease: instance.lease, signal });
  }

  async #completeHistory(): Promise<void> {
    const { client, keys } = this.#context;
    const { history, revision } = await changeHistory(
      client,
      keys,
      (stored) => this.#completed(stored),
      this.#end.signal,
    );
    // The watch may lag.
    if (revision > this.#historyRevision) this.#setHistory(history, revision);
  }

  #setHistory(history: HandlerHistory, revision: number): void {
    this.#wanted = new Map([...wantedEvents(history), ...this.#missingIn(history)].map((name) => [idOf(name), name]));
    this.#history = history;
    this.#historyRevision = revision;
  }

  #take(batch: KeyBatch): void {
    const { keys } = this.#context;
    if (batch.resync) {
      this.#instances.clear();
      this.#setHistory(EMPTY_HISTORY, 0);
    }
    for (const entry of batch.resync ? batch.entries : batch.events) {
      const value = 'value' in entry ? parseRecord(decoder.decode(entry.value)) : null;
      if (entry.key === keys.handlerHistory) {
        if (!('value' in entry)) this.#setHistory(EMPTY_HISTORY, 0);
        else if (entry.modRevision > this.#historyRevision)
          this.#setHistory(value as HandlerHistory, entry.modRevision);
      } else if (!('value' in entry)) {
        this.#instances.delete(entry.key);
      } else if (entry.key.startsWith(keys.handledEvents)) {
        const { lease, createRevision } = entry;
        this.#instances.set(entry.key, { ...(value as InstanceEvents), lease, createRevision });
      }
    }
    const newer = this.#live.filter(({ topics }) => lacks(this.#options.topics, topics));
    this.#seen = Math.max(0, ...newer.map(({ createRevision }) => createRevision));
    this.#notify();
    this.#options.onChange();
  }
}

/** Whether an instance subscribes to a topic, but not to all its events in `others`. */
function lacks(topics: HandledTopics, others: HandledTopics): boolean {
  const subscribed = others.filter(([topic]) => topics.some(([own]) => own === topic));
  return subscribed.some(([topic, events]) => events.some((event) => !handles(topics, topic, event)));
}
