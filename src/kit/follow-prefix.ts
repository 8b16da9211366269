/**
 * The loop of the kit's watches: follows the keys with one prefix, also after errors.
 *
 * If each of 40 instances received the timers of all shards, a timer would be sent 40 times. A
 * stream for each shard would take 256 connections. So a watch has one stream, which names the
 * shards of its instance. Shards arrive one by one, and must not each wait for a new stream.
 * Therefore a watch begins with all shards, returns to all of them when it gets a further shard,
 * and narrows only after its shards have settled.
 *
 * A stream does not stay silent: a member without a leader ends it, and the client moves it when a
 * call, such as a renewal, finds its node frozen.
 */
import type { Backoff } from '../base/backoff.ts';
import { bytes, type Entry, type ResyncBatch, type WatchBatch } from '../client/index.ts';
import { FOLDERS } from '../client/watch.ts';
import { KvorumError } from '../errors.ts';
import { inBackground } from './background-context.ts';
import { keepTrying } from './keep-trying.ts';
import type { KitContext } from './types.ts';

/** Time without a new shard after which a watch narrows. It also limits how often that happens. */
const SETTLE_MS = 3000;
/**
 * Age of the last batch up to which a new stream resumes after it. Otherwise the node would have to
 * search a long history, and a gap costs less, because the keys rarely change.
 */
const RESUME_MS = 2000;

/** `replaced`: the next stream follows at once. */
type StreamEnd = 'stopped' | 'replaced';

export type KeyBatch = WatchBatch<Uint8Array> | ResyncBatch<Uint8Array>;

/** Keeps a copy of a few keys. */
interface CopyReader {
  /** Gets all entries first and after each gap, and otherwise each change once and in order. */
  readonly take: (batch: KeyBatch) => void;
}

/** Learns of the puts to many keys, and reads the entries that it needs by itself. */
interface PutReader {
  /**
   * Shards of this instance, if the keys have the form `PREFIX SHARD/…`. Puts to other shards may
   * then be left out. Call `addShard` for each new shard.
   */
  readonly shards?: ReadonlyMap<number, unknown>;
  readonly onPut: (entry: Entry<Uint8Array>) => void;
  /** Called whenever the watch has begun. Earlier puts may be missing; all later ones follow. */
  readonly onGap: () => void | Promise<void>;
}

/** `part`: name of the watch in reports of errors. */
export type FollowOptions = { readonly prefix: string; readonly part: string } & (CopyReader | PutReader);

/** Returns a watch that begins with its `start` or `ready`, and continues until its `stop`. */
export function followPrefix(context: KitContext, options: FollowOptions): PrefixWatch {
  return new PrefixWatch(context, options);
}

export class PrefixWatch {
  readonly #context: KitContext;
  readonly #options: FollowOptions;
  readonly #ended = new AbortController();
  readonly #ready = Promise.withResolvers<void>();
  #running: Promise<void> | null = null;
  #hasBegun = false;
  /** Rejected by the next attempt that fails; null if no caller of `start` waits. */
  #failed: PromiseWithResolvers<never> | null = null;
  /** Revision up to which the watch has delivered. */
  #delivered = 0;
  /** Time of the last batch since the last gap. */
  #deliveredAt = -Infinity;
  readonly #shards: PutReader['shards'];
  /** Shards that the stream asks for. Null for all. */
  #narrowedTo: ReadonlySet<number> | null = null;
  /** Time at which the watch was created, has got a shard, or has narrowed. */
  #changedAt: number;
  /** Ends the present stream in favour of the next one. */
  #replaceStream: (() => void) | null = null;

  constructor(context: KitContext, options: FollowOptions) {
    this.#context = context;
    this.#options = options;
    this.#shards = 'shards' in options ? options.shards : undefined;
    this.#changedAt = context.environment.now();
  }

  /** For a `PutReader` whose watch has begun: each later put is delivered, or a gap follows. */
  get revision(): number {
    return this.#delivered;
  }

  /** Resolves after the first `take` or `onGap`, or when the watch has ended. Never rejects. */
  ready(): Promise<void> {
    this.#running ??= inBackground(() => this.#run());
    return this.#ready.promise;
  }

