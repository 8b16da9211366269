/**
 * Reads of the key-value store: keys, ranges, folders and changes, now or at an older revision.
 *
 * Values share memory with the records of the view: do not write to them.
 */
import { KvorumError, invariant } from '../errors.ts';
import { CostEstimate } from './cost.ts';
import { listFolders, type Folder, type FolderQuery } from './folders.ts';
import { HeapRoom } from './heap-room.ts';
import { compareKeys, prefixEnd } from './keys.ts';
import { LeaseKeys } from './lease-keys.ts';
import type { DraftSource } from './nested/draft.ts';
import { evaluate, type Evaluation } from './nested/evaluation.ts';
import type { NestedTxn } from './nested/types.ts';
import { Page } from './page.ts';
import { finish, Sorter, WorkMeter, type Sliced } from './slices.ts';
import { answerTooLarge, MAX_TXN_ANSWER_BYTES, resultBytes } from './txn.ts';
import type {
  ByteKey,
  Change,
  ChangeVisitor,
  KeyEntry,
  KeyMeta,
  KeyRange,
  KvEntry,
  RangeQuery,
  RangeResult,
  RecordView,
  VersionEntry,
  ValueRead,
} from './types.ts';
import type { UsageTally } from './usage.ts';
import { History } from './versions/history.ts';
import { KeyIndex, VisibleKeys } from './versions/key-index.ts';
import { type KeyVersion, versionAt } from './versions/key-version.ts';
import { RevisionGaps } from './versions/revision-gaps.ts';
import { VALUE_LENDER, ValueCopier } from './versions/value-cache.ts';

export interface FolderResult extends RangeResult {
  readonly folders: readonly Folder[];
  /** Last key or folder of the page; null if there is none. */
  readonly last: ByteKey | null;
}

/** Work of counting a range, which walks the chunks of the index at both its ends. */
const WORK_OF_COUNT = 128;
/** Work of finding the folder of a key, besides that of its versions. */
const WORK_OF_TALLY = 2;

/** Options that may differ between replicas. */
export interface LocalOptions {
  /** Work of one step. Tests set less than the default, to see more steps. */
  readonly stepWork?: number | undefined;
  /** Memory of the cache of values. */
  readonly cacheBytes?: number | undefined;
}

export class StoreReader {
  readonly meter: WorkMeter;
  readonly heap: HeapRoom;
  protected readonly index = new KeyIndex();
  protected readonly history: History;
  protected readonly leaseKeys = new LeaseKeys();
  protected lastRevision = 0;
  protected gaps = new RevisionGaps();
  readonly #visible: VisibleKeys;
  readonly #hiddenKey: () => ByteKey | null;

  /** `hiddenKey`: see the getter. It must be the same on all replicas at the same position. */
  constructor(view: RecordView, hiddenKey: () => ByteKey | null, { stepWork, cacheBytes }: LocalOptions) {
    this.meter = new WorkMeter(stepWork);
    this.#hiddenKey = hiddenKey;
    this.#visible = new VisibleKeys(this.index, hiddenKey);
    this.history = new History(view, this.index, this.meter, cacheBytes);
    this.heap = new HeapRoom({
      index: this.index,
      history: this.history,
      leaseKeys: this.leaseKeys,
      meter: this.meter,
    });
  }

  /** Key that ranges neither return nor delete; null for none. Only its own name reaches it. */
  get hiddenKey(): ByteKey | null {
    return this.#hiddenKey();
  }

  /** Revision of the last write; 0 or `EMPTY_REVISION` before the first. */
  get revision(): number {
    return this.lastRevision;
  }

  /** Oldest revision that can be read; 0 if no version was dropped yet. */
  get compactedRevision(): number {
    return this.history.compactedRevision;
  }

  /** Number of keys that exist now. */
  get keyCount(): number {
    return this.index.live;
  }

  /** Number of superseded versions that are still stored. */
  get supersededVersions(): number {
    return this.history.superseded;
  }

  /**
   * Revision that superseded the `n`-th oldest of these versions, counted from 1. To compact it
   * drops at least `n` versions.
   */
  supersededAt(n: number): number {
    return this.history.supersededAt(n);
  }

  /** Size of all stored versions: key, value and 64 bytes each. */
  get bytes(): number {
    return this.history.bytes;
  }

  /** Like `bytes`, but without history, which makes room by itself. */
  get liveBytes(): number {
    return this.history.liveBytes;
  }

