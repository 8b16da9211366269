/**
 * Stored versions of all keys: their records in the view, the order in which they are dropped,
 * their size, their sum, and a running digest of all changes.
 *
 * A version is dropped when the version that superseded it is due. If that one is a tombstone and
 * still the newest version of its key, both are dropped, and the key with them. Otherwise the
 * tombstone is dropped when the next put of the key is due. So the queue always consists of exactly
 * the versions that have an older one, in order of revision. After a restart the same queue follows
 * from the records alone.
 *
 * Watches rely on this: a version is dropped only once `compactedRevision` has reached the revision
 * that superseded it. So for every revision above `compactedRevision`, all changes and the values
 * that they replaced are still stored.
 */
import { bisect } from '../../base/bisect.ts';
import { NO_BYTES } from '../../base/bytes.ts';
import { KvorumError, invariant } from '../../errors.ts';
import { mix32, xxh32 } from '../../base/xxh32.ts';
import { ChangeCounts } from './change-counts.ts';
import { heapOf, liveHeapOf } from './heap-cost.ts';
import type { KeyIndex } from './key-index.ts';
import type { KeyVersion } from './key-version.ts';
import { ValueCache, type ValueTaker } from './value-cache.ts';
import { corrupt, RecordReader, RecordWriter, historyKey } from '../record.ts';
import { inParts, workOfRecord, type Sliced, type WorkMeter } from '../slices.ts';
import type { ByteKey, Change, ChangeVisitor, KvEntry, RecordView } from '../types.ts';

/**
 * Size counted for each version besides key and value: the head of its record, and its object in
 * memory.
 */
const VERSION_BYTES = 64;
/** Limits the remembered keys of dropped deletions, and with it the work of `deletedAt`. */
const MAX_DELETED_KEYS = 1000;
/** Size from which a value stays in the buffer of its record. The overhead is then small. */
const OWN_BUFFER_BYTES = 1024;

/**
 * Revision of a store without a write, as in etcd. It has no changes. A store that was written
 * before feature level 5 has its first write there instead.
 */
export const EMPTY_REVISION = 1;

export class History {
  readonly #view: RecordView;
  readonly #index: KeyIndex;
  readonly #meter: WorkMeter;
  readonly #writer = new RecordWriter();
  readonly #reader = new RecordReader();
  #cache: ValueCache;
  #bytes = 0;
  #liveBytes = 0;
  #heapBytes = 0;
  #liveHeapBytes = 0;
  #compactedRevision = 0;
  #digestLow = 0;
  #digestHigh = 0;
  #sum = 0;
  /**
   * Versions that superseded a version which is still stored, oldest first: a queue from #head on.
   */
  #superseding: (KeyVersion | undefined)[] = [];
  #head = 0;
  #changeCounts = new ChangeCounts();
  /**
   * Keys of the dropped deletions of the last revision that had any; null if there are too many.
   * They are no part of the replicated state.
   */
  #dropped: { readonly revision: number; keys: ByteKey[] | null } = { revision: 0, keys: null };
  /** Compacted revision at the start. Its deletions may have been dropped before. */
  #restoredAt = 0;

  constructor(view: RecordView, index: KeyIndex, meter: WorkMeter, cacheBytes?: number) {
    this.#cache = new ValueCache(cacheBytes);
    this.#meter = meter;
    this.#view = view;
    this.#index = index;
  }

  /** Size of all stored versions, as counted by `costOf`. */
  get bytes(): number {
    return this.#bytes;
  }

  /** The part of `bytes` that dropping history cannot free: the present version of each key. */
  get liveBytes(): number {
    return this.#liveBytes;
  }

  /** Heap of all stored versions, as counted by `heapOf`. */
  get heapBytes(): number {
    return this.#heapBytes;
  }

  /** The part of `heapBytes` that dropping history cannot free. */
  get liveHeapBytes(): number {
    return this.#liveHeapBytes;
  }

  /** Oldest revision that can be read. */
  get compactedRevision(): number {
    return this.#compactedRevision;
  }

