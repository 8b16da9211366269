/**
 * Caches of a service. An invalidation is a put to the key of the cache, whose value lists what was
 * invalidated. All instances watch these keys.
 */
import { textOf } from '../../base/utf8.ts';
import { put, type PutOperation } from '../../client/index.ts';
import { invalidOption, KvorumError } from '../../errors.ts';
import { checkPart, type ServiceKeys } from '../keys.ts';
import { txnWithRoom } from '../calls/room-wait.ts';
import { followPrefix, type KeyBatch, type PrefixWatch } from '../follow-prefix.ts';
import type { KitContext, ServicePart } from '../types.ts';
import { Cache, type CacheOptions } from './cache.ts';

/** Interval at which an instance confirms that its watch is up to date. */
const CONFIRM_MS = 2000;
/** Time for which a confirmation is valid. A cache is never older if the network fails. */
const VALID_MS = 5000;

/**
 * Returns the operation that invalidates keys of a cache on all instances of a service; null stands
 * for all keys. A transaction contains at most one for each cache.
 *
 * @example
 * await client.txn({ then: [invalidation(keys, 'products', ['42'])] });
 */
export function invalidation(keys: ServiceKeys, cache: string, invalidated: readonly string[] | null): PutOperation {
  return put(keys.cache(cache), JSON.stringify(invalidated));
}

/** Returns one operation for each cache. */
export function invalidations(
  keys: ServiceKeys,
  items: readonly { readonly cache: string; readonly keys: readonly string[] | null }[],
): PutOperation[] {
  const invalidated = new Map<string, readonly string[] | null>();
  for (const { cache, keys: more } of items) {
    const known = invalidated.get(cache);
    invalidated.set(cache, known === null || more === null ? null : [...(known ?? []), ...more]);
  }
  return Array.from(invalidated, ([cache, all]) => invalidation(keys, cache, all));
}

export class Caches implements ServicePart {
  readonly #context: KitContext;
  readonly #caches = new Map<string, Cache<unknown>>();
  readonly #watch: PrefixWatch;
  /** Newest revision by key that the watch has delivered. */
  readonly #revisions = new Map<string, number>();
  #confirmedAt = -Infinity;
  #cancel: (() => void) | null = null;
  #isStarted = false;
  #isFollowing = false;
  #isStopped = false;

  constructor(context: KitContext) {
    this.#context = context;
    this.#watch = followPrefix(context, {
      prefix: context.keys.caches,
      part: 'watch',
      take: (batch) => this.#take(batch),
    });
  }

  create<Value>(name: string, load: (key: string) => Value | Promise<Value>, options: CacheOptions): Cache<Value> {
    checkPart('name', name);
    if (typeof load !== 'function') throw invalidOption('load', 'must be a function');
    if (this.#caches.has(name)) throw invalidOption('name', `belongs to another cache: ${JSON.stringify(name)}`);
    const cache = new Cache<Value>(this.#context, name, load, options, {
      isCurrent: () => this.#context.environment.now() - this.#confirmedAt < VALID_MS,
      send: async (key) => {
        const operation = invalidation(this.#context.keys, name, key === null ? null : [key]);
        await txnWithRoom(this.#context)({ then: [operation] });
      },
    });
    this.#caches.set(name, cache);
    if (this.#isStarted) this.#follow().catch((error: unknown) => this.#context.report(error, { part: 'cache' }));
    return cache;
  }

  async start(): Promise<void> {
    this.#isStarted = true;
    if (this.#caches.size > 0) await this.#follow();
  }

  async stop(): Promise<void> {
    this.#isStopped = true;
    this.#cancel?.();
    this.#confirmedAt = -Infinity;
    await this.#watch.stop();
  }

  async #follow(): Promise<void> {
    if (this.#isFollowing || this.#isStopped) return;
    this.#isFollowing = true;
    try {
      await this.#watch.start();
    } finally {
      // The watch continues after an error, and so do the confirmations.
      await this.#confirm();
    }
  }

  /**
   * Compares what the watch has delivered with the state of the cluster. A watch can be silent
   * because nothing happens, or because its node is cut off.
   */
  async #confirm(): Promise<void> {
    const { client, environment, keys } = this.#context;
    const sentAt = environment.now();
    try {
      const { entries } = await client.keys({ prefix: keys.caches, limit: 1000 });
      for (const { key, modRevision } of entries) this.#advance(key, modRevision, null);
      if (!this.#isStopped) this.#confirmedAt = sentAt;
    } catch (error) {
      // The cluster cannot be reached: the caches are bypassed until the next confirmation.
      if (!KvorumError.is(error) || !error.retryable) this.#context.report(error, { part: 'cache' });
    }
    if (!this.#isStopped) this.#cancel = environment.after(CONFIRM_MS, () => void this.#confirm(), true);
  }

  #take(batch: KeyBatch): void {
    if (batch.resync) {
      for (const { key, modRevision } of batch.entries) {
        // An older revision is valid if the cluster was restored from a snapshot.
        if (modRevision < (this.#revisions.get(key) ?? 0)) this.#revisions.delete(key);
        this.#advance(key, modRevision, null);
      }
      return;
    }
    for (const event of batch.events) {
      this.#advance(event.key, event.modRevision, event.type === 'put' ? invalidatedBy(event.value) : null);
    }
  }

  /** Removes the keys, or all if they are not known, unless this was done before. */
  #advance(key: string, revision: number, invalidated: readonly string[] | null): void {
    if (revision <= (this.#revisions.get(key) ?? 0)) return;
    this.#revisions.set(key, revision);
    const cache = this.#caches.get(decodeURIComponent(key.slice(this.#context.keys.caches.length)));
    if (invalidated === null) cache?.forget(null);
    else for (const one of invalidated) cache?.forget(one);
  }
}

/** Null for a value that was written by hand: then all keys are invalidated. */
function invalidatedBy(value: Uint8Array): readonly string[] | null {
  try {
    const read: unknown = JSON.parse(textOf(value) ?? '');
    return Array.isArray(read) ? read.map(String) : null;
  } catch {
    return null;
  }
}
