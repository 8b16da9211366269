/**
 * Ordered index of all keys that have a version, tombstones included, with their newest versions.
 *
 * It is a list of sorted chunks of at most 512 entries ("sorted list of lists"). An insert takes
 * two binary searches and one short move.
 *
 * The B+ tree of the library does not fit, for three reasons. This index counts the live keys of a
 * range without walking it, as every list result contains a count. It is built at once from sorted
 * entries at a start. It needs one pointer for each key.
 */
import { invariant } from '../../errors.ts';
import type { KeyVersion } from './key-version.ts';
import type { ByteKey } from '../types.ts';

const MAX_CHUNK = 512;
/**
 * A chunk that shrinks below this size is merged with its neighbour, if the result is not too full.
 */
const MIN_CHUNK = 64;
/**
 * Size of chunks when the index is built at once. They are three quarters full, so that the first
 * inserts do not split every chunk.
 */
const BUILD_CHUNK = 384;

interface Chunk {
  entries: KeyVersion[];
  /** Number of entries that are not tombstones. */
  live: number;
}

export class KeyIndex {
  #chunks: Chunk[] = [];
  /**
   * Lower bound of each chunk: at most its first key, and greater than the last key of the previous
   * chunk. The first chunk takes all keys below the second bound.
   */
  #bounds: ByteKey[] = [];
  #size = 0;
  #live = 0;
  // Position that the last `find` reached; valid until the index changes its shape.
  #chunkAt = 0;
  #entryAt = 0;
  #foundKey: ByteKey | null = null;

  /** Number of all keys, including those whose newest version is a tombstone. */
  get size(): number {
    return this.#size;
  }

  get live(): number {
    return this.#live;
  }

