/**
 * ExtentLog has the entries of the Raft log on disk: it appends, truncates and reads them. Entries
 * that are appended together are stored as one record, an extent, because the cost of a write is
 * per record. Memory holds the first index of each extent.
 *
 * An extent is never changed. If the log is truncated within an extent, the remaining entries get a
 * new extent in the batch that deletes the old one. An extent that is compacted in part stays until
 * all of its entries are compacted.
 */
import { lastUpTo } from '../base/bisect.ts';
import { KvorumError } from '../errors.ts';
import type { Entry } from '../raft/types.ts';
import type { LogSource } from './engine.ts';
import { extentKey, type Extent } from './keys.ts';
import type { Reclaimer } from './reclaimer.ts';
import { corrupt, decodeRun, encodeRun, lengthInRun } from './record.ts';
import type { WriteQueue } from './write-queue.ts';

/**
 * Maximum size of an extent, unless a single entry is larger. Reading one entry reads its whole
 * extent.
 */
const MAX_EXTENT_BYTES = 128 * 1024;

export class ExtentLog {
  readonly #source: LogSource;
  readonly #queue: WriteQueue;
  readonly #reclaimer: Reclaimer;
  /**
   * First index of each extent, ascending. Each extent reaches to the next one, the last to
   * `#last`. The first one may begin before the first index.
   */
  #starts: number[] = [];
  #last = 0;
  /** Compacted extents, to be deleted once the batch with the compaction is written. */
  #compacted: { readonly batch: number; readonly extents: readonly Extent[] }[] = [];

  constructor(source: LogSource, queue: WriteQueue, reclaimer: Reclaimer) {
    this.#source = source;
    this.#queue = queue;
    this.#reclaimer = reclaimer;
  }

  /** Finds the stored extents, and checks that they have the entries from `first` to `last`. */
  load(first: number, last: number): void {
    // Extents whose deletion was interrupted by a restart.
    const left: Extent[] = [];
    let expected = first;
    for (const extent of this.#source.extents()) {
      const end = extent.index + extent.count;
      if (end <= first) {
        left.push(extent);
        continue;
      }
      // The first extent may have been compacted in part.
      if (extent.index !== expected && (this.#starts.length > 0 || extent.index > first)) {
        throw corrupt(`the log has a gap: entry ${expected} is missing, the next one is ${extent.index}`);
      }
      this.#starts.push(extent.index);
      expected = end;
    }
    if (expected !== last + 1) throw corrupt(`the log should end at ${last}, but ends at ${expected - 1}`);
    this.#last = last;
    this.#reclaimer.addExtents(left);
  }

  /** Stages entries that follow the last entry. */
  append(entries: readonly Entry[]): void {
    let from = 0;
    let bytes = 0;
    for (let at = 0; at < entries.length; at++) {
      const length = lengthInRun(entries[at] as Entry);
      if (at > from && bytes + length > MAX_EXTENT_BYTES) {
        this.#put(entries.slice(from, at));
        from = at;
        bytes = 0;
      }
      bytes += length;
    }
    // Passes the array itself, whose encoding may exist already: it was made for the followers, or
    // came from the leader.
    this.#put(from === 0 ? entries : entries.slice(from));
  }

  /**
   * Stages the removal of the entries from `from` on. `kept`: the entries before `from` in the same
   * extent (see `startOf`). They can be read again only once the staged batch is written.
   */
  truncate(from: number, kept: readonly Entry[]): void {
    while (this.#last >= from) {
      const extent = this.#extentAt(this.#starts.length - 1);
      this.#queue.delete(extentKey(extent));
      this.#starts.pop();
      this.#last = Math.max(extent.index, from) - 1;
    }
    if (kept.length > 0) this.#put(kept);
  }

  /** Reads written entries: from `index` to the end of its extent, or up to `to` (exclusive). */
  read(index: number, to: number): Entry[] {
    const extent = this.#extentAt(this.#positionOf(index));
    const bytes = this.#source.read(extent);
    if (bytes === undefined) throw corrupt(`entry ${index} is missing`);
    const count = Math.min(to, extent.index + extent.count) - index;
    try {
      return decodeRun(bytes, index - extent.index, count, () => corrupt('its records are truncated'));
    } catch (error) {
      if (!KvorumError.is(error, 'ERR_CORRUPT')) throw error;
      const which = count === 1 ? `entry ${index}` : `one of the entries ${index} to ${index + count - 1}`;
      throw corrupt(`${which} is damaged: ${error.message}`, error);
    }
  }

  /** Returns the first index of the extent that has this entry. */
  startOf(index: number): number {
    return this.#starts[this.#positionOf(index)] as number;
  }

  /** Deletes the extents that end at or before `index`, after the staged batch is written. */
  compact(index: number): void {
    const extents: Extent[] = [];
    for (let at = 0; at < this.#starts.length && this.#endAt(at) <= index; at++) extents.push(this.#extentAt(at));
    this.#starts.splice(0, extents.length);
    this.#compacted.push({ batch: this.#queue.stagingNumber, extents });
  }

  /** Removes all extents. The next entry has the index after `index`. */
  reset(index: number): void {
    this.compact(index);
    // These are deleted now, since new entries may be written at their indexes at any time.
    for (let at = 0; at < this.#starts.length; at++) this.#queue.delete(extentKey(this.#extentAt(at)));
    this.#starts = [];
    this.#last = index;
  }

  /** Called when batch `number` and all earlier ones are written. */
  written(number: number): void {
    while ((this.#compacted[0]?.batch ?? Infinity) <= number)
      this.#reclaimer.addExtents(this.#compacted.shift()!.extents);
  }

  #put(entries: readonly Entry[]): void {
    const { index } = entries[0] as Entry;
    this.#queue.put(extentKey({ index, count: entries.length }), encodeRun(entries));
    this.#starts.push(index);
    this.#last = index + entries.length - 1;
  }

  #positionOf(index: number): number {
    return lastUpTo(this.#starts.length, (at) => (this.#starts[at] as number) <= index);
  }

  /** Returns the last index of the extent at this position. */
  #endAt(at: number): number {
    return (this.#starts[at + 1] ?? this.#last + 1) - 1;
  }

  #extentAt(at: number): Extent {
    const index = this.#starts[at] as number;
    return { index, count: this.#endAt(at) - index + 1 };
  }
}
