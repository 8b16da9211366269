/**
 * Decides how far back the store can be read: by count, by time, and by compaction on demand.
 *
 * Time comes with the commands, so this class reads no clock. Now and then it records a mark, which
 * is the current revision at a time. Once a mark is older than `keepMs`, so is everything that was
 * superseded up to its revision.
 *
 * The floor is the oldest revision that time and compactions leave readable. Reads below it are
 * refused at once; the versions themselves are dropped later, a few with every write (history.ts).
 */
import {
  DEFAULT_KEEP_MS,
  DEFAULT_KEEP_REVISIONS,
  DEFAULT_QUOTA_BYTES,
  checkSettings,
  type Mark,
  type SettingsRecord,
  type StoreSettings,
} from '../settings.ts';

/**
 * Number of marks within keepMs. History may last longer by one such interval, and there are at
 * most 65 marks.
 */
const MARKS = 64;

export class Retention {
  #keepRevisions: number;
  #keepMs = 0;
  #quotaBytes = 0;
  #floor = 0;
  #importedRevision = 0;
  #marks: Mark[] = [];
  /**
   * Settings for a state that has none. The first command that can change them stores them, so the
   * state that an older version wrote stays as it is until then.
   */
  readonly #initial: StoreSettings;
  #settled = false;
  /** Earliest time at which `tick` has something to do. Derived from the other fields. */
  #nextTime = Number.NEGATIVE_INFINITY;

  constructor(options: Partial<StoreSettings>) {
    checkSettings(options);
    this.#initial = {
      keepRevisions: options.keepRevisions ?? DEFAULT_KEEP_REVISIONS,
      keepMs: options.keepMs ?? DEFAULT_KEEP_MS,
      quotaBytes: options.quotaBytes ?? DEFAULT_QUOTA_BYTES,
    };
    this.#keepRevisions = this.#initial.keepRevisions;
  }

  get keepRevisions(): number {
    return this.#keepRevisions;
  }

  get keepMs(): number {
    return this.#keepMs;
  }

  /** 0: no quota. */
  get quotaBytes(): number {
    return this.#quotaBytes;
  }

  /** Versions that were superseded at this revision or before are dropped as fast as possible. */
  get floor(): number {
    return this.#floor;
  }

  get record(): SettingsRecord {
    return {
      keepMs: this.#keepMs,
      quotaBytes: this.#quotaBytes,
      floor: this.#floor,
      marks: this.#marks,
      ...(this.#importedRevision > 0 && { importedRevision: this.#importedRevision }),
    };
  }

  /** Records that the history up to this revision was imported. */
  markImport(revision: number): void {
    this.#importedRevision = revision;
  }

  /**
   * Returns the revision up to which superseded versions are too old by count. An imported history
   * counts as one revision, because the revisions after it continue from the clock.
   */
  dueByCount(revision: number): number {
    const due = revision - this.#keepRevisions;
    return due < this.#importedRevision ? 0 : due;
  }

  /** Records that `revision` is current at `time`. Returns whether the stored settings changed. */
  tick(time: number, revision: number): boolean {
    return time >= this.#nextTime && this.#pass(time, revision);
  }

  #pass(time: number, revision: number): boolean {
    let changed = this.settle();
    if (this.#keepMs > 0) {
      let expired = 0;
      for (const mark of this.#marks) {
        if (mark.time + this.#keepMs > time) break;
        this.raiseFloor(mark.revision);
        expired++;
      }
      this.#marks.splice(0, expired);
      const last = this.#marks.at(-1);
      // Without a write since the last mark, a new mark would add nothing.
      const due = last === undefined || last.time + this.#markEvery() <= time;
      const marked = due && revision > (last?.revision ?? this.#floor);
      if (marked) this.#marks.push({ time, revision });
      changed ||= marked || expired > 0;
    }
    this.#plan();
    return changed;
  }

  /** Adopts the initial settings if the state has none yet. Returns whether it had none. */
  settle(): boolean {
    if (this.#settled) return false;
    this.#settled = true;
    this.#keepMs = this.#initial.keepMs;
    this.#quotaBytes = this.#initial.quotaBytes;
    return true;
  }

  configure(settings: Partial<StoreSettings>, revision: number): void {
    checkSettings(settings);
    this.settle();
    const { keepRevisions, keepMs, quotaBytes } = settings;
    if (quotaBytes !== undefined) this.#quotaBytes = quotaBytes;
    if (keepRevisions !== undefined) {
      this.#keepRevisions = keepRevisions;
      // Versions beyond the new number are dropped as fast as compacted ones, instead of a few with
      // each write.
      this.raiseFloor(this.dueByCount(revision));
    }
    if (keepMs !== undefined) {
      this.#keepMs = keepMs;
      this.#thinMarks();
    }
    this.#plan();
  }

  raiseFloor(revision: number): void {
    if (revision > this.#floor) this.#floor = revision;
  }

  restore(keepRevisions: number, record: SettingsRecord | null): void {
    this.#keepRevisions = keepRevisions;
    if (record === null) return;
    this.#settled = true;
    this.#keepMs = record.keepMs;
    this.#quotaBytes = record.quotaBytes;
    this.#floor = record.floor;
    this.#importedRevision = record.importedRevision ?? 0;
    this.#marks = record.marks.slice();
    this.#plan();
  }

  #markEvery(): number {
    return Math.ceil(this.#keepMs / MARKS);
  }

  /**
   * Removes marks that are too close together, since they were made for a shorter `keepMs`. Of two,
   * the later one goes, so history lasts a little longer.
   */
  #thinMarks(): void {
    const kept: Mark[] = [];
    for (const mark of this.#keepMs === 0 ? [] : this.#marks) {
      const last = kept.at(-1);
      if (last === undefined || last.time + this.#markEvery() <= mark.time) kept.push(mark);
    }
    this.#marks = kept;
  }

  #plan(): void {
    const [oldest] = this.#marks;
    const last = this.#marks.at(-1);
    if (this.#keepMs === 0) this.#nextTime = Number.POSITIVE_INFINITY;
    else if (oldest === undefined || last === undefined) this.#nextTime = Number.NEGATIVE_INFINITY;
    else this.#nextTime = Math.min(oldest.time + this.#keepMs, last.time + this.#markEvery());
  }
}