  /** Begins an estimate of a request in the present state. */
  estimate(): CostEstimate {
    return new CostEstimate(this.index);
  }

  /** Metadata of a key, without reading its value; null if the key does not exist. */
  meta(key: ByteKey): KeyMeta | null {
    return alive(this.index.find(key));
  }

  get(key: ByteKey): KvEntry | null {
    const version = alive(this.index.find(key));
    return version === null ? null : this.history.entry(version);
  }

  /** Returns the current entries of several keys. Throws ERR_TOO_LARGE as a transaction does. */
  *getAll(keys: readonly ByteKey[]): Sliced<{ revision: number; entries: (KvEntry | null)[] }> {
    const steps = keys.map((key) => ({ type: 'get', key }) as const);
    const bytes = resultBytes(steps, (key) => alive(this.index.find(key))?.size ?? 0);
    if (bytes > MAX_TXN_ANSWER_BYTES) throw new KvorumError(...answerTooLarge(bytes));
    const revision = this.lastRevision;
    const entries: (KvEntry | null)[] = [];
    for (const key of keys) {
      entries.push(this.getAt(key, revision));
      if (this.meter.endsStep(1)) yield;
    }
    return { revision, entries };
  }

  /** Returns the entry as it was at `revision`. Throws like `range`. */
  getAt(key: ByteKey, revision: number): KvEntry | null {
    this.checkRevision(revision);
    this.checkNotLost(revision);
    const latest = this.index.find(key);
    const version = latest === undefined ? null : versionAt(latest, revision);
    return version === null ? null : this.history.entry(version);
  }

  /**
   * Throws ERR_FUTURE_REVISION (`details.revision`: the current one) or ERR_COMPACTED
   * (`details.compactRevision`: the oldest one that can be read).
   */
  checkRevision(revision: number): void {
    if (revision > this.lastRevision) throw new KvorumError(...futureRevision(revision, this.lastRevision));
    if (revision < this.compactedRevision) {
      throw new KvorumError(...compactedRevision(`Revision ${revision} was compacted`, this.compactedRevision));
    }
  }

  /**
   * Throws ERR_COMPACTED for a revision that was lost by the restore of an etcd's snapshot: a
   * caller that names it remembers writes that are gone. Commands do not check this when they are
   * applied, since replicas of older versions would decide otherwise.
   */
  checkNotLost(revision: number): void {
    if (!this.gaps.isLost(revision)) return;
    const oldest = Math.max(this.gaps.importedRevision, this.compactedRevision);
    throw new KvorumError(...compactedRevision(`Revision ${revision} was lost by a restore`, oldest));
  }

  /**
   * Returns entries in key order, as they were at `revision` (default: now). Throws like
   * `checkRevision` and `checkNotLost`.
   *
   * Counting is cheap at the current revision and walks the whole range at an older one: pass
   * `knownCount` for later pages.
   */
  range(query: RangeQuery, revision = this.lastRevision): RangeResult {
    return finish(this.rangeInSteps(query, revision));
  }

