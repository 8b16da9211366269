/**
 * Watches: the changes of keys by revision, each once and in order, also when nodes and connections
 * fail.
 */
import { durationMs, type Duration } from '../base/duration-option.ts';
import { invalid, invalidOption, KvorumError } from '../errors.ts';
import type { Key, RawBatch, WatchEvent, WatchRequest } from './transport/api.ts';
import { bytesOfByteKey, checkBounds, checkedSpan, copied, textOfByteKey } from './bytes.ts';
import type { RunOptions } from './calls/open-call.ts';
import { checkTypes } from './calls/run-options.ts';
import type { Codec } from './codec.ts';
import type { ClientContext } from './client-context.ts';
import { entriesOf, entryOf, entryOrNull, type Entry } from './entry.ts';
import { listAll } from './calls/listing.ts';
import { DEFAULT_IDLE_MS, follow, Subscription } from './calls/subscription.ts';

/**
 * @internal Option of the kit's watches: names with commas between them. Asks only for the keys
 * `PREFIX NAME/…`, and for progress soon after other changes.
 */
export const FOLDERS = Symbol('folders');

/** Options of `client.watch`: which keys, from which revision, and which changes. */
export interface WatchOptions {
  /** Watches this key only. */
  readonly key?: Key;
  /** Watches the keys with this prefix. */
  readonly prefix?: Key;
  /** Watches the keys from this one on. */
  readonly start?: Key | undefined;
  /** Watches the keys before this one. */
  readonly end?: Key | undefined;
  /**
   * First revision to deliver. The watch repeats all events from there on, also of keys that were
   * replaced or deleted since; see `initial`. Default: the first revision after the watch has
   * started (`ready`).
   */
  readonly from?: number | undefined;
  /**
   * Delivers all current entries first, in one batch (`resync: true`), and then the changes. Suits
   * queues and caches: keys that were deleted before do not appear. Cannot be combined with `from`.
   * Default false.
   */
  readonly initial?: boolean | undefined;
  /** Adds the previous entry to each event. */
  readonly prev?: boolean | undefined;
  /** Delivers only puts, or only deletions. */
  readonly filter?: 'put' | 'delete' | undefined;
  /**
   * Continues the watch if the next revision is compacted before the watch has read it: the
   * iteration then delivers a batch with all current entries. Otherwise it throws ERR_COMPACTED
   * (`details.compactRevision`). Default false.
   */
  readonly resync?: boolean | undefined;
  /**
   * Also delivers empty batches, which report that all events up to `revision` were delivered.
   * Default false.
   */
  readonly progress?: boolean | undefined;
  /** Ends the iteration. */
  readonly signal?: AbortSignal | undefined;
  /**
   * Reconnects if a connection has been silent for this long. Nodes send something every 10 s.
   * Default '25s'.
   */
  readonly idleTimeout?: Duration | undefined;
}

/** The write of a watched key, with its new entry. */
export interface PutEvent<V = string> extends Entry<V> {
  readonly type: 'put';
  /** Previous entry, null if there was none. Only with the option `prev`. */
  readonly prev?: Entry<V> | null;
}

/** The deletion of a watched key, also by the end of its lease. */
export interface DeleteEvent<V = string> {
  readonly type: 'delete';
  /** Key as text. Empty if the key is not UTF-8; then only `keyBytes` identifies it. */
  readonly key: string;
  readonly keyBytes: Uint8Array;
  /** Revision of the deletion. */
  readonly modRevision: number;
  readonly prev?: Entry<V> | null;
}

/** All changes of one revision to the watched keys. */
export interface WatchBatch<V = string> {
  readonly resync: false;
  readonly revision: number;
  readonly events: readonly (PutEvent<V> | DeleteEvent<V>)[];
}

/**
 * All watched entries at `revision`, in place of the events up to it, which are no longer kept.
 * Keys that are missing here were deleted.
 */
export interface ResyncBatch<V = string> {
  readonly resync: true;
  readonly revision: number;
  readonly entries: readonly Entry<V>[];
}

/**
 * Changes of keys in the order of their revisions, from `client.watch`. Read it with `for await`.
 */
export class Watch<B> extends Subscription<B> {
  readonly #ready: Promise<number>;

  /** @internal */
  constructor(
    context: ClientContext,
    signal: AbortSignal | undefined,
    ready: Promise<number>,
    make: ConstructorParameters<typeof Subscription<B>>[2],
  ) {
    super(context, signal, make);
    this.#ready = ready;
  }

  /**
   * Resolves once the watch has started, with the revision after which it delivers every change.
   * Starts the watch if no batch was requested yet. Rejects with the error of the iteration, or
   * with ERR_CLOSED if the watch ended before.
   */
  ready(): Promise<number> {
    this.begin();
    return this.#ready;
  }
}

