/**
 * Keys as the steps of a nested transaction see them: the store, and the writes of earlier steps.
 * The store does not change, so a transaction can be refused at any step.
 */
import { KvorumError } from '../../errors.ts';
import { DELETION_MESSAGE, SMALL_DELETION_KEYS } from '../heap-room.ts';
import { compareKeys } from '../keys.ts';
import { Sorter, type Sliced, type WorkMeter } from '../slices.ts';
import { MAX_TXN_ANSWER_BYTES } from '../txn.ts';
import type { ByteKey, KeyEntry, KeyRange, KvEntry } from '../types.ts';
import type { DeletedKeys } from '../versions/heap-cost.ts';
import { type KeyVersion, versionAt } from '../versions/key-version.ts';
import { ValueCopier } from '../versions/value-cache.ts';

/** Size counted for each entry of an answer, besides its key, value and content type. */
const ENTRY_BYTES = 64;
/** Maximum work of a transaction, in visited keys. No other entry is applied meanwhile. */
export const MAX_WORK = 2_000_000;
/** Work of reading a value to compare or sort it, and the bytes that count as one more key. */
const WORK_OF_READ = 16;
const BYTES_OF_WORK = 64;

/** Part of the store that a draft reads. */
export interface DraftSource {
  readonly revision: number;
  /** Throws ERR_FUTURE_REVISION or ERR_COMPACTED. */
  checkRevision(revision: number): void;
  /** Visits the newest version of each key, deletions included, while `visit` returns true. */
  visit(range: KeyRange, visit: (latest: KeyVersion) => boolean): void;
  /** Like `visit`, in steps. */
  walk(range: KeyRange, visit: (latest: KeyVersion) => boolean): Sliced<void>;
  readonly meter: WorkMeter;
  /** Whether the members have the memory for a large deletion. */
  canDelete(keys: DeletedKeys): boolean;
  count(range: KeyRange): number;
  entry(version: KeyVersion, copier?: ValueCopier): KvEntry;
}

/** Version of a key that exists: in the store, or written by an earlier step. */
export type DraftVersion = KeyVersion | KvEntry;

/** Entry to put, or key to delete. */
export type DraftWrite = KvEntry | ByteKey;

interface Selection {
  readonly versions: DraftVersion[];
  readonly count: number;
}

export class Draft {
  /** Writes in the order of the steps. */
  readonly writes: DraftWrite[] = [];
  readonly #source: DraftSource;
  /** Keys whose stored version is superseded. */
  readonly #written = new Set<ByteKey>();
  readonly #puts = new Map<ByteKey, KvEntry>();
  readonly #copier = new ValueCopier();
  #work = 0;
  #answerBytes = 0;
  readonly #deleted = { count: 0, keyBytes: 0 };

  constructor(source: DraftSource) {
    this.#source = source;
  }

  get meter(): WorkMeter {
    return this.#source.meter;
  }

  /** Revision that the store has after the writes so far. */
  get revision(): number {
    return this.#source.revision + (this.writes.length > 0 ? 1 : 0);
  }

  /** `before`: current version of the key; null if the key does not exist. */
  put(
    { key, value, contentType, lease }: Pick<KvEntry, 'key' | 'value' | 'contentType' | 'lease'>,
    before: DraftVersion | null,
  ): void {
    const modRevision = this.#source.revision + 1;
    const createRevision = before?.createRevision ?? modRevision;
    const entry = { key, value, createRevision, modRevision, version: (before?.version ?? 0) + 1, lease, contentType };
    this.#written.add(key);
    this.#puts.set(key, entry);
    this.writes.push(entry);
  }

  /** Throws ERR_QUOTA if the members lack the memory for the deletions so far. */
  delete(key: ByteKey): void {
    this.#deleted.keyBytes += key.length;
    if (++this.#deleted.count > SMALL_DELETION_KEYS && !this.#source.canDelete(this.#deleted)) {
      throw new KvorumError('ERR_QUOTA', DELETION_MESSAGE, { details: { maxKeys: SMALL_DELETION_KEYS } });
    }
    this.#written.add(key);
    this.#puts.delete(key);
    this.writes.push(key);
  }

