/**
 * Publishes instances in the DHT that were registered over the network, without a `node`. All
 * others are published by their node. Only the leader does so, so that each instance has one
 * publisher, and any peer can find it. DHT records are hints; the registry is authoritative.
 */
import { bytes } from '../codec.ts';
import type { ClientContext } from '../client-context.ts';
import { retryCompacted, listPages } from '../calls/listing.ts';
import { openWatch } from '../watch.ts';
import { encodeRecord } from './instance-encoding.ts';
import { instanceOf, namesOfKey, SERVICES_PREFIX, type StoredInstance } from './instance.ts';
import { storedOf } from './instance-list.ts';

/** Interval at which the announcer checks whether this node leads, and retries after an error. */
const CHECK_INTERVAL_MS = 1000;
/**
 * Minimum time between two lists of the registry when instances had no room, and room has become
 * free.
 */
const RELIST_AFTER_MS = 60_000;
/** Maximum number of services, the same as for the own services of a node. */
const MAX_SERVICES = 256;
/**
 * Maximum number of instances of a service: a DHT record has room for about forty with short data.
 */
const MAX_INSTANCES = 64;

export class DhtAnnouncer {
  readonly #context: ClientContext;
  readonly #isLeader: () => boolean | null;
  /** Service → keys of its published instances. */
  readonly #published = new Map<string, Set<string>>();
  #cancel: () => void = () => undefined;
  /** Ends the watch of the registry; null while this node does not lead. */
  #leading: AbortController | null = null;
  /** Time of the last list of the registry. */
  #listedMs = 0;
  /** Since the last list: some instance had no room, and some room has become free. */
  #isFull = false;
  #hasRoom = false;

  /** `isLeader` returns whether this node is the leader; null while it knows no leader. */
  constructor(context: ClientContext, isLeader: () => boolean | null) {
    this.#context = context;
    this.#isLeader = isLeader;
    this.#scheduleCheck();
  }

  /** Stops publishing changes. Published records remain until the node stops. */
  // oxlint-disable-next-line typescript/require-await -- as whatever is closed with a client
  async close(): Promise<void> {
    this.#cancel();
    this.#cancel = () => undefined;
    this.#leading?.abort();
    this.#leading = null;
    this.#context.untrack(this);
  }

  #scheduleCheck(): void {
    const look = (): void => {
      this.#scheduleCheck();
      this.#check();
    };
    this.#cancel = this.#context.caller.environment.after(CHECK_INTERVAL_MS, look, true);
  }

  #check(): void {
    const isLeader = this.#isLeader();
    if (isLeader !== true) {
      if (this.#leading === null && this.#published.size === 0) return;
      this.#leading?.abort();
      this.#leading = null;
      // Without a leader, no other node would publish the instances.
      if (isLeader === false) this.#keepOnly(new Set());
      return;
    }
    if (this.#isFull && this.#hasRoom && this.#context.now() - this.#listedMs >= RELIST_AFTER_MS) {
      this.#leading?.abort();
      this.#leading = null;
    }
    if (this.#leading !== null) return;
    const leading = new AbortController();
    this.#leading = leading;
    void this.#follow(leading.signal).then(() => {
      // The next check starts a new watch, whatever ended this one.
      if (this.#leading === leading) this.#leading = null;
    });
  }

  /** Never rejects. */
  async #follow(signal: AbortSignal): Promise<void> {
    try {
      const revision = await this.#list(signal);
      // A watch costs the leader something with each write, so none is opened while there are no
      // services. The next check lists them again.
      if (revision === null) return;
      const from = revision + 1;
      for await (const batch of openWatch(this.#context, bytes, {
        prefix: SERVICES_PREFIX,
        from,
        resync: true,
        signal,
      })) {
        if (signal.aborted) return;
        if (batch.resync) {
          this.#startList();
          this.#keepOnly(this.#publishAll(batch.entries));
          continue;
        }
        for (const event of batch.events) {
          if (event.type === 'put') this.#publishAll([event]);
          else this.#publish(event.key, null);
        }
      }
    } catch {
      // The registry cannot be read now. Published records remain until it can be, or another node
      // leads.
    }
  }

  /**
   * Lists the registry and publishes its instances. Returns the revision of the list, null if it is
   * empty.
   */
  async #list(signal: AbortSignal): Promise<number | null> {
    return retryCompacted(async () => {
      this.#startList();
      const there = new Set<string>();
      let revision: number | null = null;
      // Reads page by page, because the registry may be far larger than the published part.
      for await (const page of listPages(this.#context, { prefix: SERVICES_PREFIX }, { signal }, 'stale')) {
        if (signal.aborted) break;
        if (page.entries.length > 0) ({ revision } = page);
        for (const key of this.#publishAll(page.entries.map(storedOf))) there.add(key);
      }
      if (!signal.aborted) this.#keepOnly(there);
      return revision;
    });
  }

  #startList(): void {
    this.#listedMs = this.#context.now();
    this.#isFull = false;
    this.#hasRoom = false;
  }

  /** Publishes instances. Returns the keys of the published ones. */
  #publishAll(entries: readonly StoredInstance[]): Set<string> {
    const published = new Set<string>();
    for (const entry of entries) {
      const instance = instanceOf(entry);
      // An instance with a `node` is published by that node.
      const record = instance === null || instance.node !== null ? null : encodeRecord(instance);
      if (this.#publish(entry.key, record)) published.add(entry.key);
    }
    return published;
  }

  #keepOnly(keys: ReadonlySet<string>): void {
    for (const published of Array.from(this.#published.values())) {
      for (const key of Array.from(published)) if (!keys.has(key)) this.#publish(key, null);
    }
  }

  /**
   * Publishes the record of an instance, or removes it (null). Returns whether the instance is
   * published.
   */
  #publish(key: string, record: string | null): boolean {
    const names = namesOfKey(key);
    if (names === null) return false;
    const { name, instance } = names;
    const published = this.#published.get(name) ?? new Set<string>();
    if (record === null) {
      if (!published.delete(key)) return false;
      if (published.size === 0) this.#published.delete(name);
      this.#hasRoom = true;
    } else {
      const isFull = published.size >= MAX_INSTANCES || (published.size === 0 && this.#published.size >= MAX_SERVICES);
      if (isFull && !published.has(key)) {
        this.#isFull = true;
        return false;
      }
      this.#published.set(name, published.add(key));
    }
    this.#context.announce(name, instance, record);
    return record !== null;
  }
}
