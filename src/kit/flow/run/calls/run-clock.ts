/**
 * RunClock answers `run.now()`: the time of the newest result that the function has got, as the
 * journal has it. So a replay reads the same times, and a reading stores nothing.
 *
 * Only the time before the first result is stored, once. The start time of the record cannot serve:
 * it may come from the clock of a producer, and the run may have been queued for hours.
 */
import type { JournalEntry } from '../../stored/journal-entry.ts';
import type { Journal } from '../../stored/journal.ts';
import type { ResultOrder } from '../replay/result-order.ts';

export class RunClock {
  readonly #journal: Journal;
  readonly #order: ResultOrder;
  /** Calls that steps have made. A replay does not repeat them. */
  #inner: Set<string> | null = null;
  /** Calls whose results the function has got since the last reading. */
  #given: string[] = [];
  /** Latest end of the positions that the function has got. */
  #positionsMs = 0;
  /**
   * End of an added call, until the next position. An open run may execute such a call months after
   * the positions that follow it, and their times must stay.
   */
  #addedMs = 0;
  #reading: number | null = null;

  constructor(journal: Journal, order: ResultOrder) {
    this.#journal = journal;
    this.#order = order;
    if (journal.record.clockAt !== undefined) order.awaitQuiet();
  }

  /**
   * Time that the function has just read, or null. It may have computed a duration from it. The
   * next `await` ends the reading, since other branches may compute theirs from `Date.now()`.
   */
  get reading(): number | null {
    return this.#reading;
  }

  ignore(name: string): void {
    (this.#inner ??= new Set()).add(name);
  }

  given(name: string): void {
    if (this.#inner?.has(name) !== true) this.#given.push(name);
  }

  /** A producer may not have known the time, and a record of the first release has none. */
  acceptedAt(wallMs: number): number {
    const { acceptedAt, at } = this.#journal.record;
    return Math.min(acceptedAt ?? at ?? Infinity, this.#start(wallMs));
  }

  /** Returns the time before the first result. `wallMs`: the present time of the cluster. */
  #start(wallMs: number): number {
    const { entries, record } = this.#journal;
    const clockAt = record.clockAt ?? Math.min(wallMs, ...[...entries.values()].flatMap(({ at }) => at ?? []));
    if (record.clockAt === undefined) this.#journal.startClock(clockAt);
    return clockAt;
  }

  read(wallMs: number): number {
    const { entries } = this.#journal;
    const clockAt = this.#start(wallMs);
    this.#order.awaitQuiet();
    // A new result gets its entry after it is due.
    this.#given = this.#given.filter((name) => {
      const entry = entries.get(name);
      if (entry?.order !== undefined) this.#advance(entry);
      return entry?.order === undefined;
    });
    if (this.#reading === null) void Promise.resolve().then(() => (this.#reading = null));
    this.#reading = Math.max(clockAt, this.#positionsMs, this.#addedMs);
    return this.#reading;
  }

  /** Entries of older versions have no times. */
  #advance({ end = 0, isOptional, isSkipped, type, started, children }: JournalEntry): void {
    if (isOptional !== true) {
      this.#positionsMs = Math.max(this.#positionsMs, end);
      this.#addedMs = 0;
      return;
    }
    // The first replay has skipped such a call, and has given it no time.
    const isExecuted =
      type === 'sleep' || type === 'message' ? isSkipped !== true : (started ?? children) !== undefined;
    if (isExecuted) this.#addedMs = Math.max(this.#addedMs, end);
  }
}