  /** Newest version of a key, which may be a tombstone. */
  find(key: ByteKey): KeyVersion | undefined {
    this.#chunkAt = this.#chunkOf(key);
    this.#foundKey = key;
    const chunk = this.#chunks[this.#chunkAt];
    if (chunk === undefined) {
      this.#entryAt = 0;
      return undefined;
    }
    this.#entryAt = lowerBound(chunk.entries, key);
    const found = chunk.entries[this.#entryAt];
    return found !== undefined && found.key === key ? found : undefined;
  }

  /**
   * Stores a version at the position that `find` reached. `find` must have been called for its key
   * just before.
   */
  putFound(version: KeyVersion): void {
    const { key } = version;
    invariant(this.#foundKey === key, 'putFound follows find for the same key');
    const liveNow = version.version === 0 ? 0 : 1;
    const chunk = this.#chunks[this.#chunkAt];
    if (chunk === undefined) {
      this.#chunks.push({ entries: [version], live: liveNow });
      this.#bounds.push(key);
      this.#size = 1;
      this.#live = liveNow;
      return;
    }
    const { entries } = chunk;
    const found = entries[this.#entryAt];
    if (found !== undefined && found.key === key) {
      const change = liveNow - (found.version === 0 ? 0 : 1);
      entries[this.#entryAt] = version;
      chunk.live += change;
      this.#live += change;
      return;
    }
    this.#foundKey = null;
    this.#size++;
    this.#live += liveNow;
    if (entries.length < MAX_CHUNK) {
      chunk.live += liveNow;
      if (this.#entryAt === entries.length) entries.push(version);
      else entries.splice(this.#entryAt, 0, version);
      return;
    }
    if (this.#entryAt === entries.length && this.#chunkAt === this.#chunks.length - 1) {
      // Keys that arrive in order leave full chunks behind.
      this.#chunks.push({ entries: [version], live: liveNow });
      this.#bounds.push(key);
      return;
    }
    entries.splice(this.#entryAt, 0, version);
    const middle = entries.length >> 1;
    const left = makeChunk(entries.slice(0, middle));
    const right = makeChunk(entries.slice(middle));
    this.#chunks.splice(this.#chunkAt, 1, left, right);
    this.#bounds.splice(this.#chunkAt + 1, 0, (right.entries[0] as KeyVersion).key);
  }

  /** Removes a key, which must exist. */
  remove(key: ByteKey): void {
    const found = this.find(key);
    const chunk = this.#chunks[this.#chunkAt];
    invariant(found !== undefined && chunk !== undefined, 'only an indexed key can be removed');
    this.#foundKey = null;
    chunk.entries.splice(this.#entryAt, 1);
    this.#size--;
    if (found.version !== 0) {
      chunk.live--;
      this.#live--;
    }
    if (chunk.entries.length < MIN_CHUNK) this.#shrink(this.#chunkAt);
  }

  /**
   * Visits the newest versions, tombstones included, of keys in [start, end), in key order, until
   * `visit` returns false. If `exclusive`, `start` itself is left out.
   */
  visit(start: ByteKey, exclusive: boolean, end: ByteKey | null, visit: (version: KeyVersion) => boolean): void {
    for (let at = this.#chunkOf(start), first = true; at < this.#chunks.length; at++, first = false) {
      const { entries } = this.#chunks[at] as Chunk;
      let i = 0;
      if (first) {
        i = lowerBound(entries, start);
        if (exclusive && entries[i]?.key === start) i++;
      }
      for (; i < entries.length; i++) {
        const version = entries[i] as KeyVersion;
        if (end !== null && version.key >= end) return;
        if (!visit(version)) return;
      }
    }
  }

  /** First key in [start, end) that exists. If `exclusive`, `start` itself is left out. */
  firstLive(start: ByteKey, exclusive: boolean, end: ByteKey | null): KeyVersion | undefined {
    for (let at = this.#chunkOf(start), first = true; at < this.#chunks.length; at++, first = false) {
      const { entries, live } = this.#chunks[at] as Chunk;
      if (live === 0) continue;
      for (let i = first ? lowerBound(entries, start) : 0; i < entries.length; i++) {
        const version = entries[i] as KeyVersion;
        if (end !== null && version.key >= end) return undefined;
        if (version.version !== 0 && !(exclusive && version.key === start)) return version;
      }
    }
    return undefined;
  }

  /**
   * Replaces each newest version in [start, end) by the result of `replace`, which returns the same
   * version for no change, and null to stop.
   */
  replaceRange(start: ByteKey, end: ByteKey | null, replace: (version: KeyVersion) => KeyVersion | null): void {
    for (let at = this.#chunkOf(start), first = true; at < this.#chunks.length; at++, first = false) {
      const chunk = this.#chunks[at] as Chunk;
      for (let i = first ? lowerBound(chunk.entries, start) : 0; i < chunk.entries.length; i++) {
        const before = chunk.entries[i] as KeyVersion;
        if (end !== null && before.key >= end) return;
        const after = replace(before);
        if (after === null) return;
        const change = (after.version === 0 ? 0 : 1) - (before.version === 0 ? 0 : 1);
        chunk.entries[i] = after;
        chunk.live += change;
        this.#live += change;
      }
    }
  }

  /**
   * Number of live keys in [start, end): the counts of whole chunks, and a walk over the two chunks
   * at the ends. Adds up the chunks of the range or those outside, whichever are fewer.
   */
  count(start: ByteKey, end: ByteKey | null): number {
    if (end !== null && end <= start) return 0;
    const { length } = this.#chunks;
    const first = this.#chunkOf(start);
    const last = end === null ? length : this.#chunkOf(end);
    const isShort = last - first <= length / 2;
    const whole = isShort
      ? this.#liveOf(first, last)
      : this.#live - this.#liveOf(0, first) - this.#liveOf(last, length);
    return whole - this.#liveBelow(first, start) + (end === null ? 0 : this.#liveBelow(last, end));
  }

  /** Upper bound of the keys in [start, end), tombstones included. Exact within one chunk. */
  extent(start: ByteKey, end: ByteKey | null): number {
    if (this.#chunks.length === 0 || (end !== null && end <= start)) return 0;
    const first = this.#chunkOf(start);
    const last = end === null ? this.#chunks.length - 1 : this.#chunkOf(end);
    const { entries } = this.#chunks[last] as Chunk;
    const inLast = end === null ? entries.length : lowerBound(entries, end);
    return (last - first) * MAX_CHUNK + inLast - lowerBound((this.#chunks[first] as Chunk).entries, start);
  }

  /** Fills the index at a start. `entries` are newest versions, sorted, and above all its keys. */
  build(entries: readonly KeyVersion[]): void {
    this.#foundKey = null;
    this.#size += entries.length;
    for (let at = 0; at < entries.length; at += BUILD_CHUNK) {
      const chunk = makeChunk(entries.slice(at, at + BUILD_CHUNK));
      this.#chunks.push(chunk);
      this.#bounds.push((chunk.entries[0] as KeyVersion).key);
      this.#live += chunk.live;
    }
  }

  /** Frees the memory of all keys outside of [start, end). The counts stay as they are. */
  keepOnly(start: ByteKey, end: ByteKey): void {
    const [first, last] = [this.#chunkOf(start), this.#chunkOf(end)];
    this.#foundKey = null;
    this.#chunks = this.#chunks.slice(first, last + 1);
    this.#bounds = this.#bounds.slice(first, last + 1);
  }

  /** Number of live keys in the chunks from `first` up to, but not including, `last`. */
  #liveOf(first: number, last: number): number {
    let live = 0;
    for (let at = first; at < last; at++) live += (this.#chunks[at] as Chunk).live;
    return live;
  }

  /** Number of live keys below `key` in the chunk that would have it. */
  #liveBelow(at: number, key: ByteKey): number {
    const chunk = this.#chunks[at];
    if (chunk === undefined) return 0;
    let live = 0;
    const until = lowerBound(chunk.entries, key);
    for (let i = 0; i < until; i++) if ((chunk.entries[i] as KeyVersion).version !== 0) live++;
    return live;
  }

  /** Chunk that has the key, or would have it: the last one whose bound is not above the key. */
  #chunkOf(key: ByteKey): number {
    const bounds = this.#bounds;
    let low = 0;
    let high = bounds.length;
    while (low < high) {
      const middle = (low + high) >>> 1;
      if ((bounds[middle] as ByteKey) <= key) low = middle + 1;
      else high = middle;
    }
    return low === 0 ? 0 : low - 1;
  }

  #shrink(at: number): void {
    const chunk = this.#chunks[at] as Chunk;
    if (chunk.entries.length === 0) {
      this.#chunks.splice(at, 1);
      this.#bounds.splice(at, 1);
      return;
    }
    const leftAt = at > 0 ? at - 1 : at;
    const left = this.#chunks[leftAt];
    const right = this.#chunks[leftAt + 1];
    if (left === undefined || right === undefined) return;
    if (left.entries.length + right.entries.length > BUILD_CHUNK) return;
    this.#chunks.splice(leftAt, 2, {
      entries: [...left.entries, ...right.entries],
      live: left.live + right.live,
    });
    this.#bounds.splice(leftAt + 1, 1);
  }
}

function makeChunk(entries: KeyVersion[]): Chunk {
  let live = 0;
  for (const version of entries) if (version.version !== 0) live++;
  return { entries, live };
}

/**
 * Position of the first entry whose key is not below `key`. This search and that of the chunk run
 * for each read and write. With `bisect`, a `find` among 20,000 keys takes 18 % longer.
 */
function lowerBound(entries: readonly KeyVersion[], key: ByteKey): number {
  let low = 0;
  let high = entries.length;
  while (low < high) {
    const middle = (low + high) >>> 1;
    if ((entries[middle] as KeyVersion).key < key) low = middle + 1;
    else high = middle;
  }
  return low;
}

/** The index as ranges see it: without the hidden key, if there is one. */
export class VisibleKeys {
  readonly #index: KeyIndex;
  readonly #hidden: () => ByteKey | null;

  constructor(index: KeyIndex, hidden: () => ByteKey | null) {
    this.#index = index;
    this.#hidden = hidden;
  }

  /** Like `KeyIndex.visit`. */
  visit(start: ByteKey, exclusive: boolean, end: ByteKey | null, visit: (version: KeyVersion) => boolean): void {
    const hidden = this.#hidden();
    this.#index.visit(start, exclusive, end, (version) => version.key === hidden || visit(version));
  }

  /** Like `KeyIndex.firstLive`. */
  firstLive(start: ByteKey, exclusive: boolean, end: ByteKey | null): KeyVersion | undefined {
    const first = this.#index.firstLive(start, exclusive, end);
    return first !== undefined && first.key === this.#hidden() ? this.#index.firstLive(first.key, true, end) : first;
  }

  /** Like `KeyIndex.count`. */
  count(start: ByteKey, end: ByteKey | null): number {
    const hidden = this.#hidden();
    const count = this.#index.count(start, end);
    if (count === 0 || hidden === null || hidden < start || (end !== null && hidden >= end)) return count;
    return count - this.#index.count(hidden, `${hidden}\0`);
  }
}
