/**
 * Keeps one shard map up to date. Instances, routed calls and watches of a client share one stream
 * for each space. It opens on first use and closes after a time without users.
 */
import { reasonOf } from '../../base/environment.ts';
import { isTransient } from '../../base/retry.ts';
import { KvorumError } from '../../errors.ts';
import type { Closable, ClientContext } from '../client-context.ts';
import { awaitsToken } from '../calls/late-token.ts';
import { DEFAULT_IDLE_MS, follow } from '../calls/subscription.ts';
import { LocalMap, type Holding } from './local-map.ts';
import type { ShardInstanceInfo, ShardMap, ShardUpdate } from './messages.ts';

/** Time that an unused stream stays open: longer than the pause between calls of a busy service. */
const UNUSED_MS = 60_000;
const MAX_WAITING = 10_000;

interface Waiter {
  readonly isWatch: boolean;
  look(map: ShardMap): void;
  fail(error: Error): void;
}

export interface WaitOptions {
  readonly timeoutMs: number;
  readonly signal?: AbortSignal | undefined;
  /** A watch ends if its token is refused, even if a new token may come. */
  readonly isWatch?: boolean;
}

/** Client → name of the space → feed. */
const FEEDS = new WeakMap<ClientContext, Map<string, MapFeed>>();

export class MapFeed implements Closable {
  readonly space: string;
  readonly #context: ClientContext;
  readonly #copy = new LocalMap();
  readonly #ended = new AbortController();
  readonly #listeners = new Set<() => void>();
  readonly #waiters = new Set<Waiter>();
  #users = 0;
  #unusedSince = 0;
  #cancelCheck: (() => void) | null = null;
  /** Last error of the stream; null while it works. */
  #error: KvorumError | null = null;
  #isRefreshing = false;

  private constructor(context: ClientContext, space: string) {
    this.#context = context;
    this.space = space;
  }

  static of(context: ClientContext, space: string): MapFeed {
    const feeds = FEEDS.getOrInsertComputed(context, () => new Map());
    let feed = feeds.get(space);
    if (feed === undefined) {
      if (context.caller.closing !== null) throw context.caller.closing;
      feed = new MapFeed(context, space);
      feeds.set(space, feed);
      context.track(feed);
      void feed.#run();
    }
    feed.#touch();
    return feed;
  }

  /** Null until the first map has arrived. */
  get map(): ShardMap | null {
    return this.#copy.map;
  }

  instance(lease: string): ShardInstanceInfo | undefined {
    return this.#copy.instance(lease);
  }

  /** Shards of an instance; null before the first map. */
  holding(lease: string): Holding | null {
    return this.#copy.holding(lease);
  }

