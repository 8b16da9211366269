/**
 * StoredLog is the Raft log of a node, with its hard state. `ExtentLog` has the entries on disk.
 *
 * Memory holds the first index of each term (a few numbers, stored on disk as well), so that `term`
 * never reads an entry. Entries that are staged or in flight are served from memory.
 */
import { lastUpTo } from '../base/bisect.ts';
import { invariant } from '../errors.ts';
import type { Entry, HardState, IndexedConfiguration } from '../raft/types.ts';
import type { EngineRecord } from './engine.ts';
import type { ExtentLog } from './extent-log.ts';
import { keyIndex, KIND, smallKey, termKey } from './keys.ts';
import { corrupt, decodeNumbers, decodeValue, encodeNumbers, encodeValue } from './record.ts';
import { SizeLedger } from './size-ledger.ts';
import type { LogStore } from './types.ts';
import type { BatchWriter, WriteQueue } from './write-queue.ts';

const FRESH: HardState = { term: 0, vote: null, commit: 0 };
/** Nearly every batch has these keys. */
const HARD_STATE_KEY = smallKey(KIND.hardState);
const META_KEY = smallKey(KIND.logMeta);

interface TermRun {
  readonly start: number;
  readonly term: number;
}

/** Staged entries up to `last` are written once batch number `batch` is. */
interface StagedMark {
  readonly batch: number;
  last: number;
}

export class StoredLog implements LogStore, BatchWriter {
  readonly #queue: WriteQueue;
  readonly #extents: ExtentLog;
  #hardState: HardState = FRESH;
  #configurations: readonly IndexedConfiguration[] = [];
  #compactedIndex = 0;
  #compactedTerm = 0;
  #last = 0;
  /** Terms of the log, ascending. The first run may begin before the first index. */
  #runs: TermRun[] = [];
  #sizes = new SizeLedger();
  /** Entries from `#stagedFrom` on that may not be written yet. */
  #staged: Entry[] = [];
  #stagedFrom = 1;
  /** Ascending by batch and index. */
  #stagedMarks: StagedMark[] = [];
  #joined = false;
  #metaDirty = false;

  constructor(queue: WriteQueue, extents: ExtentLog) {
    this.#queue = queue;
    this.#extents = extents;
  }

  get hardState(): HardState {
    return this.#hardState;
  }

  get configurations(): readonly IndexedConfiguration[] {
    return this.#configurations;
  }

  get bytes(): number {
    return this.#sizes.total;
  }

  firstIndex(): number {
    return this.#compactedIndex + 1;
  }

  lastIndex(): number {
    return this.#last;
  }

