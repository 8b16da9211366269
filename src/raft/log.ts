/**
 * The Raft log: a tail in memory, and older entries on disk through `LogReader`.
 *
 * The tail holds all entries that are not known to be on disk. Before them it keeps as many
 * persisted entries as fit into `maxCachedBytes`, until they are released. So the state machine,
 * and followers that keep up, need no disk reads.
 *
 * The disk is read only for indexes before the tail, which are persisted and not cut off. So it
 * does not matter whether the reader shows a write when it is staged or when it is synced.
 *
 * Four positions, in order: `firstIndex` ≤ … ≤ `persisted` < `unstable` ≤ `lastIndex` + 1. Entries
 * from `unstable` on have not been handed to a Ready. The entries between `persisted` and
 * `unstable` are being written.
 *
 * Messages of assertions are built only when they fail, here and wherever code runs for every entry
 * or message.
 */
import { bisect } from '../base/bisect.ts';
import { invariant } from '../errors.ts';
import type { Entry, LogReader } from './types.ts';

/**
 * Memory counted for each cached entry besides its data, so that a million empty entries are not
 * free.
 */
const ENTRY_OVERHEAD_BYTES = 256;
/**
 * Placeholder for an evicted entry until the array is shifted. It lets the garbage collector free
 * the data at once.
 */
const EVICTED: Entry = { index: 0, term: 0, kind: 'noop', data: new Uint8Array(0) };
/**
 * Evicted slots are removed when there are this many and they are half of the array: O(1) amortized
 * for each entry.
 */
const SQUEEZE_SLOTS = 256;
/** Cache that `release` leaves: a new leader sends the last few batches to followers again. */
const KEPT_RELEASED_BYTES = 64 * 1024;

function cost(entry: Entry): number {
  return entry.data.length + ENTRY_OVERHEAD_BYTES;
}

export class RaftLog {
  readonly #reader: LogReader;
  readonly #maxCachedBytes: number;
  /** Entries `#tailFirst`, `#tailFirst + 1`, … begin at slot `#head`. */
  #tail: Entry[] = [];
  #head = 0;
  #tailFirst: number;
  #firstIndex: number;
  /** Term at firstIndex - 1, the last entry that was compacted or came as a snapshot. */
  #baseTerm: number;
  #lastIndex: number;
  #lastTerm: number;
  #persisted: number;
  #unstable: number;
  /** Size of the persisted entries in the tail, which may be evicted. */
  #cachedBytes = 0;

  constructor(reader: LogReader, maxCachedBytes: number) {
    this.#reader = reader;
    this.#maxCachedBytes = maxCachedBytes;
    this.#firstIndex = reader.firstIndex();
    this.#lastIndex = reader.lastIndex();
    invariant(this.#lastIndex >= this.#firstIndex - 1, 'The stored log ends before it begins');
    this.#baseTerm = this.#firstIndex === 1 ? 0 : this.#storedTerm(this.#firstIndex - 1);
    this.#lastTerm = this.#lastIndex < this.#firstIndex ? this.#baseTerm : this.#storedTerm(this.#lastIndex);
    this.#tailFirst = this.#lastIndex + 1;
    this.#unstable = this.#lastIndex + 1;
    this.#persisted = this.#lastIndex;
  }

  #storedTerm(index: number): number {
    const term = this.#reader.term(index);
    invariant(term !== undefined, `The stored log has no term for index ${index}`);
    return term;
  }

  get firstIndex(): number {
    return this.#firstIndex;
  }

  get lastIndex(): number {
    return this.#lastIndex;
  }

  get lastTerm(): number {
    return this.#lastTerm;
  }

  /** Last index up to which this log, as it is now, is on disk. */
  get persisted(): number {
    return this.#persisted;
  }

  get hasUnstable(): boolean {
    return this.#unstable <= this.#lastIndex;
  }

  /** Data bytes and overhead of the persisted entries in memory. */
  get cachedBytes(): number {
    return this.#cachedBytes;
  }