  /**
   * Keeps the stream open, and calls `listener` after each change. Returns the function that ends
   * that.
   */
  subscribe(listener: () => void): () => void {
    this.#users++;
    this.#listeners.add(listener);
    return () => {
      if (!this.#listeners.delete(listener)) return;
      this.#users--;
      this.#touch();
    };
  }

  /**
   * Resolves with the first result of `find` that is not null, or with null when the time is over.
   * Rejects with the reason of the signal, with ERR_OVERLOADED if too many calls wait, and with
   * errors of the stream that a retry cannot cure.
   */
  async until<T>(find: (map: ShardMap) => T | null, options: WaitOptions): Promise<T | null> {
    const { timeoutMs, signal } = options;
    if (signal?.aborted === true) throw reasonOf(signal);
    const found = this.map === null ? null : find(this.map);
    if (found !== null || timeoutMs <= 0) return found;
    if (this.#ended.signal.aborted) throw reasonOf(this.#ended.signal);
    if (this.#waiters.size >= MAX_WAITING) {
      throw new KvorumError('ERR_OVERLOADED', `${MAX_WAITING} calls wait for shards of ${JSON.stringify(this.space)}`);
    }
    return this.#wait(find, options);
  }

  /** Error for callers if the first map has not arrived. */
  get error(): KvorumError {
    return this.#error ?? new KvorumError('ERR_TIMEOUT', `no shard map of ${JSON.stringify(this.space)} has arrived`);
  }

  /** Reads the newest map in the background: the node behind the stream may lag. */
  refresh(): void {
    if (this.#isRefreshing) return;
    this.#isRefreshing = true;
    this.#context.caller
      .run('read', { signal: this.#ended.signal }, (transport, attempt) => transport.shardsGet(this.space, attempt))
      .then((map) => this.#apply({ ...map, since: null, left: [] }))
      .catch((error: unknown) => {
        // Waiting calls continue: the stream may still deliver the map.
        this.#error = asKvorumError(error);
      })
      .finally(() => {
        this.#isRefreshing = false;
      });
  }

  close(): Promise<void> {
    this.#stop(new KvorumError('ERR_CLOSED', 'this client was closed'));
    return Promise.resolve();
  }

  #wait<T>(find: (map: ShardMap) => T | null, { timeoutMs, signal, isWatch = false }: WaitOptions): Promise<T | null> {
    return new Promise((resolve, reject) => {
      const leave = (): void => {
        cancel();
        signal?.removeEventListener('abort', onAbort);
        this.#waiters.delete(waiter);
        this.#users--;
        this.#touch();
      };
      const waiter: Waiter = {
        isWatch,
        look: (map) => {
          const found = find(map);
          if (found === null) return;
          leave();
          resolve(found);
        },
        fail: (error) => {
          leave();
          reject(error);
        },
      };
      const onAbort = (): void => waiter.fail(reasonOf(signal!));
      const onTimeout = (): void => {
        leave();
        resolve(null);
      };
      const isEndless = timeoutMs === Infinity;
      const cancel = isEndless ? () => undefined : this.#context.caller.environment.after(timeoutMs, onTimeout);
      signal?.addEventListener('abort', onAbort, { once: true });
      this.#users++;
      this.#waiters.add(waiter);
    });
  }

  /** Never rejects. */
  async #run(): Promise<void> {
    const { caller } = this.#context;
    const { signal } = this.#ended;
    const backoff = this.#context.newBackoff();
    while (!signal.aborted) {
      try {
        const updates = follow<ShardUpdate, never>(this.#context, signal, {
          open: (transport, attempt) => transport.shardsWatch({ space: this.space, idleMs: DEFAULT_IDLE_MS }, attempt),
          take: (update) => {
            backoff.reset();
            this.#error = null;
            this.#apply(update);
            return null;
          },
          failed: (error) => {
            throw error;
          },
        });
        // It yields nothing, and ends with the feed or the client.
        await updates.next();
        return;
      } catch (error) {
        this.#failed(error);
      }
      try {
        await caller.pause(backoff.next(), signal);
      } catch {
        // The feed or the client was closed.
        return;
      }
    }
  }

  /** Waiting calls continue if another attempt may help. */
  #failed(thrown: unknown): void {
    const error = asKvorumError(thrown);
    // A token that has never worked is wrong rather than late.
    const isLate =
      this.map !== null && awaitsToken(this.#context.caller, `the shard map of ${this.space}`, error, this.#error);
    this.#error = error;
    if (isTransient(error)) return;
    for (const waiter of Array.from(this.#waiters)) if (waiter.isWatch || !isLate) waiter.fail(error);
  }

  #apply(update: ShardUpdate): void {
    if (!this.#copy.apply(update)) return;
    for (const listener of Array.from(this.#listeners)) listener();
    for (const waiter of Array.from(this.#waiters)) waiter.look(this.map!);
  }

  #touch(): void {
    if (this.#users > 0 || this.#ended.signal.aborted) return;
    const { environment } = this.#context.caller;
    this.#unusedSince = environment.now();
    this.#cancelCheck ??= environment.after(UNUSED_MS, () => this.#check(), true);
  }

  #check(): void {
    this.#cancelCheck = null;
    if (this.#users > 0) return;
    const { environment } = this.#context.caller;
    const leftMs = this.#unusedSince + UNUSED_MS - environment.now();
    if (leftMs > 0) this.#cancelCheck = environment.after(leftMs, () => this.#check(), true);
    else this.#stop(new KvorumError('ERR_CLOSED', 'the shard map is not used any more'));
  }

  #stop(error: Error): void {
    if (this.#ended.signal.aborted) return;
    this.#ended.abort(error);
    this.#cancelCheck?.();
    FEEDS.get(this.#context)?.delete(this.space);
    this.#context.untrack(this);
    for (const waiter of Array.from(this.#waiters)) waiter.fail(error);
  }
}

function asKvorumError(error: unknown): KvorumError {
  if (KvorumError.is(error)) return error;
  return new KvorumError('ERR_INTERNAL', `the shard map cannot be read: ${String(error)}`, { cause: error });
}