  term(index: number): number | undefined {
    if (index < this.#compactedIndex || index > this.#last) return undefined;
    if (index === this.#compactedIndex) return this.#compactedTerm;
    return this.#runs[this.#runAt(index)]?.term;
  }

  entries(from: number, to: number, maxBytes: number): Entry[] {
    invariant(
      from > this.#compactedIndex && to <= this.#last + 1,
      `entries [${from}, ${to}) are outside the log [${this.firstIndex()}, ${this.#last}]`,
    );
    const found: Entry[] = [];
    let bytes = 0;
    for (let index = from; index < to;) {
      for (const entry of this.#next(index, to)) {
        bytes += entry.data.length;
        if (bytes > maxBytes && found.length > 0) return found;
        found.push(entry);
        index++;
      }
    }
    return found;
  }

  /** Returns at least one entry from `index` on, and none from `to` on. */
  #next(index: number, to: number): readonly Entry[] {
    const staged = index >= this.#stagedFrom ? this.#staged[index - this.#stagedFrom] : undefined;
    return staged === undefined ? this.#read(index, to) : [staged];
  }

  append(entries: readonly Entry[]): void {
    const first = entries[0];
    if (first === undefined) return;
    invariant(
      first.index > this.#compactedIndex && first.index <= this.#last + 1,
      `append at ${first.index} does not fit the log [${this.firstIndex()}, ${this.#last}]`,
    );
    const newLast = first.index + entries.length - 1;
    if (first.index <= this.#last) this.#truncate(first.index);
    if (this.#staged.length === 0) this.#stagedFrom = first.index;
    let index = first.index;
    let term = this.term(index - 1) ?? 0;
    for (const entry of entries) {
      if (entry.index !== index) invariant(false, `append has entry ${entry.index} where ${index} belongs`);
      if (entry.term < term) invariant(false, `entry ${index} has term ${entry.term} after term ${term}`);
      if (entry.term !== term || this.#runs.length === 0) this.#startRun(index, entry.term);
      term = entry.term;
      this.#sizes.add(index, entry.data.length);
      this.#staged.push(entry);
      index++;
    }
    this.#extents.append(entries);
    this.#stagedMarks.push({ batch: this.#queue.stagingNumber, last: newLast });
    this.#last = newLast;
    this.#touchMeta();
  }

  setHardState(hardState: HardState): void {
    this.#hardState = hardState;
    this.#queue.put(HARD_STATE_KEY, encodeValue([hardState.term, hardState.vote, hardState.commit]));
  }

  setConfigurations(configurations: readonly IndexedConfiguration[]): void {
    this.#configurations = configurations;
    this.#queue.put(smallKey(KIND.configurations), encodeValue(configurations));
  }

  compact(index: number): void {
    if (index <= this.#compactedIndex) return;
    const term = this.term(index);
    invariant(term !== undefined, `compaction at ${index} is beyond the log [${this.firstIndex()}, ${this.#last}]`);
    // The compacted index is written in this batch and the entries are deleted in later ones. A
    // crash in between leaves only garbage.
    this.#compactedIndex = index;
    this.#compactedTerm = term;
    this.#sizes.dropThrough(index);
    this.#dropStagedThrough(index);
    while ((this.#runs[1]?.start ?? Infinity) <= index + 1) this.#dropFirstRun();
    if (index === this.#last) while (this.#runs.length > 0) this.#dropFirstRun();
    this.#touchMeta();
    this.#extents.compact(index);
  }

  reset(index: number, term: number): void {
    invariant(
      index >= this.#compactedIndex,
      `reset to ${index}, but entries up to ${this.#compactedIndex} are compacted`,
    );
    this.#extents.reset(index);
    while (this.#runs.length > 0) this.#dropFirstRun();
    this.#staged = [];
    this.#stagedFrom = index + 1;
    this.#stagedMarks = [];
    this.#sizes = new SizeLedger();
    this.#compactedIndex = index;
    this.#compactedTerm = term;
    this.#last = index;
    this.#touchMeta();
  }

  beforeWrite(): void {
    this.#joined = false;
    if (!this.#metaDirty) return;
    this.#metaDirty = false;
    this.#queue.put(META_KEY, encodeNumbers(this.#compactedIndex, this.#compactedTerm, this.#last, this.#sizes.total));
  }

  written(number: number): void {
    while ((this.#stagedMarks[0]?.batch ?? Infinity) <= number) {
      const mark = this.#stagedMarks.shift();
      if (mark !== undefined) this.#dropStagedThrough(mark.last);
    }
    this.#extents.written(number);
  }

  /**
   * Loads the log, and checks that it has no gap between its first and last index. `records`: its
   * small records by kind. `terms`: its term records in key order.
   */
  load(records: ReadonlyMap<number, Uint8Array>, terms: readonly EngineRecord[]): void {
    const hardState = records.get(KIND.hardState);
    if (hardState !== undefined) {
      const [term, vote, commit] = decodeValue(hardState, 'the hard state') as [number, string, number];
      this.#hardState = { term, vote, commit };
    }
    const configurations = records.get(KIND.configurations);
    if (configurations !== undefined) {
      this.#configurations = decodeValue(configurations, 'the list of configurations') as IndexedConfiguration[];
    }
    const meta = records.get(KIND.logMeta);
    let bytes = 0;
    if (meta !== undefined) {
      const numbers = decodeNumbers(meta, 4, 'the log record');
      [this.#compactedIndex, this.#compactedTerm, this.#last, bytes] = numbers as [number, number, number, number];
    }
    this.#stagedFrom = this.#last + 1;
    this.#sizes.restore(this.firstIndex(), this.#last, bytes);
    this.#loadRuns(terms);
    this.#extents.load(this.firstIndex(), this.#last);
    if (this.#last > this.#compactedIndex) this.#read(this.#last, this.#last + 1);
    if (this.#hardState.commit > this.#last) {
      throw corrupt(`the log ends at ${this.#last}, but entries up to ${this.#hardState.commit} were committed`);
    }
  }

  #loadRuns(terms: readonly EngineRecord[]): void {
    for (const [key, value] of terms) {
      const [term] = decodeNumbers(value, 1, 'a term record') as [number];
      this.#runs.push({ start: keyIndex(key), term });
    }
    const start = this.#runs[0]?.start ?? Infinity;
    if (this.#last > this.#compactedIndex ? start > this.firstIndex() : this.#runs.length > 0) {
      throw corrupt('the term records do not cover the log');
    }
    if ((this.#runs.at(-1)?.start ?? 0) > this.#last) throw corrupt('the log has terms beyond its end');
  }

  /** Reads entries as `ExtentLog.read` does, and checks their indexes and terms. */
  #read(index: number, to: number): Entry[] {
    const entries = this.#extents.read(index, to);
    for (const [i, entry] of entries.entries()) {
      const belongs = index + i;
      if (entry.index === belongs && entry.term === this.term(belongs)) continue;
      throw corrupt(
        `entry ${belongs} (term ${this.term(belongs)}) is expected, ` +
          `but its place holds entry ${entry.index} (term ${entry.term})`,
      );
    }
    return entries;
  }

  /** Removes all entries from `from` on. */
  #truncate(from: number): void {
    this.#sizes.dropFrom(from, this.#sizesFrom(from));
    const rewritten = this.entries(Math.max(this.#extents.startOf(from), this.firstIndex()), from, Infinity);
    this.#extents.truncate(from, rewritten);
    this.#last = from - 1;
    for (let run = this.#runs.at(-1); run !== undefined && run.start >= from; run = this.#runs.at(-1)) {
      this.#queue.delete(termKey(run.start));
      this.#runs.pop();
    }
    const stagedFrom = from - rewritten.length;
    if (this.#staged.length === 0 || stagedFrom < this.#stagedFrom) {
      this.#staged = [];
      this.#stagedFrom = stagedFrom;
    } else {
      this.#staged.length = Math.min(this.#staged.length, stagedFrom - this.#stagedFrom);
    }
    for (const mark of this.#stagedMarks) mark.last = Math.min(mark.last, stagedFrom - 1);
    if (rewritten.length > 0) {
      for (const entry of rewritten) this.#staged.push(entry);
      this.#stagedMarks.push({ batch: this.#queue.stagingNumber, last: from - 1 });
    }
  }

  /**
   * Returns a function that gives the size of entries. It must be called in order, starting with
   * `from`, and reads each extent only once.
   */
  #sizesFrom(from: number): (index: number) => number {
    let run: readonly Entry[] = [];
    let start = from;
    return (index) => {
      if (index - start >= run.length) {
        run = this.#next(index, this.#last + 1);
        start = index;
      }
      return (run[index - start] as Entry).data.length;
    };
  }

  #startRun(start: number, term: number): void {
    this.#runs.push({ start, term });
    this.#queue.put(termKey(start), encodeNumbers(term));
  }

  #dropFirstRun(): void {
    const run = this.#runs.shift();
    if (run !== undefined) this.#queue.delete(termKey(run.start));
  }

  /** Returns the position of the run that covers `index`, which is nearly always the last one. */
  #runAt(index: number): number {
    return lastUpTo(this.#runs.length, (at) => (this.#runs[at] as TermRun).start <= index);
  }

  #dropStagedThrough(index: number): void {
    const count = Math.min(this.#staged.length, index + 1 - this.#stagedFrom);
    if (count <= 0) return;
    this.#staged = this.#staged.slice(count);
    this.#stagedFrom += count;
  }

  #touchMeta(): void {
    this.#metaDirty = true;
    if (this.#joined) return;
    this.#joined = true;
    this.#queue.join(this);
  }
}