/** @internal */
export function openWatch<V>(
  context: ClientContext,
  codec: Codec<V, never>,
  options: WatchOptions & { readonly [FOLDERS]?: string },
): Watch<WatchBatch<V> | ResyncBatch<V>> {
  const position = new Position(options);
  if (options.initial === true && options.from !== undefined) {
    throw invalidOption('initial', 'and from cannot be combined');
  }
  const idleMs = options.idleTimeout === undefined ? DEFAULT_IDLE_MS : durationMs('idleTimeout', options.idleTimeout);
  const request = {
    span: position.span,
    prev: options.prev ?? false,
    filter: options.filter ?? null,
    folders: options[FOLDERS],
    idleMs,
  } satisfies Partial<WatchRequest>;
  const ready = Promise.withResolvers<number>();
  // Prevents an unhandled rejection if `ready` is never called.
  ready.promise.catch(() => undefined);
  return new Watch<WatchBatch<V> | ResyncBatch<V>>(
    context,
    options.signal,
    ready.promise,
    async function* batches(ended) {
      const values = follow<RawBatch, WatchBatch<V> | ResyncBatch<V>>(context, ended, {
        open: (transport, attempt) => transport.watch({ ...request, ...position.next() }, attempt),
        take: (raw) => {
          const fresh = position.take(raw);
          ready.resolve(position.revision);
          if (!fresh || (raw.events.length === 0 && options.progress !== true)) return null;
          return batchOf(raw, codec);
        },
        failed: async (error) => {
          if (error.code !== 'ERR_COMPACTED' || options.resync !== true) throw error;
          // No time limit: the watch continues as soon as a node responds.
          return restart({ signal: ended, timeoutMs: Infinity });
        },
      });
      const restart = async (run: RunOptions): Promise<ResyncBatch<V>> => {
        const { revision, entries } = await listAll(context, position.span, run);
        const batch = { resync: true, revision, entries: await entriesOf(entries, codec) } as const;
        position.restart(revision);
        ready.resolve(revision);
        return batch;
      };
      try {
        if (options.initial === true) yield await restart({ signal: ended });
        return yield* values;
      } catch (error) {
        if (ended.aborted || context.caller.closing !== null) return undefined;
        ready.reject(error);
        throw error;
      } finally {
        ready.reject(new KvorumError('ERR_CLOSED', 'the watch was closed before it started'));
      }
    },
  );
}

/** Position of a watch in the history. */
class Position {
  readonly span: WatchRequest['span'];
  /** All events up to this revision were delivered. Null before the first stream has started. */
  #revision: number | null;
  #position: string | null = null;

  constructor(options: WatchOptions) {
    checkBounds(options);
    checkTypes(options);
    const { key, prefix, start, end, from } = options;
    const given = [key, prefix, start ?? end].filter((bound) => bound !== undefined);
    if (given.length > 1) {
      throw invalid('key, prefix, and start or end cannot be combined');
    }
    if (from !== undefined && (!Number.isSafeInteger(from) || from < 1)) {
      throw invalidOption('from', 'must be a revision of at least 1');
    }
    if (key !== undefined) this.span = { key: copied(key) };
    else if (start !== undefined || end !== undefined)
      this.span = checkedSpan({ start: start ?? '', end: end ?? null });
    else this.span = { prefix: copied(prefix) ?? '' };
    this.#revision = from === undefined ? null : from - 1;
  }

  get revision(): number {
    return this.#revision ?? 0;
  }

  next(): { readonly from: number | null; readonly after: string | null } {
    return { from: this.#revision === null ? null : this.#revision + 1, after: this.#position };
  }

  /** Advances to the batch. Returns false if it was delivered before. */
  take({ revision, position }: RawBatch): boolean {
    if (this.#revision !== null && revision <= this.#revision) {
      // Another node repeated the last batch; its position can be resumed there.
      if (revision === this.#revision) this.#position = position;
      return false;
    }
    this.#revision = revision;
    this.#position = position;
    return true;
  }

  restart(revision: number): void {
    this.#revision = revision;
    this.#position = null;
  }
}

/**
 * Decodes a batch. Rejects with ERR_INVALID_ARGUMENT (`details.key`, `details.revision`) if the
 * codec cannot read a value.
 */
async function batchOf<V>({ revision, events }: RawBatch, codec: Codec<V, never>): Promise<WatchBatch<V>> {
  try {
    return { resync: false, revision, events: await Promise.all(events.map((event) => eventOf(event, codec))) };
  } catch (error) {
    if (!KvorumError.is(error)) throw error;
    throw new KvorumError(error.code, error.message, { cause: error, details: { ...error.details, revision } });
  }
}

async function eventOf<V>(
  { type, entry, prev }: WatchEvent,
  codec: Codec<V, never>,
): Promise<PutEvent<V> | DeleteEvent<V>> {
  const before = prev === undefined ? {} : { prev: await entryOrNull(prev, codec) };
  if (type === 'put') return Object.assign(await entryOf(entry, codec), { type }, before);
  const { key, modRevision } = entry;
  return {
    type,
    key: textOfByteKey(key) ?? '',
    get keyBytes() {
      return bytesOfByteKey(key);
    },
    modRevision,
    ...before,
  };
}