  get digest(): readonly [number, number] {
    return [this.#digestLow, this.#digestHigh];
  }

  /** Sum of the head hashes of all stored versions, modulo 2^32. */
  get sum(): number {
    return this.#sum;
  }

  /** Number of superseded versions that are still stored. */
  get superseded(): number {
    return this.#superseding.length - this.#head;
  }

  /** Revision that superseded the `n`-th oldest of the superseded versions, counted from 1. */
  supersededAt(n: number): number {
    invariant(n >= 1 && n <= this.superseded, 'a position names one of the superseded versions');
    return (this.#superseding[this.#head + n - 1] as KeyVersion).modRevision;
  }

  /** Whether a stored version was superseded at `revision` or before. */
  isDue(revision: number): boolean {
    const version = this.#superseding[this.#head];
    return version !== undefined && version.modRevision <= revision;
  }

  // -----------------------------------------------------------------------------------------------
  // Reads

  /**
   * Reads the entry of a version. `taker`: that of an answer with many entries. Throws ERR_CORRUPT
   * if the record is damaged or missing.
   */
  entry(version: KeyVersion, taker?: ValueTaker): KvEntry {
    const { size } = version;
    const cached = this.#cache.find(version);
    if (cached === undefined) {
      const entry = this.storedEntry(version);
      const { value: bytes, contentType } = entry;
      this.#cache.add(version, bytes, contentType);
      if (taker === undefined || size >= OWN_BUFFER_BYTES) return entry;
      return entryOf(version, taker.take({ segment: { bytes, isLent: false }, at: 0, contentType }, size), contentType);
    }
    // The same work on all replicas, whatever their caches have.
    this.#meter.total += workOfRecord(size);
    const value = taker?.take(cached, size) ?? cached.segment.bytes.slice(cached.at, cached.at + size);
    return entryOf(version, value, cached.contentType);
  }

  /** Like `entry`, but passes by the cache. */
  storedEntry(version: KeyVersion): KvEntry {
    const { modRevision, subOperation, size } = version;
    this.#meter.total += workOfRecord(size);
    const reader = this.#reader;
    this.#read(modRevision, subOperation, version);
    const { value, contentType } = reader;
    reader.release();
    invariant(value.length === size, 'a record has the size of its version');
    return entryOf(version, value, contentType);
  }

  /**
   * Returns the changes of a revision above compactedRevision, in order. Throws ERR_CORRUPT if a
   * record is damaged or missing.
   */
  changes(revision: number, limit = Number.POSITIVE_INFINITY): Change[] {
    const changes: Change[] = [];
    for (let at = 0; at < Math.min(limit, this.changeCount(revision)); at++) {
      const change = this.#readChange(revision, at);
      if (change !== null) changes.push(change);
    }
    return changes;
  }

  /** Upper bound of the number of changes of a revision above compactedRevision. */
  changeCount(revision: number): number {
    return this.#changeCounts.of(revision);
  }

  /**
   * Visits the changes of a revision above compactedRevision, from a position on. Returns the
   * position at which the visitor has stopped; null if it has not. The queue knows the keys of all
   * changes but the creations, so a visit of a large deletion reads no record.
   */
  visitChanges(revision: number, from: number, visit: ChangeVisitor): number | null {
    const count = this.changeCount(revision);
    const queue = this.#superseding;
    let queued = count === 1 ? queue.length : this.#search(revision, from);
    let current: KeyVersion | Change;
    const read = (): Change => ('entry' in current ? current : this.#changeOf(current));
    for (let at = from; at < count; at++) {
      const version = queue[queued];
      if (version?.modRevision === revision && version.subOperation === at) {
        queued++;
        current = version;
        if (!visit(version.version === 0 ? 'delete' : 'put', version.key, at, read)) return at;
      } else {
        const change = this.#readChange(revision, at);
        if (change === null) break;
        current = change;
        if (!visit(change.type, change.entry.key, at, read)) return at;
      }
    }
    return null;
  }

  /**
   * Returns the keys that compactedRevision itself has deleted. Null if `revision` is another one,
   * if they are too many, or if they were dropped before this history was restored.
   */
  deletedAt(revision: number): readonly ByteKey[] | null {
    if (revision !== this.#compactedRevision || revision <= this.#restoredAt) return null;
    const dropped = this.#dropped.revision === revision ? this.#dropped.keys : [];
    if (dropped === null) return null;
    const keys = [...dropped];
    const queue = this.#superseding;
    for (let at = this.#search(revision, 0); queue[at]?.modRevision === revision; at++) {
      const { key, version } = queue[at] as KeyVersion;
      if (version === 0 && keys.push(key) > MAX_DELETED_KEYS) return null;
    }
    return keys;
  }

  #changeOf(version: KeyVersion): Change {
    const { key, modRevision, subOperation } = version;
    if (version.version > 0) return { type: 'put', entry: this.entry(version), subOperation };
    const entry = { key, value: NO_BYTES, createRevision: 0, modRevision, version: 0, lease: null, contentType: null };
    return { type: 'delete', entry, subOperation };
  }

  /** Returns null for the revision of an empty store. */
  #readChange(revision: number, subOperation: number): Change | null {
    if (!this.#read(revision, subOperation, null)) return null;
    const reader = this.#reader;
    const { version } = reader;
    const deleted = version === 0;
    const entry: KvEntry = {
      key: reader.key,
      value: reader.value,
      createRevision: deleted ? 0 : reader.createRevision,
      modRevision: revision,
      version,
      lease: reader.lease,
      contentType: reader.contentType,
    };
    reader.release();
    return { type: deleted ? 'delete' : 'put', entry, subOperation };
  }

  /**
   * Reads a record into the reader, and reports damage to the view. Returns false for the revision
   * of an empty store. `version`: the version whose record is expected, if it is known.
   */
  #read(revision: number, subOperation: number, version: KeyVersion | null): boolean {
    const key = historyKey(revision, subOperation);
    try {
      const record = this.#view.get(key);
      if (record === undefined && version === null && revision === EMPTY_REVISION && subOperation === 0) return false;
      if (record === undefined) throw corrupt(revision, subOperation, 'is missing');
      this.#reader.read(revision, subOperation, record);
      if (version === null || version.headHash === this.#reader.headHash) return true;
      throw corrupt(revision, subOperation, 'is not the one that was written');
    } catch (error) {
      if (KvorumError.is(error, 'ERR_CORRUPT')) this.#view.damaged?.(key, error, version?.key);
      throw error;
    }
  }

  /** Returns the first place in the queue that is not before this change. */
  #search(revision: number, subOperation: number): number {
    const queue = this.#superseding;
    return bisect(this.#head, queue.length, (place) => {
      const { modRevision, subOperation: at } = queue[place]!;
      return modRevision < revision || (modRevision === revision && at < subOperation);
    });
  }

  /**
   * Returns the version before a change, whose revision must be above compactedRevision. Searches
   * the queue, since the chain of the key may be long.
   */
  before({ entry, subOperation }: Change): KeyVersion | null {
    const found = this.#superseding[this.#search(entry.modRevision, subOperation)];
    if (found === undefined || found.modRevision !== entry.modRevision || found.subOperation !== subOperation) {
      return null;
    }
    invariant(found.key === entry.key, 'a change names the key of its record');
    return found.older;
  }

  // -----------------------------------------------------------------------------------------------
  // Writes

  /**
   * Stores a new version. (modRevision, subOperation) must be higher than that of every earlier
   * one.
   */
  add(version: KeyVersion, contentType: string | null, value: Uint8Array): void {
    const { modRevision, subOperation } = version;
    const record = this.#writer.encode({
      revision: modRevision,
      subOperation,
      key: version.key,
      createRevision: version.createRevision,
      version: version.version,
      lease: version.lease,
      contentType,
      author: version.author,
      value,
    });
    this.#view.append(historyKey(modRevision, subOperation), record, value);
    this.#meter.total += workOfRecord(record.length);
    this.#writer.reuseLast();
    this.#count(version);
    this.#mixDigest(this.#writer.checksum, modRevision);
    version.headHash = this.#writer.headHash;
    this.#sum = (this.#sum + version.headHash) | 0;
  }

  #count(version: KeyVersion): void {
    const { key, size, modRevision, subOperation, older } = version;
    this.#bytes += costOf(key, size);
    this.#liveBytes += liveCostOf(version) - liveCostOf(older);
    this.#heapBytes += heapOf(version);
    this.#liveHeapBytes += liveHeapOf(version) - liveHeapOf(older);
    if (older !== null) this.#superseding.push(version);
    if (subOperation > 0) this.#changeCounts.set(modRevision, subOperation + 1, this.#compactedRevision);
  }

  /** Makes all revisions below this one unreadable. */
  raiseCompactedRevision(revision: number): void {
    if (revision > this.#compactedRevision) this.#compactedRevision = revision;
  }

  /** Drops versions that were superseded at `due` or before, oldest first. */
  dropUntil(due: number, maxDrops: number): void {
    for (let drops = 0; drops < maxDrops && this.isDue(due); drops++) this.#dropOldest();
    this.#trim();
  }

  /** Drops superseded versions, oldest first, until the size is at most `bytes`. */
  dropDownTo(bytes: number, maxDrops: number): void {
    this.dropWhile(() => this.#bytes > bytes, maxDrops);
  }

  /** Drops superseded versions, oldest first, for as long as `isNeeded` says so. */
  dropWhile(isNeeded: () => boolean, maxDrops: number): void {
    for (let drops = 0; drops < maxDrops && this.superseded > 0 && isNeeded(); drops++) this.#dropOldest();
    this.#trim();
  }

  #dropOldest(): void {
    const version = this.#superseding[this.#head] as KeyVersion;
    const { older } = version;
    invariant(older !== null && older.older === null, 'superseded versions are dropped oldest first');
    // The queue would keep a dropped tombstone alive until it is trimmed.
    this.#superseding[this.#head++] = undefined;
    this.#erase(older);
    version.older = null;
    this.raiseCompactedRevision(version.modRevision);
    if (version.version === 0) this.#rememberDeletion(version);
    if (version.version === 0 && this.#index.find(version.key) === version) {
      this.#erase(version);
      this.#index.remove(version.key);
    }
  }

  #rememberDeletion({ key, modRevision }: KeyVersion): void {
    if (this.#dropped.revision !== modRevision) this.#dropped = { revision: modRevision, keys: [] };
    if ((this.#dropped.keys?.push(key) ?? 0) > MAX_DELETED_KEYS) this.#dropped.keys = null;
  }

  #erase(version: KeyVersion): void {
    this.#view.erase(historyKey(version.modRevision, version.subOperation));
    this.#meter.total += workOfRecord(0);
    this.#bytes -= costOf(version.key, version.size);
    this.#heapBytes -= heapOf(version);
    this.#mixDigest(version.subOperation, ~version.modRevision);
    this.#sum = (this.#sum - version.headHash) | 0;
  }

  #trim(): void {
    if (this.#head < 1024 || this.#head * 2 < this.#superseding.length) return;
    this.#superseding = this.#superseding.slice(this.#head);
    this.#head = 0;
  }

  /** Adds a record of another kind to the digest. */
  mixRecord(record: Uint8Array): void {
    const view = new DataView(record.buffer, record.byteOffset, record.length);
    this.#mixDigest(xxh32(view, 0, record.length, 0), record.length);
  }

  #mixDigest(a: number, b: number): void {
    this.#digestLow = mix32(this.#digestLow ^ b, a);
    this.#digestHigh = mix32(this.#digestHigh ^ a, this.#digestLow);
  }

  // -----------------------------------------------------------------------------------------------
  // Start

  /**
   * Restores the history. `versions` are in order of revision, each linked to the previous version
   * of its key.
   */
  *restore(
    { versions, sum }: { readonly versions: readonly KeyVersion[]; readonly sum: number },
    compactedRevision: number,
    digest: readonly [number, number],
  ): Sliced<void> {
    this.#compactedRevision = compactedRevision;
    this.#restoredAt = compactedRevision;
    [this.#digestLow, this.#digestHigh] = digest;
    this.#sum = sum;
    yield* inParts(0, versions.length, (from, to) => {
      for (const version of versions.slice(from, to)) this.#count(version);
    });
  }

  /** Frees the memory of the versions. Only the counts stay valid. */
  release(): void {
    this.#superseding = [];
    this.#head = 0;
    this.#changeCounts = new ChangeCounts();
    this.#cache = new ValueCache(0);
  }
}

/** Size of a version as counted by the quota. */
export function costOf(key: ByteKey, size: number): number {
  return key.length + size + VERSION_BYTES;
}

function liveCostOf(version: KeyVersion | null): number {
  return version === null || version.version === 0 ? 0 : costOf(version.key, version.size);
}

function entryOf(version: KeyVersion, value: Uint8Array, contentType: string | null): KvEntry {
  const { key, createRevision, modRevision, lease } = version;
  return { key, value, createRevision, modRevision, version: version.version, lease, contentType };
}
