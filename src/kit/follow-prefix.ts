/** The loop of the kit's watches: follows the keys with one prefix, also after errors. */
import type { Backoff } from '../base/backoff.ts';
import { pause } from '../base/environment.ts';
import { bytes } from '../client/index.ts';
import type { Entry, ResyncBatch, WatchBatch } from '../client/index.ts';
import { keepTrying } from './keep-trying.ts';
import type { KitContext } from './types.ts';

/** Interval of `check`. */
const CHECK_MS = 3000;

export type KeyBatch = WatchBatch<Uint8Array> | ResyncBatch<Uint8Array>;

/** Takes the revision of an entry that a read has found. True if the watch has not delivered it. */
export type IsMissing = (revision: number) => boolean;

/** Keeps a copy of a few keys. */
interface CopyReader {
  /** Gets all entries first and after each gap, and otherwise each change once and in order. */
  readonly take: (batch: KeyBatch) => void;
}

/** Learns of the puts to many keys, and reads the entries that it needs by itself. */
interface PutReader {
  readonly onPut: (entry: Entry<Uint8Array>) => void;
  /** Called whenever the watch has begun. Earlier puts may be missing; all later ones follow. */
  readonly onGap: () => void | Promise<void>;
  /**
   * Reads some of the entries, at intervals. A member of an earlier release keeps its watches open
   * while it is cut off. So the watch begins again if it does not deliver what a read has found.
   */
  readonly check?: (isMissing: IsMissing, signal: AbortSignal) => Promise<void>;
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

  constructor(context: KitContext, options: FollowOptions) {
    this.#context = context;
    this.#options = options;
  }

  /** Resolves after the first `take` or `onGap`, or when the watch has ended. Never rejects. */
  ready(): Promise<void> {
    this.#running ??= this.#run();
    return this.#ready.promise;
  }

  /** Like `ready`, but rejects if the next attempt fails. The attempts continue nevertheless. */
  async start(): Promise<void> {
    if (this.#hasBegun) return;
    this.#failed ??= Promise.withResolvers();
    await Promise.race([this.#failed.promise, this.ready()]);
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

  /** Resolves like `#copy`, or with false if the watch is silent. */
  async #followPuts({ onPut, onGap, check }: PutReader, backoff: Backoff): Promise<boolean> {
    const attempt = new AbortController();
    const { prefix } = this.#options;
    const watch = this.#context.client.with(bytes).watch({ prefix, filter: 'put', signal: this.#ended.signal });
    let silence: Promise<boolean> | undefined;
    try {
      this.#delivered = await watch.ready();
      await onGap();
      this.#begun(backoff);
      if (check !== undefined)
        silence = this.#isSilent(check, attempt.signal).then(async (isSilent) => {
          await watch.close();
          return isSilent;
        });
      for await (const { revision, events } of watch) {
        this.#delivered = revision;
        for (const event of events) if (event.type === 'put') onPut(event);
      }
    } finally {
      attempt.abort();
      await watch.close();
    }
    return (await silence) !== true;
  }

  #begun(backoff: Backoff): void {
    backoff.reset();
    this.#hasBegun = true;
    this.#failed = null;
    this.#ready.resolve();
  }

  /** Resolves with true when the watch lacks an entry, and with false when the signal aborts. */
  async #isSilent(check: NonNullable<PutReader['check']>, signal: AbortSignal): Promise<boolean> {
    let found = 0;
    const isMissing: IsMissing = (revision) => {
      found = Math.max(found, revision);
      return revision > this.#delivered;
    };
    for (;;) {
      await pause(this.#context.environment, CHECK_MS, signal);
      if (signal.aborted) return false;
      // The watch has had the time of a whole interval to deliver the entry.
      if (found > this.#delivered) return true;
      // The next read follows soon, and the watch reports its own errors.
      await check(isMissing, signal).catch(() => undefined);
    }
  }
}
