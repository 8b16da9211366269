/**
 * HandledEvents follows the events that the versions of the service handle, and adds the events of
 * this instance. The owner of a shard skips an event without a handler only if no live instance
 * handles it, and no wanted version of the history does.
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
import {
  EMPTY_HISTORY,
  handles,
  hasSuccessor,
  sortedTopics,
  versionId,
  wantedVersions,
  withClose,
  withLasting,
  withLive,
  withRunning,
  withStart,
} from './version-history.ts';
import type { HandledTopics, Version, VersionHistory, VersionInstance } from './version-history.ts';

/** Longest wait for the other instances. A dead instance loses its lease before. */
const MAX_WAIT_MS = 10_000;
/** Longest wait for the cluster at the end. Without an answer, the instance counts as crashed. */
const CLOSE_MS = 2000;
/** Time after which two live versions may be separate programs. A deploy takes less. */
const LASTING_MS = 600_000;

interface LiveInstance extends InstanceEvents {
  readonly name: string;
  readonly version: string;
  readonly lease: string | null;
  readonly createRevision: number;
  /** Time at which this instance has first read the key. */
  readonly firstReadAt: number;
}

/** Live instance that runs a handler for the owner of a shard. */
export interface Delegate {
  readonly lease: string;
  readonly policy: RetryPolicy;
}

export interface HandledEventsOptions {
  readonly topics: HandledTopics;
  readonly offer: HandlerOffer;
  /** The option `version` of `start`. */
  readonly label: string | undefined;
  /** Called after each change of the instances or the history. */
  readonly onChange: () => void;
}

const decoder = new TextDecoder();

export class HandledEvents {
  readonly #context: KitContext;
  readonly #options: HandledEventsOptions;
  readonly #version: string;
  readonly #watch: PrefixWatch;
  readonly #end = new AbortController();
  /** By key. */
  readonly #instances = new Map<string, LiveInstance>();
  #history = EMPTY_HISTORY;
  #historyRevision = 0;
  #wanted: readonly Version[] = [];
  /** Wanted versions that a restored or new cluster lacks. This instance adds them again. */
  #forgotten: readonly Version[] = [];
  /** `InstanceEvents` of this instance. */
  #since: number | null = null;
  #seen = 0;
  #changed = Promise.withResolvers<void>();
  #writing: Promise<void> = Promise.resolve();