  /**
   * Returns the first `limit` keys of a range in order, and the number of all its keys. `revision`:
   * a readable revision of the store, or 0 for the draft.
   */
  *select(range: KeyRange, revision = 0, limit = Number.POSITIVE_INFINITY): Sliced<Selection> {
    const { start, end } = range;
    const at = revision === 0 ? this.#source.revision : revision;
    const hasWrites = revision === 0 && this.writes.length > 0;
    // The index counts the current keys without a visit.
    const isCounted = at === this.#source.revision && !hasWrites;
    const versions: DraftVersion[] = [];
    let count = 0;
    if (end !== null && end <= start) return { versions, count };
    yield* this.#source.walk(range, (latest) => {
      this.spend(1);
      for (let newer: KeyVersion | null = latest; newer !== null && newer.modRevision > at; newer = newer.older) {
        this.spend(1);
        this.meter.total++;
      }
      const version = versionAt(latest, at);
      if (version === null || (hasWrites && this.#written.has(version.key))) return true;
      if (count++ < limit) versions.push(version);
      return !isCounted || count <= limit;
    });
    if (isCounted) return { versions, count: count > limit ? this.#source.count(range) : count };
    if (!hasWrites) return { versions, count };
    const puts = this.#putsIn(range);
    if (puts.length === 0) return { versions, count };
    const sorter = new Sorter<DraftVersion>(this.meter, (a, b) => compareKeys(a.key, b.key), limit);
    return { versions: yield* sorter.sort(versions.concat(puts)), count: count + puts.length };
  }

  #putsIn({ start, end }: KeyRange): readonly KvEntry[] {
    if (end === `${start}\0`) {
      const entry = this.#puts.get(start);
      return entry === undefined ? [] : [entry];
    }
    this.spend(this.#puts.size);
    this.meter.total += this.#puts.size;
    return [...this.#puts.values()].filter(({ key }) => key >= start && (end === null || key < end));
  }

  /** Reads an entry that is not returned. */
  read(version: DraftVersion): KvEntry {
    this.spend(WORK_OF_READ + Math.floor(sizeOf(version) / BYTES_OF_WORK));
    return this.#entryOf(version);
  }

  /** Reads an entry for the answer. */
  answer(version: DraftVersion): KvEntry {
    this.#addToAnswer(ENTRY_BYTES + version.key.length + sizeOf(version));
    const entry = this.#entryOf(version, this.#copier);
    // A character has at most three bytes in UTF-8.
    this.#addToAnswer(3 * (entry.contentType?.length ?? 0));
    return entry;
  }

  /** Returns an entry without its value for the answer. */
  answerKey({ key, createRevision, modRevision, version, lease }: DraftVersion): KeyEntry {
    this.#addToAnswer(ENTRY_BYTES + key.length);
    this.meter.total += WORK_OF_READ;
    return { key, createRevision, modRevision, version, lease };
  }

  /** Counts work. Throws ERR_TOO_LARGE above the limit. */
  spend(work: number): void {
    this.#work += work;
    if (this.#work <= MAX_WORK) return;
    throw tooLarge(`the transaction examines more than ${MAX_WORK} keys or their worth in values`, MAX_WORK);
  }

  #addToAnswer(bytes: number): void {
    this.#answerBytes += bytes;
    if (this.#answerBytes <= MAX_TXN_ANSWER_BYTES) return;
    throw tooLarge(`the answer would have more than ${MAX_TXN_ANSWER_BYTES} bytes`, MAX_TXN_ANSWER_BYTES);
  }

  #entryOf(version: DraftVersion, copier?: ValueCopier): KvEntry {
    return 'value' in version ? version : this.#source.entry(version, copier);
  }
}

function sizeOf(version: DraftVersion): number {
  return 'value' in version ? version.value.length : version.size;
}

function tooLarge(reason: string, limit: number): KvorumError {
  return new KvorumError('ERR_TOO_LARGE', `${reason}: use smaller ranges`, { details: { limit } });
}
