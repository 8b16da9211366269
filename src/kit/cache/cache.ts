/** Values that a process keeps until any instance of the service invalidates them. */
import { durationMs } from '../../base/duration-option.ts';
import type { Duration } from '../../client/index.ts';
import { invalidOption } from '../../errors.ts';
import { outsideOfTransact } from '../background-context.ts';
import { outsideOfLoan } from '../database/shared-pool.ts';
import { checkOptions } from '../options.ts';
import { ownCopy } from '../own-copy.ts';
import type { KitContext } from '../types.ts';

/** Options of `service.cache`. */
export interface CacheOptions {
  /** Largest number of keys. The least recently used one leaves. Default 10,000. */
  readonly max?: number | undefined;
  /** Time after which a value is loaded again. Default: none. */
  readonly ttl?: Duration | undefined;
}

interface Cached<Value> {
  /** Pending until the value is loaded. */
  readonly value: Promise<Value>;
  readonly expiresAt: number;
}

/** Parts of the service that a cache uses. */
export interface CacheParts {
  /** Whether this instance certainly learns of invalidations now. */
  isCurrent(): boolean;
  /** Sends the invalidation of a key, or of all keys, to all instances. */
  send(key: string | null): Promise<void>;
}

/**
 * A cache in this process that loads missing values. Callers that ask for the same missing key at
 * the same time share one load.
 *
 * @example
 * const products = orders.cache('products', (id) => readProduct(id));
 * const product = await products.get('42');
 * await products.invalidate('42'); // on all instances
 */
export class Cache<Value> {
  readonly name: string;
  readonly #context: KitContext;
  readonly #load: (key: string) => Value | Promise<Value>;
  readonly #max: number;
  readonly #ttlMs: number;
  readonly #parts: CacheParts;
  /** In the order of the last use. */
  readonly #values = new Map<string, Cached<Value>>();

  /** @internal Use `service.cache`. */
  constructor(
    context: KitContext,
    name: string,
    load: (key: string) => Value | Promise<Value>,
    options: CacheOptions,
    parts: CacheParts,
  ) {
    checkOptions('cache', options, { max: true, ttl: true });
    const { max = 10_000, ttl = Infinity } = options;
    if (!Number.isSafeInteger(max) || max < 1) {
      throw invalidOption('max', 'must be an integer of at least 1');
    }
    this.name = name;
    this.#context = context;
    // Other requests share a load, so the transaction of its first caller must not matter.
    this.#load = (key) => outsideOfLoan(() => outsideOfTransact(() => load(key)));
    this.#max = max;
    this.#ttlMs = durationMs('ttl', ttl, { endless: true });
    this.#parts = parts;
  }

  /** @internal Name of the service. */
  get service(): string {
    return this.#context.service;
  }

  /** Number of keys in the cache of this process. */
  get size(): number {
    return this.#values.size;
  }

  /**
   * Returns the value of a key, and loads it if necessary. A failed load is not kept.
   *
   * Each caller gets a copy. Frozen objects and instances of classes are shared, so freeze a large
   * value that nobody changes.
   *
   * While the connection to the cluster is interrupted, each call loads the value: an invalidation
   * could be missed.
   */
  async get(key: string): Promise<Value> {
    if (!this.#parts.isCurrent()) {
      this.#values.delete(key);
      return this.#load(key);
    }
    const now = this.#context.environment.now();
    let cached = this.#values.get(key);
    // Added again at the end: it was used last.
    this.#values.delete(key);
    if (cached === undefined || cached.expiresAt <= now) {
      cached = { value: Promise.resolve(key).then(this.#load).then(ownCopy), expiresAt: now + this.#ttlMs };
      this.#forgetFailure(key, cached);
    }
    this.#values.set(key, cached);
    if (this.#values.size > this.#max) this.#values.delete(this.#values.keys().next().value!);
    return ownCopy(await cached.value);
  }

  /**
   * Removes a key, or all keys, on all instances. Resolves when the cluster has stored this; the
   * other instances follow within milliseconds. Call it after the commit of the new value.
   */
  async invalidate(key?: string): Promise<void> {
    this.forget(key ?? null);
    await this.#parts.send(key ?? null);
    // A load since then may have read the old value.
    this.forget(key ?? null);
  }

  /** @internal Removes a key, or all keys, from this process. A running load is not kept. */
  forget(key: string | null): void {
    if (key === null) this.#values.clear();
    else this.#values.delete(key);
  }

  #forgetFailure(key: string, cached: Cached<Value>): void {
    cached.value.catch(() => {
      if (this.#values.get(key) === cached) this.#values.delete(key);
    });
  }
}