  *rangeInSteps(query: RangeQuery, revision = this.lastRevision): Sliced<RangeResult> {
    this.checkRevision(revision);
    this.checkNotLost(revision);
    const { start, end, after } = query;
    const page = new Page(query);
    let count = query.knownCount ?? null;
    if (revision === this.lastRevision) count ??= this.#count(query);
    let taking = !query.countOnly;
    if (count === null) {
      count = 0;
      yield* this.#walk({ start, end }, (latest) => {
        const version = versionAt(latest, revision);
        if (version === null) return true;
        (count as number)++;
        if (taking && (after === null || version.key > after)) taking = page.take(version);
        return true;
      });
    } else if (taking) {
      const resumed = after !== null && after >= start;
      yield* this.#walk({ start: resumed ? `${after}\0` : start, end }, (latest) => {
        const version = versionAt(latest, revision);
        return version === null || page.take(version);
      });
    }
    return { revision, entries: yield* this.#entriesOf(query, page), count, more: page.more };
  }

  /**
   * Whether no key of a range was written or deleted after `revision`. False for a compacted
   * revision, because later tombstones may be gone, and for a revision that no write has reached.
   */
  *isUnchanged(range: KeyRange, revision: number): Sliced<boolean> {
    if (revision === this.lastRevision) return true;
    if (revision > this.lastRevision || revision < this.compactedRevision) return false;
    let isUnchanged = true;
    yield* this.#walk(range, (latest) => (isUnchanged = latest.modRevision <= revision));
    return isUnchanged;
  }

  /** Reads values from the disk. Throws ERR_CORRUPT if one is damaged. */
  verifyValues({ start, end, revision, limit }: ValueRead): void {
    let left = limit || Infinity;
    this.#visible.visit(start, false, end, (latest) => {
      const version = versionAt(latest, revision || this.lastRevision);
      if (version === null) return true;
      this.history.storedEntry(version);
      return --left > 0;
    });
  }

  /** Visits the newest version of each visible key of a range, while `visit` returns true. */
  *#walk({ start, end }: KeyRange, visit: (latest: KeyVersion) => boolean): Sliced<void> {
    for (let from: ByteKey | null = start; from !== null;) {
      const first = from;
      from = null;
      this.#visible.visit(first, false, end, (latest) => {
        if (!visit(latest)) return false;
        if (this.meter.endsStep(1)) from = `${latest.key}\0`;
        return from === null;
      });
      if (from !== null) yield;
    }
  }

  #count({ start, end }: KeyRange): number {
    this.meter.total += WORK_OF_COUNT;
    return this.#visible.count(start, end);
  }

  *#entriesOf(
    query: Pick<RangeQuery, 'keysOnly' | 'sizes' | 'lendsValues'>,
    page: Page,
  ): Sliced<(KvEntry | KeyEntry)[]> {
    const entries: (KvEntry | KeyEntry)[] = [];
    const taker = query.lendsValues === true ? VALUE_LENDER : new ValueCopier(page.valueBytes);
    for (const version of page.versions) {
      entries.push(query.keysOnly ? keyEntry(version, query.sizes) : this.history.entry(version, taker));
      if (this.meter.endsStep(1)) yield;
    }
    return entries;
  }

  /** Versions of the keys that ranges see. Valid until the next write. */
  get source(): DraftSource {
    const { deletionBytes } = this.heap;
    return {
      revision: this.lastRevision,
      checkRevision: (revision) => this.checkRevision(revision),
      visit: ({ start, end }, visit) => this.#visible.visit(start, false, end, visit),
      walk: (range, visit) => this.#walk(range, visit),
      meter: this.meter,
      canDelete: (keys) => this.heap.bytesToDelete(keys) <= deletionBytes,
      count: (range) => this.#count(range),
      entry: (version, copier) => this.history.entry(version, copier),
    };
  }

  /** Like `source`, but reads each record from the disk, where a check must find its damage. */
  get storedSource(): DraftSource {
    return { ...this.source, entry: (version) => this.history.storedEntry(version) };
  }

  /** Returns the result of a nested transaction without writes. */
  *readNested(txn: NestedTxn): Sliced<Evaluation['result']> {
    const { result, writes } = yield* evaluate(txn, this.source, { leaseExists: () => false });
    invariant(writes.length === 0, 'a read has no writes');
    return result;
  }

  /** Returns the keys directly below a prefix, and the folders there, as they are now. */
  *folders(query: FolderQuery & Pick<RangeQuery, 'keysOnly' | 'sizes' | 'maxBytes'>): Sliced<FolderResult> {
    const page = new Page({ ...query, start: '', end: null, countOnly: false });
    const { folders, last, more } = listFolders(this.#visible, query, (version) => page.take(version));
    const count = this.#visible.count(query.prefix, prefixEnd(query.prefix));
    const entries = yield* this.#entriesOf(query, page);
    return { revision: this.lastRevision, entries, folders, count, last, more };
  }

  /** Adds the keys of a range to a tally, for one step. Returns the start of the rest, or null. */
  tally({ start, end }: KeyRange, tally: UsageTally): ByteKey | null {
    let rest: ByteKey | null = null;
    this.meter.beginStep();
    this.#visible.visit(start, false, end, (latest) => {
      if (this.meter.endsStep(WORK_OF_TALLY + tally.add(latest))) rest = `${latest.key}\0`;
      return rest === null;
    });
    return rest;
  }

  /**
   * Returns the stored versions of a key, deletions included, the newest first. `more`: there are
   * older ones. The last one may be older than compactedRevision: it is what a read there returns.
   */
  versions(key: ByteKey, limit: number): { readonly versions: readonly VersionEntry[]; readonly more: boolean } {
    const versions: VersionEntry[] = [];
    let version: KeyVersion | null = this.index.find(key) ?? null;
    for (; version !== null && versions.length < limit; version = version.older) {
      const { createRevision, modRevision, lease, size, author } = version;
      versions.push({ createRevision, modRevision, version: version.version, lease, size, author });
      // Older versions are stored for a while, and cannot be read.
      if (modRevision <= this.compactedRevision) return { versions, more: false };
    }
    return { versions, more: version !== null };
  }

  /** Returns the first `limit` keys that are attached to the lease, in order. */
  keysOf(lease: string, limit?: number): Sliced<readonly ByteKey[]> {
    return new Sorter(this.meter, compareKeys, limit).sort(this.leaseKeys.of(lease));
  }

  keyCountOf(lease: string): number {
    return this.leaseKeys.countOf(lease);
  }

  /**
   * Returns the changes of one revision, in order: all, or the first ones up to `limit`. Every
   * revision above compactedRevision has at least one, except for `EMPTY_REVISION` and the gaps of
   * an imported history.
   *
   * Throws ERR_COMPACTED (`details.compactRevision`: only later revisions still have all their
   * changes), also after a lost revision, or ERR_FUTURE_REVISION (`details.revision`).
   */
  changes(revision: number, limit?: number): readonly Change[] {
    this.#checkChanges(revision);
    return this.gaps.skip(revision) === revision ? this.history.changes(revision, limit) : [];
  }

  /** Upper bound of the number of changes of a revision above compactedRevision. */
  changeCount(revision: number): number {
    return this.history.changeCount(revision);
  }

  /**
   * Visits the changes of one revision from a position on; the first is at 0. Returns the position
   * at which the visitor has stopped; null if it has not. Throws like `changes`.
   */
  visitChanges(revision: number, from: number, visit: ChangeVisitor): number | null {
    this.#checkChanges(revision);
    return this.gaps.skip(revision) === revision ? this.history.visitChanges(revision, from, visit) : null;
  }

  /** Returns the next revision that can have changes. It passes over the gaps of an import. */
  revisionAfter(revision: number): number {
    return this.gaps.skip(revision + 1);
  }

  /**
   * Returns the entry before a change, null if there was none. Throws like `changes` if the
   * revision was compacted in the meantime.
   */
  prevOf(change: Change): KvEntry | null {
    this.#checkChanges(change.entry.modRevision);
    const before = alive(this.history.before(change));
    return before === null ? null : this.history.entry(before);
  }

  /** Size of the value that `prevOf` would read; null if there is none. */
  prevSizeOf(change: Change): number | null {
    return alive(this.history.before(change))?.size ?? null;
  }

  /** Returns the keys that the compacted revision has deleted; null if they are not known. */
  deletedAt(revision: number): readonly ByteKey[] | null {
    return this.history.deletedAt(revision);
  }

  #checkChanges(revision: number): void {
    if (revision > this.lastRevision) throw new KvorumError(...futureRevision(revision, this.lastRevision));
    this.checkNotLost(revision - 1);
    if (revision <= this.compactedRevision) {
      throw new KvorumError(
        ...compactedRevision(`The changes of revision ${revision} were compacted`, this.compactedRevision),
      );
    }
  }
}

/** Arguments of the error for a revision that no write has reached. */
export function futureRevision(revision: number, current: number) {
  return [
    'ERR_FUTURE_REVISION',
    `Revision ${revision} has not come yet; the current one is ${current}`,
    { details: { revision: current } },
  ] as const;
}

/** Arguments of the error for a read below the oldest readable revision. */
export function compactedRevision(what: string, oldest: number) {
  return [
    'ERR_COMPACTED',
    `${what}; the oldest that can be read is ${oldest}`,
    { details: { compactRevision: oldest } },
  ] as const;
}

/** Returns the version if the key exists in it, and null for a deletion. */
export function alive(version: KeyVersion | undefined | null): KeyVersion | null {
  return version === undefined || version === null || version.version === 0 ? null : version;
}

function keyEntry(version: KeyVersion, sized = false): KeyEntry {
  const { key, createRevision, modRevision, lease, size } = version;
  // A spread would take ten times as long.
  if (sized) return { key, createRevision, modRevision, version: version.version, lease, size };
  return { key, createRevision, modRevision, version: version.version, lease };
}