  /** Like `ready`, but rejects if the next attempt fails. The attempts continue nevertheless. */
  async start(): Promise<void> {
    if (this.#hasBegun) return;
    this.#failed ??= Promise.withResolvers();
    await Promise.race([this.#failed.promise, this.ready()]);
  }

  /** Call it before the first read of a shard. Each later put is delivered, or a gap follows. */
  addShard(shard: number): void {
    this.#changedAt = this.#context.environment.now();
    if (this.#narrowedTo === null || this.#narrowedTo.has(shard)) return;
    this.#narrowedTo = null;
    this.#replaceStream?.();
  }

  async stop(): Promise<void> {
    this.#ended.abort();
    await this.#running;
  }

  async #run(): Promise<void> {
    const { part, prefix: key } = this.#options;
    await keepTrying(this.#context, { part, key, signal: this.#ended.signal }, async (backoff) => {
      const options = this.#options;
      try {
        return await ('take' in options ? this.#copy(options, backoff) : this.#followPuts(options, backoff));
      } catch (error) {
        if (this.#failed === null || this.#ended.signal.aborted) throw error;
        // The caller of `start` gets the error, instead of a report.
        this.#failed.reject(error);
        this.#failed = null;
        return false;
      }
    });
    this.#ready.resolve();
  }

  /** Resolves with true when the watch was stopped, or the client of the service was closed. */
  async #copy({ take }: CopyReader, backoff: Backoff): Promise<boolean> {
    const options = { prefix: this.#options.prefix, initial: true, resync: true, signal: this.#ended.signal } as const;
    for await (const batch of this.#context.client.with(bytes).watch(options)) {
      take(batch);
      this.#begun(backoff);
    }
    return true;
  }

  /** Resolves like `#copy`. */
  async #followPuts(reader: PutReader, backoff: Backoff): Promise<boolean> {
    // The first stream begins with a gap.
    this.#deliveredAt = -Infinity;
    for (;;) {
      if ((await this.#followStream(reader, backoff)) === 'stopped') return true;
    }
  }

  async #followStream({ onPut, onGap }: PutReader, backoff: Backoff): Promise<StreamEnd> {
    const { client, environment } = this.#context;
    const resumes = environment.now() - this.#deliveredAt < RESUME_MS;
    const watch = client.with(bytes).watch({
      prefix: this.#options.prefix,
      filter: 'put',
      progress: true,
      signal: this.#ended.signal,
      ...(resumes && { from: this.#delivered + 1 }),
      // A proxy may drop an empty header, and no shard has the name `none`.
      ...(this.#narrowedTo !== null && { [FOLDERS]: [...this.#narrowedTo].join(',') || 'none' }),
    });
    let replaced: Promise<void> | undefined;
    this.#replaceStream = () => void (replaced ??= watch.close());
    try {
      const revision = await watch.ready();
      if (!resumes) {
        this.#delivered = revision;
        await onGap();
      }
      this.#begun(backoff);
      for await (const batch of watch) {
        // The batch may lack the puts of a new shard.
        if (replaced !== undefined) break;
        this.#delivered = batch.revision;
        this.#deliveredAt = environment.now();
        for (const event of batch.events) if (event.type === 'put') onPut(event);
        if (batch.events.some(({ key }) => this.#isForeign(key))) this.#narrow();
      }
    } catch (error) {
      // The history may end before a stream has resumed. The next stream then begins with a gap.
      if (resumes && KvorumError.is(error, 'ERR_COMPACTED')) {
        this.#deliveredAt = -Infinity;
        return 'replaced';
      }
      if (replaced === undefined || !KvorumError.is(error, 'ERR_CLOSED')) throw error;
    } finally {
      this.#replaceStream = null;
      await Promise.all([replaced, watch.close()]);
    }
    return replaced === undefined || this.#ended.signal.aborted ? 'stopped' : 'replaced';
  }

  #isForeign(key: string): boolean {
    return this.#shards?.has(Number.parseInt(key.slice(this.#options.prefix.length), 10)) === false;
  }

  /** Asks only for the present shards, once they have settled. */
  #narrow(): void {
    const now = this.#context.environment.now();
    // The shards are a subset of `#narrowedTo`. If they are equal, the node ignores the request.
    if (now - this.#changedAt < SETTLE_MS || this.#narrowedTo?.size === this.#shards!.size) return;
    this.#changedAt = now;
    this.#narrowedTo = new Set(this.#shards!.keys());
    this.#replaceStream?.();
  }

  #begun(backoff: Backoff): void {
    backoff.reset();
    this.#hasBegun = true;
    this.#failed = null;
    this.#ready.resolve();
  }
}
