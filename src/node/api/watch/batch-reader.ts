/**
 * BatchReader makes the batches of watches from the history, at most one step of work at once. It
 * caches them, because many watches read the same revision at about the same time.
 */
import type { WatchBatch, WatchEvent } from '../../../api/coordination.ts';
import type { StoreReader } from '../../../kv/store-reader.ts';
import type { Change } from '../../../kv/types.ts';
import { ENTRY_WEIGHT, STEP_WEIGHT, weightOf } from '../../../base/outflow.ts';
import type { RequestHandler } from '../request-handler.ts';
import type { BatchPart } from './long-batch.ts';
import { wholeSpan, type ChangeSpan, type WatchGroup } from './watch-group.ts';

/** Weight of looking at the key of a change. */
export const KEY_WEIGHT = 64;

const MAX_CACHED_ITEMS = 1024;
const MAX_CACHED_BYTES = 16 * 1024 * 1024;
/** Limits the cache in a small budget, where nothing that waits for room could free it. */
const MAX_SHARE_OF_CAPACITY = 1 / 8;
/** A cached batch also keeps the encodings that servers attach to it. JSON is the largest. */
const BATCH_COPIES = 2.5;

interface Cached {
  bytes: number;
}

export interface Revision extends Cached {
  readonly revision: number;
  /** Null if they exceed one step. */
  readonly changes: readonly Change[] | null;
  /** Work of reading the changes. */
  readonly weight: number;
  /** A batch is null until a watch accepts its weight. */
  readonly batches: Map<WatchGroup, { readonly weight: number; readonly batch: WatchBatch | null }>;
}

interface CachedPart extends Cached {
  readonly part: BatchPart;
}

export class BatchReader {
  readonly #calls: RequestHandler;
  /** Revisions by their number, and parts by a text; oldest first. */
  readonly #cache = new Map<number | string, Cached>();
  #bytes = 0;

  constructor(calls: RequestHandler) {
    this.#calls = calls;
    calls.budget.count(() => this.#bytes, 'watches');
  }

  get #kv(): StoreReader {
    return this.#calls.machine.kv;
  }

  clear(): void {
    this.#cache.clear();
    this.#bytes = 0;
  }

  /** Throws ERR_COMPACTED. */
  at(revision: number): Revision {
    const cached = this.#cache.get(revision) as Revision | undefined;
    if (cached !== undefined) return cached;
    const changes = this.#changesOf(wholeSpan(revision));
    const weight = changes?.reduce((sum, { entry }) => sum + weightOf(entry), 0) ?? STEP_WEIGHT;
    const read: Revision = { revision, changes, weight, bytes: 0, batches: new Map() };
    this.#cache.set(revision, read);
    this.#grow(revision, read, changes === null ? ENTRY_WEIGHT : weight);
    return read;
  }

  /**
   * Returns the batch of a group, the same object for all its watches. Returns null if it exceeds
   * one step, or `accepts` refuses its weight. Throws ERR_COMPACTED.
   */
  batchOf(read: Revision, group: WatchGroup, accepts: (weight: number) => boolean): WatchBatch | null {
    const known = read.batches.get(group);
    if (known !== undefined && !accepts(known.weight)) return null;
    if (known?.batch) return known.batch;
    const { revision } = read;
    const all = read.changes ?? (group.span?.revision === revision ? this.#changesOf(group.span) : null);
    if (all === null) return null;
    const kv = this.#kv;
    const { hiddenKey } = kv;
    const changes = all.filter(({ type, entry }) => group.wants(type, entry.key, hiddenKey));
    if (changes.length === 0) return { revision, events: [] };
    const weight = changes.reduce((sum, change) => sum + group.weightOf(change, kv), 0);
    const batch = accepts(weight) ? { revision, events: changes.map((change) => group.eventOf(change, kv)) } : null;
    read.batches.set(group, { weight, batch });
    this.#grow(revision, read, batch === null ? KEY_WEIGHT : BATCH_COPIES * weight);
    return batch;
  }

  /**
   * Reads one part of a batch, and yields between the steps of a long scan. The value of a step is
   * the weight that it has collected. Throws ERR_COMPACTED.
   */
  *partOf(revision: number, group: WatchGroup, position: number): Generator<number, BatchPart> {
    const id = `${revision} ${position} ${group.id}`;
    const { first, last } = group.spanAt(revision);
    const events: WatchEvent[] = [];
    let weight = 0;
    let next: number | null = null;
    for (let from: number | null = Math.max(position, first); from !== null && from <= last && next === null;) {
      if (from > Math.max(position, first)) yield weight;
      const cached = this.#cache.get(id) as CachedPart | undefined;
      if (cached !== undefined) return cached.part;
      const kv = this.#kv;
      const { hiddenKey } = kv;
      let scanned = 0;
      from = kv.visitChanges(revision, from, (type, key, at, read) => {
        if (at > last || (scanned += KEY_WEIGHT) > STEP_WEIGHT) return false;
        if (!group.wants(type, key, hiddenKey)) return true;
        const change = read();
        const grown = weight + group.weightOf(change, kv);
        if (events.length > 0 && grown > STEP_WEIGHT) {
          next = at;
          return false;
        }
        events.push(group.eventOf(change, kv));
        weight = grown;
        return true;
      });
    }
    const item: CachedPart = { part: { revision, events, weight, next }, bytes: 0 };
    this.#cache.set(id, item);
    this.#grow(id, item, id.length + BATCH_COPIES * weight);
    return item.part;
  }

  /** Returns null if the changes exceed one step. */
  #changesOf({ revision, first, last }: ChangeSpan): readonly Change[] | null {
    const kv = this.#kv;
    const count = Math.min(kv.changeCount(revision), last + 1) - first;
    if (count * ENTRY_WEIGHT > STEP_WEIGHT) return null;
    const changes: Change[] = [];
    let weight = 0;
    const stop = kv.visitChanges(revision, first, (_type, _key, at, read) => {
      if (at > last || weight > STEP_WEIGHT) return false;
      const change = read();
      weight += weightOf(change.entry);
      changes.push(change);
      return true;
    });
    return stop === null || stop > last ? changes : null;
  }

  #grow(id: number | string, item: Cached, bytes: number): void {
    const cache = this.#cache;
    if (cache.get(id) !== item) return;
    item.bytes += bytes;
    this.#bytes += bytes;
    const maxBytes = Math.min(MAX_CACHED_BYTES, MAX_SHARE_OF_CAPACITY * this.#calls.budget.capacity);
    for (const [oldest, { bytes: freed }] of cache) {
      if (cache.size <= MAX_CACHED_ITEMS && this.#bytes <= maxBytes) break;
      cache.delete(oldest);
      this.#bytes -= freed;
    }
  }
}