  constructor(context: KitContext, options: HandledEventsOptions) {
    this.#context = context;
    this.#options = options;
    this.#version = versionId(options.label, options.topics);
    this.#watch = followPrefix(context, {
      prefix: `${context.keys.prefix}h`,
      part: 'watch',
      take: (batch) => this.#take(batch),
    });
  }

  /** Resolves when the lists of the other instances are known, and the history has this start. */
  async start(): Promise<void> {
    await this.#watch.start();
    await this.#changeHistory((history) => withStart(history, this.#self, this.#live, this.#options.label));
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
    if (this.#context.instance !== null) await this.#close();
    await this.#watch.stop();
  }

  /** Looks for separate programs, which only time shows. Called at an interval. */
  check(): void {
    this.#notify();
  }

  /** Whether a live instance or a wanted version handles an event. */
  isWanted(topic: string, event: string): boolean {
    const wants = ({ topics }: Version): boolean => handles(topics, topic, event);
    return this.isLive(topic, event) || this.#wanted.some(wants) || this.#forgotten.some(wants);
  }

  /** Whether a version wants an event, and the history of another cell lacks that version. */
  hasNewerHandler(other: HandledEvents, topic: string, event: string): boolean {
    const isUnknown = ({ id }: Version): boolean => !other.#history.versions.some((version) => version.id === id);
    return this.#wanted.some((version) => handles(version.topics, topic, event) && isUnknown(version));
  }

  /** Whether a live instance handles an event. */
  isLive(topic: string, event: string): boolean {
    for (const { topics } of this.#instances.values()) if (handles(topics, topic, event)) return true;
    return false;
  }

  /** Whether some version of the history has handled an event. */
  wasHandled(topic: string, event: string): boolean {
    return this.#history.versions.some(({ topics }) => handles(topics, topic, event));
  }

  /** Whether all versions that want an event have a successor without its handler. */
  isOutdated(topic: string, event: string): boolean {
    if (this.#forgotten.length > 0) return false;
    const history = this.#history;
    return history.versions
      .filter((version) => this.#wanted.includes(version) || this.#live.some((live) => live.version === version.id))
      .every((version) => !handles(version.topics, topic, event) || hasSuccessor(history, version));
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

  /** The name is empty before the instance has joined. `withRunning` then replaces it. */
  get #self(): VersionInstance {
    // All instances of a version must write the same topics, whatever the order of their handlers.
    const topics = sortedTopics(this.#options.topics);
    return { name: this.#context.instance?.name ?? '', version: this.#version, topics };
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
    const complete = (history: VersionHistory): VersionHistory => this.#completed(history);
    // The instance is joining again, or the cluster cannot be reached.
    const isExpected = (error: unknown): boolean =>
      KvorumError.is(error) && (isTransient(error) || error.code === 'ERR_LEASE_NOT_FOUND');
    await keepTrying(this.#context, { part: 'list of handled events', signal, isExpected }, async (backoff) => {
      while (!signal.aborted) {
        const changed = this.#changed.promise;
        if ((this.#own?.seen ?? -1) < this.#seen) await this.#put();
        if (!isDeepStrictEqual(complete(this.#history), this.#history)) await this.#changeHistory(complete);
        backoff.reset();
        await changed;
      }
      return true;
    });
  }

  /** Adds the forgotten versions, the live instances and the separate programs to a history. */
  #completed(stored: VersionHistory): VersionHistory {
    const { starts, versions } = stored;
    // Their numbers are from another history. Only a version that joins from now on replaces them.
    const added = this.#forgotten
      .filter(({ id }) => !versions.some((version) => version.id === id))
      .map((version) => ({ ...version, joined: 0, deployed: 0, resumed: starts, started: starts }));
    const history = withLive({ starts, versions: [...versions, ...added] }, [...this.#live, this.#self]);
    const now = this.#context.environment.now();
    const lasting = this.#live.filter(({ firstReadAt }) => now - firstReadAt >= LASTING_MS);
    return withLasting(withRunning(history, this.#self), lasting);
  }

  async #put(): Promise<void> {
    const { client, instance } = this.#context;
    if (instance === null) return;
    const { topics, offer } = this.#options;
    const value: InstanceEvents = { since: this.#since ?? 0, topics, seen: this.#seen, version: this.#version, offer };
    const { signal } = this.#end;
    await client.with(text).put(this.#keyOf(instance.name), JSON.stringify(value), { lease: instance.lease, signal });
  }

  async #close(): Promise<void> {
    const timeout = new AbortController();
    const cancel = this.#context.environment.after(CLOSE_MS, () => timeout.abort());
    try {
      await this.#changeHistory((history) => withClose(history, this.#self, this.#live), timeout.signal);
    } catch (error) {
      const isOutage = timeout.signal.aborted || (KvorumError.is(error) && isTransient(error));
      if (!isOutage) this.#context.report(error, { part: 'list of handled events' });
    } finally {
      cancel();
    }
  }

  async #changeHistory(change: (history: VersionHistory) => VersionHistory, signal = this.#end.signal): Promise<void> {
    const { client, keys } = this.#context;
    const { history, revision } = await changeHistory(client, keys, change, signal);
    // The watch may lag.
    if (revision > this.#historyRevision) this.#setHistory(history, revision);
  }

  #setHistory(history: VersionHistory, revision: number): void {
    const hasGoneBack = history.starts < this.#history.starts;
    this.#forgotten = [...this.#forgotten, ...(hasGoneBack ? this.#wanted : [])].filter(
      ({ id }) => !history.versions.some((version) => version.id === id),
    );
    this.#history = history;
    this.#historyRevision = revision;
    this.#wanted = wantedVersions(history);
  }

  #take(batch: KeyBatch): void {
    const { keys, environment } = this.#context;
    const prefix = keys.handledEvents;
    if (batch.resync) {
      this.#instances.clear();
      this.#setHistory(EMPTY_HISTORY, 0);
    }
    for (const entry of batch.resync ? batch.entries : batch.events) {
      const value = 'value' in entry ? parseRecord(decoder.decode(entry.value)) : null;
      if (entry.key === keys.handlerHistory) {
        if (!('value' in entry)) this.#setHistory(EMPTY_HISTORY, 0);
        else if (entry.modRevision > this.#historyRevision)
          this.#setHistory(value as VersionHistory, entry.modRevision);
      } else if (!('value' in entry)) {
        this.#instances.delete(entry.key);
      } else if (entry.key.startsWith(prefix)) {
        const list = value as InstanceEvents;
        this.#instances.set(entry.key, {
          ...list,
          version: list.version ?? versionId(undefined, list.topics),
          name: decodeURIComponent(entry.key.slice(prefix.length)),
          lease: entry.lease,
          createRevision: entry.createRevision,
          firstReadAt: this.#instances.get(entry.key)?.firstReadAt ?? environment.now(),
        });
      }
    }
    const { topics: own } = this.#options;
    // An instance that starts again is as old as the others of its version.
    const version = this.#live.filter(({ topics }) => isDeepStrictEqual(new Map(topics), new Map(own)));
    this.#since ??= Math.min(batch.revision, ...version.map(({ since }) => since));
    const newer = this.#live.filter(({ topics }) => lacks(own, topics));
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