  /** Term of an entry; undefined outside [firstIndex - 1, lastIndex]. */
  term(index: number): number | undefined {
    if (index === this.#lastIndex) return this.#lastTerm;
    if (index > this.#lastIndex || index < this.#firstIndex - 1) return undefined;
    if (index === this.#firstIndex - 1) return this.#baseTerm;
    if (index >= this.#tailFirst) return this.#tail[this.#head + index - this.#tailFirst]!.term;
    return this.#reader.term(index);
  }

  matches(index: number, term: number): boolean {
    return this.term(index) === term;
  }

  /**
   * Whether a log that ends in (index, term) is at least as up to date as this one (Raft §5.4.1).
   */
  isUpToDate(index: number, term: number): boolean {
    return term > this.#lastTerm || (term === this.#lastTerm && index >= this.#lastIndex);
  }

  /** Appends `entries`, from position `offset` on, after lastIndex. */
  append(entries: readonly Entry[], offset = 0): void {
    let index = this.#lastIndex;
    let term = this.#lastTerm;
    for (let i = offset; i < entries.length; i++) {
      const entry = entries[i]!;
      if (entry.index !== index + 1) invariant(false, `Append of entry ${entry.index} after ${index}`);
      if (entry.term < term) invariant(false, `Append of term ${entry.term} at ${entry.index} after term ${term}`);
      this.#tail.push(entry);
      index++;
      term = entry.term;
    }
    this.#lastIndex = index;
    this.#lastTerm = term;
  }

  /**
   * Cuts off `from` and all later entries. They no longer count as persisted, whatever is still on
   * disk.
   */
  truncate(from: number): void {
    invariant(from >= this.#firstIndex, `Truncation at ${from} reaches into the compacted log (${this.#firstIndex})`);
    if (from > this.#lastIndex) return;
    const term = this.term(from - 1);
    invariant(term !== undefined, `No term before the truncation at ${from}`);
    if (from > this.#tailFirst) {
      for (let index = from; index <= this.#persisted; index++) this.#cachedBytes -= cost(this.#at(index));
      this.#tail.length = this.#head + (from - this.#tailFirst);
    } else {
      this.#clearTail(from);
    }
    this.#lastIndex = from - 1;
    this.#lastTerm = term;
    this.#persisted = Math.min(this.#persisted, from - 1);
    this.#unstable = Math.min(this.#unstable, from);
  }

  /**
   * Continues after a snapshot. `keepPersisted` is the part of the old log that still counts as
   * persisted until the snapshot is on disk.
   */
  reset(index: number, term: number, keepPersisted: number): void {
    this.#clearTail(index + 1);
    this.#firstIndex = index + 1;
    this.#baseTerm = term;
    this.#lastIndex = index;
    this.#lastTerm = term;
    this.#persisted = Math.min(this.#persisted, keepPersisted);
    this.#unstable = index + 1;
  }

  #clearTail(first: number): void {
    this.#tail = [];
    this.#head = 0;
    this.#tailFirst = first;
    this.#cachedBytes = 0;
  }

  #at(index: number): Entry {
    return this.#tail[this.#head + index - this.#tailFirst]!;
  }

  /** Returns the entries that the next Ready has to persist; each is returned once. */
  takeUnstable(): readonly Entry[] {
    const entries = this.#tail.slice(this.#head + this.#unstable - this.#tailFirst);
    this.#unstable = this.#lastIndex + 1;
    return entries;
  }

  /**
   * Records that everything up to `index` is on disk, except for parts that were cut off since (see
   * writes.ts).
   */
  persistTo(index: number): void {
    if (index <= this.#persisted) return;
    if (index >= this.#unstable) invariant(false, `Persisted up to ${index}, handed out ${this.#unstable - 1}`);
    for (let i = Math.max(this.#persisted + 1, this.#tailFirst); i <= index; i++) {
      this.#cachedBytes += cost(this.#at(i));
    }
    this.#persisted = index;
    this.#evict();
  }

  /**
   * Drops persisted entries up to `index` from memory, since no reader is expected. Entries that
   * are dropped early never reach the old generation of the heap.
   */
  release(index: number): void {
    while (this.#cachedBytes > KEPT_RELEASED_BYTES && this.#tailFirst <= index) this.#dropFirst();
    this.#squeeze();
  }

  #evict(): void {
    while (this.#cachedBytes > this.#maxCachedBytes && this.#tailFirst <= this.#persisted) this.#dropFirst();
    this.#squeeze();
  }

  #dropFirst(): void {
    this.#cachedBytes -= cost(this.#tail[this.#head]!);
    this.#tail[this.#head] = EVICTED;
    this.#head++;
    this.#tailFirst++;
  }

  #squeeze(): void {
    if (this.#head < SQUEEZE_SLOTS || this.#head * 2 < this.#tail.length) return;
    this.#tail = this.#tail.slice(this.#head);
    this.#head = 0;
  }

  /** Drops the entries up to and including `index`, which the stored log no longer has. */
  compact(index: number): void {
    if (index < this.#firstIndex) return;
    invariant(index <= this.#persisted, `Compaction up to ${index}, but only ${this.#persisted} is persisted`);
    const term = this.term(index) ?? this.#reader.term(index);
    invariant(term !== undefined, `No term for the compacted index ${index}`);
    this.#firstIndex = index + 1;
    this.#baseTerm = term;
    while (this.#tailFirst <= index && this.#head < this.#tail.length) this.#dropFirst();
    this.#tailFirst = Math.max(this.#tailFirst, index + 1);
    this.#squeeze();
  }

  /**
   * Entries in [from, to): at least one, and no more than `maxBytes` of data otherwise. The result
   * may end early at the border between disk and memory. Empty only if `from` is no longer on disk.
   */
  slice(from: number, to: number, maxBytes: number): readonly Entry[] {
    if (from < this.#firstIndex || to > this.#lastIndex + 1 || from >= to) {
      invariant(false, `No slice [${from}, ${to}) of a log [${this.#firstIndex}, ${this.#lastIndex}]`);
    }
    if (from < this.#tailFirst) {
      const stored = this.#reader.entries(from, Math.min(to, this.#tailFirst), maxBytes);
      if (stored.length > 0 && stored[0]!.index !== from) {
        invariant(false, `The stored log returned entry ${stored[0]!.index} instead of ${from}`);
      }
      return stored;
    }
    const start = this.#head + from - this.#tailFirst;
    const end = this.#head + to - this.#tailFirst;
    let bytes = this.#tail[start]!.data.length;
    let stop = start + 1;
    while (stop < end) {
      bytes += this.#tail[stop]!.data.length;
      if (bytes > maxBytes) break;
      stop++;
    }
    return this.#tail.slice(start, stop);
  }

  /**
   * Last index in [low, high] whose term is at most `term`; low - 1 if there is none.
   *
   * Terms never fall along the log, so a binary search works, and a long divergence costs a few
   * reads. Both sides of the conflict hint use it (§5.3, end).
   */
  lastIndexUpToTerm(low: number, high: number, term: number): number {
    return bisect(low, high + 1, (index) => (this.term(index) ?? 0) <= term) - 1;
  }
}
