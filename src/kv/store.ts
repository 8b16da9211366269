/**
 * Key-value store: etcd's MVCC model as a pure state machine over a `RecordView`.
 *
 * Every write takes the next revision and adds one history record (record.ts); nothing is
 * overwritten. Memory holds, for each key, a chain of its versions without their values, newest
 * first (key-index.ts, key-version.ts). Values are read from the view on demand.
 *
 * Superseded versions are dropped in the background, a few with every write. A version is due if it
 * is too old by count or by time, was compacted on demand, or occupies space that the quota or the
 * heap needs (retention.ts, heap-room.ts, history.ts). When a version is dropped depends only on
 * the commands, so replicas stay equal byte for byte, restarts included.
 *
 * Writes whose work grows with the store run in steps (slices.ts). Between two steps the store
 * shows a part of the write, so only the history of earlier revisions may be read.
 *
 * @example
 * const store = new KvStore(view);
 * const put = { key: 'a', value, contentType: null, lease: null, prev: false, condition: null };
 * store.put(put); // { ok: true, revision: 1, created: true }
 * store.get('a')?.modRevision; // 1
 */
import { NO_BYTES } from '../base/bytes.ts';
import { invariant } from '../errors.ts';
import { storedChecksum } from './checksum.ts';
import { growthOf, type Writes } from './growth.ts';
import { DELETION_MESSAGE, heapFullMessage, SMALL_DELETION_KEYS } from './heap-room.ts';
import { MAX_SERVICE_INSTANCES, overfullService } from './instance-limit.ts';
import { compareKeys, isRegistryKey, keyToBytes } from './keys.ts';
import { evaluate, type Evaluation } from './nested/evaluation.ts';
import type { NestedTxn } from './nested/types.ts';
import { SHARES, shareAtLevel10, shareOf } from './reserve.ts';
import { decodeSettings, encodeSettings, settingsKey, type StoreSettings } from './settings.ts';
import { finish, inParts, Sorter, type Sliced } from './slices.ts';
import { alive, compactedRevision, futureRevision, StoreReader, type LocalOptions } from './store-reader.ts';
import {
  answerTooLarge,
  checkTxn,
  compareHolds,
  MAX_TXN_ANSWER_BYTES,
  MAX_TXN_RANGE_BYTES,
  resultBytes,
  withSums,
  type PlainStep,
} from './txn.ts';
import type {
  ByteKey,
  CommandRefusal,
  Compare,
  Condition,
  DeleteOperation,
  DeleteResult,
  KeyRange,
  KvState,
  PutOperation,
  PutResult,
  RecordView,
  TxnContext,
  TxnOperation,
  TxnResponse,
  TxnResult,
  TxnStep,
} from './types.ts';
import { costOf, EMPTY_REVISION } from './versions/history.ts';
import { type KeyVersion, versionClass } from './versions/key-version.ts';
import { Restoration, shared } from './versions/restoration.ts';
import { Retention } from './versions/retention.ts';
import { RevisionGaps } from './versions/revision-gaps.ts';

export { isSettingsKey } from './settings.ts';
export type { StoreSettings } from './settings.ts';
export { checkTxn } from './txn.ts';

/**
 * Maximum number of superseded versions dropped with one write. A write supersedes one version, so
 * every larger limit catches up. A deleted range makes many versions due at once; the limit spreads
 * them over later writes.
 */
const MAX_DROPS_PER_WRITE = 8;
/**
 * The same limit while versions are due that were compacted or are too old by time. These cannot be
 * read any more.
 */
const MAX_DROPS_BELOW_FLOOR = 64;
/** Maximum number of versions dropped with one compaction. */
const MAX_DROPS_PER_COMPACTION = 10_000;
/** Maximum number of versions dropped early, with one command, to make room in the quota. */
const MAX_DROPS_FOR_QUOTA = 256;
/** Heap that one command frees beyond its own growth, while the state is above its limit. */
const EXTRA_DROPPED_BYTES = 64 * 1024;
/** Versions that are dropped between two looks at the meter. */
const DROPS_AT_ONCE = 64;
/** A transaction drops versions for each of its writes, up to this many writes. */
const MAX_WRITES_COUNTED = 128;
/**
 * Part of the quota above which superseded versions are dropped early. So deletions alone are
 * enough to recover a full store.
 */
const HIGH_WATER = 0.9;
/** The reserve of reserve.ts lies above the quota, and has this part of its size. */
const RESERVE_PART = 0.05;
/** History may take this part of the quota even in a full store, so that watches go on. */
const MIN_HISTORY_PART = 0.02;

/** `_` begins the keys that the cluster itself uses. */
const RESERVED = 0x5f;

/**
 * Initial settings of a store without data, the same on all replicas. Later the state itself has
 * them. Limits by time and quota apply from the first `tick`.
 */
export type KvStoreOptions = Partial<StoreSettings>;

export interface Compacted {
  readonly ok: true;
  readonly type: 'compacted';
  readonly revision: number;
  /** Oldest revision that can be read. */
  readonly compactedRevision: number;
}

export class KvStore extends StoreReader {
  /** Whether the cluster has the feature level of `shareOf`, and that of instance-limit.ts. */
  hasStepShares: () => boolean = () => false;
  limitsInstances: () => boolean = () => false;
  readonly #retention: Retention;
  readonly #view: RecordView;
  #registryRevision = 0;
  #reservedRevision = 0;
  #author: string | null = null;
  readonly #authors = new Map<string, string>();
  /** Deletions that `endLeases` has decided and `deleteEnded` has not written, oldest first. */
  #ended: { readonly revision: number; readonly keys: readonly ReadonlySet<ByteKey>[] }[] = [];
  /** Records read so far while the index is rebuilt; null otherwise. */
  #restoring: Restoration | null = null;
  /** Checksum of the stored settings record; 0 without one. */
  #settingsChecksum = 0;
  /** Size of the current command's puts, if they take the store beyond `#maxBytes`. */
  #excessPutBytes = 0;

  constructor(
    view: RecordView,
    options: KvStoreOptions = {},
    hiddenKey: () => ByteKey | null = () => null,
    local: LocalOptions = {},
  ) {
    super(view, hiddenKey, local);
    this.#view = view;
    this.#retention = new Retention(options);
  }

  /** Last revision since the start that changed a service instance; 0 for none. */
  get registryRevision(): number {
    return this.#registryRevision;
  }

  /** Last revision since the start that changed another key with the prefix `_`; 0 for none. */
  get reservedRevision(): number {
    return this.#reservedRevision;
  }

  get settings(): StoreSettings {
    const { keepRevisions, keepMs, quotaBytes } = this.#retention;
    return { keepRevisions, keepMs, quotaBytes };
  }

  /** Part of the history and the settings record in the sum of the state. */
  get sum(): number {
    return (this.#restoring?.sum ?? this.history.sum) + this.#settingsChecksum;
  }

  get state(): KvState {
    return {
      revision: this.lastRevision,
      compactedRevision: this.history.compactedRevision,
      keepRevisions: this.#retention.keepRevisions,
      digest: this.history.digest,
    };
  }

  // -----------------------------------------------------------------------------------------------
  // Writes

  /**
   * Writes a key. The caller checks that the lease exists. Refused with ERR_QUOTA (`details`:
   * quotaBytes, bytes).
   */
  put(operation: PutOperation): PutResult | CommandRefusal {
    this.#assertReady();
    const { key, condition } = operation;
    if (condition !== null) {
      const current = alive(this.index.find(key));
      if (!holds(condition, current)) return this.#casFailed(current);
    }
    const refusal = this.#admit({ puts: [operation] });
    if (refusal !== null) return refusal;
    // Making room may have dropped a tombstone of this key.
    const found = this.index.find(key);
    const latest = alive(found);
    const prev = operation.prev && latest !== null ? this.history.entry(latest) : null;
    const revision = ++this.lastRevision;
    this.#write(found, revision, 0, operation);
    this.#dropAfterWrite(revision);
    const created = latest === null;
    return operation.prev ? { ok: true, revision, created, prev } : { ok: true, revision, created };
  }

  /** Deletes a key. If it does not exist, nothing changes and no revision is used. */
  delete(operation: DeleteOperation): DeleteResult {
    this.#assertReady();
    const latest = alive(this.index.find(operation.key));
    if (operation.condition !== null && !holds(operation.condition, latest)) return this.#casFailed(latest);
    const prev = operation.prev && latest !== null ? this.history.entry(latest) : null;
    let deleted = 0;
    if (latest !== null) {
      deleted = 1;
      this.#writeTombstone(latest, ++this.lastRevision, 0);
      this.#dropAfterWrite(this.lastRevision);
    }
    const revision = this.lastRevision;
    return operation.prev ? { ok: true, revision, deleted, prev } : { ok: true, revision, deleted };
  }

  /**
   * Deletes every key in the range at one revision, each as a sub-operation, except for the hidden
   * key. Without a key, no revision is used. Refused with ERR_QUOTA (`details.maxKeys`) if the
   * members lack the memory.
   */
  *deleteRange(range: KeyRange): Sliced<DeleteResult | CommandRefusal> {
    this.#assertReady();
    if (!(yield* this.#makeRoomToDelete([range]))) return this.#deletionRefused();
    const revision = this.lastRevision + 1;
    const deleted = yield* this.#writeTombstones(range, revision, 0);
    if (deleted > 0) {
      this.lastRevision = revision;
      this.#dropAfterWrite(revision);
    }
    return { ok: true, revision: this.lastRevision, deleted };
  }

  /**
   * Decides the deletion of all keys of these leases, at one revision. Returns their number; if it
   * is 0, no revision is used. Run `deleteEnded` before any other read or write: many commands can
   * end a lease, and this way none of them has to work in steps.
   */
  endLeases(ids: readonly string[]): number {
    this.#assertReady();
    const keys = ids.map((id) => this.leaseKeys.take(id));
    const count = keys.reduce((sum, { size }) => sum + size, 0);
    if (count > 0) this.#ended.push({ revision: ++this.lastRevision, keys });
    return count;
  }

  get hasEnded(): boolean {
    return this.#ended.length > 0;
  }

  /** Writes the deletions that `endLeases` has decided, each in key order, and reports each. */
  *deleteEnded(written?: () => void): Sliced<void> {
    for (const { revision, keys } of this.#ended) {
      let deleted = 0;
      for (const key of yield* new Sorter(this.meter, compareKeys).sort(flattened(keys))) {
        this.#writeTombstone(this.index.find(key)!, revision, deleted++);
        if (this.meter.endsStep()) yield;
      }
      this.#dropAfterWrite(revision);
      written?.();
    }
    this.#ended = [];
  }

  /**
   * Applies a transaction, or refuses it without any effect.
   *
   * Refused with ERR_INVALID_ARGUMENT (see `checkTxn` and `withSums`), ERR_LEASE_NOT_FOUND
   * (`details.lease`), ERR_TOO_LARGE (size of the result; `details.limit`) or ERR_QUOTA (`details`:
   * quotaBytes, bytes). Only `checkTxn` looks at both branches. Versions that were dropped early
   * to make room stay dropped. `ownsShards`: result of the conditions on shards, if there are any.
   */
  *txn(operation: TxnOperation, context: TxnContext, ownsShards?: boolean): Sliced<TxnResult | CommandRefusal> {
    this.#assertReady();
    const malformed = checkTxn(operation);
    if (malformed !== null) return this.#refuse('ERR_INVALID_ARGUMENT', malformed);
    const isMet = (compare: Compare): boolean => compare.target === 'range' || compareHolds(compare, this, context);
    let succeeded = ownsShards !== false && (yield* this.meter.each(operation.compare, isMet));
    // Ranges come last, because they take the most work.
    for (const compare of operation.compare) {
      if (compare.target === 'range') succeeded &&= yield* this.isUnchanged(compare, compare.revision);
    }
    const steps = withSums(succeeded ? operation.then : operation.otherwise, this);
    if ('failed' in steps) {
      const key = JSON.stringify(new TextDecoder().decode(keyToBytes(steps.failed)));
      return this.#refuse('ERR_INVALID_ARGUMENT', `Cannot add to the key ${key}: ${steps.problem}`);
    }
    for (const step of steps) {
      if (step.type === 'put' && step.lease !== null && !context.leaseExists(step.lease)) {
        return this.#refuse('ERR_LEASE_NOT_FOUND', `There is no lease ${step.lease}`, { lease: step.lease });
      }
    }
    const answered = resultBytes(steps, (key) => alive(this.index.find(key))?.size ?? 0);
    if (answered > MAX_TXN_ANSWER_BYTES) {
      const [code, message, { details }] = answerTooLarge(answered);
      return this.#refuse(code, message, details);
    }
    const ranges = steps.filter((step) => step.type === 'deleteRange');
    if (ranges.length > 0 && !(yield* this.#makeRoomToDelete(ranges))) return this.#deletionRefused();
    const refusal = this.#admit({
      puts: steps.filter((step) => step.type === 'put'),
      deletions: [...ranges, ...steps.filter((step) => step.type === 'delete').map(({ key }) => key)],
      isOfOwner: ownsShards === true,
      compare: operation.compare,
    });
    if (refusal !== null) return refusal;

    const before = this.lastRevision;
    const responses: TxnResponse[] = [];
    let writes = 0;
    for (const step of steps) {
      const isRange = step.type === 'deleteRange' || step.type === 'range';
      const response = isRange
        ? yield* this.#rangeStep(step, before + 1, writes)
        : this.#step(step, before + 1, writes);
      responses.push(response);
      if (response.type === 'put') writes++;
      else if (response.type === 'delete') writes += response.deleted;
      // From the first write on, later steps read the new revision.
      if (writes > 0) this.lastRevision = before + 1;
      if (this.meter.endsStep()) yield;
    }
    if (writes > 0) yield* this.#dropAfterWrites(writes);
    return { ok: true, type: 'txn', revision: this.lastRevision, succeeded, responses };
  }

  /**
   * Applies a nested transaction, or refuses it without any effect: see `evaluate`. Also refused
   * with ERR_QUOTA, like `txn`.
   */
  *nestedTxn(txn: NestedTxn, context: Pick<TxnContext, 'leaseExists'>): Sliced<Evaluation['result']> {
    this.#assertReady();
    const { result, writes } = yield* evaluate(txn, this.source, context);
    if (writes.length === 0) return result;
    const puts = writes.filter((write) => typeof write !== 'string');
    const deletions = writes.filter((write) => typeof write === 'string');
    const refusal = this.#admit({ puts, deletions });
    if (refusal !== null) return refusal;
    if (deletions.length > SMALL_DELETION_KEYS) {
      const keyBytes = deletions.reduce((sum, key) => sum + key.length, 0);
      yield* this.#dropBeforeDeletion(this.heap.bytesToDelete({ count: deletions.length, keyBytes }));
    }
    this.lastRevision = result.revision;
    for (const [subOperation, write] of writes.entries()) {
      if (typeof write === 'string') this.#writeTombstone(this.index.find(write)!, result.revision, subOperation);
      else this.#write(this.index.find(write.key), result.revision, subOperation, write);
      if (this.meter.endsStep()) yield;
    }
    yield* this.#dropAfterWrites(writes.length);
    return result;
  }

  #step(step: Exclude<PlainStep, KeyRange>, revision: number, subOperation: number): TxnResponse {
    switch (step.type) {
      case 'put': {
        const found = this.index.find(step.key);
        const latest = alive(found);
        const prev = step.prev && latest !== null ? this.history.entry(latest) : null;
        this.#write(found, revision, subOperation, step);
        const created = latest === null;
        return step.prev ? { type: 'put', created, prev } : { type: 'put', created };
      }
      case 'delete': {
        const latest = alive(this.index.find(step.key));
        const prev = step.prev && latest !== null ? this.history.entry(latest) : null;
        if (latest !== null) this.#writeTombstone(latest, revision, subOperation);
        const deleted = latest === null ? 0 : 1;
        return step.prev ? { type: 'delete', deleted, prev } : { type: 'delete', deleted };
      }
      case 'get':
        return { type: 'get', entry: this.get(step.key) };
    }
  }

  *#rangeStep(step: Extract<TxnStep, KeyRange>, revision: number, subOperation: number): Sliced<TxnResponse> {
    if (step.type === 'deleteRange') {
      return { type: 'delete', deleted: yield* this.#writeTombstones(step, revision, subOperation) };
    }
    const { start, end, limit, keysOnly } = step;
    const query = { start, end, limit, keysOnly, after: null, countOnly: false, maxBytes: MAX_TXN_RANGE_BYTES };
    const { entries, count } = yield* this.rangeInSteps({ ...query, strict: true });
    return { type: 'range', entries, count };
  }

  /** `found`: result of `find` for this key, called just before. */
  #write(found: KeyVersion | undefined, revision: number, subOperation: number, put: Written): void {
    const latest = alive(found);
    const { value } = put;
    const lease = put.lease === null ? null : this.leaseKeys.shared(put.lease);
    const author = this.#author;
    const version = new (versionClass(author))(
      found?.key ?? put.key,
      latest?.createRevision ?? revision,
      revision,
      subOperation,
      latest === null ? 1 : latest.version + 1,
      value.length,
      lease,
      found ?? null,
      author,
    );
    this.history.add(version, put.contentType, value);
    this.index.putFound(version);
    this.#noteReserved(version.key, revision);
    const leaseBefore = latest === null ? null : latest.lease;
    if (lease !== leaseBefore) this.leaseKeys.move(version.key, leaseBefore, lease);
  }

  /** The cluster keeps services and its access policy in keys, and looks only at their changes. */
  #noteReserved(key: ByteKey, revision: number): void {
    if (key.charCodeAt(0) !== RESERVED) return;
    if (isRegistryKey(key)) this.#registryRevision = revision;
    else this.#reservedRevision = revision;
  }

  /** Writes a tombstone. `latest`: result of `find` for this key, called just before. */
  #writeTombstone(latest: KeyVersion, revision: number, subOperation: number): void {
    const version = tombstone(latest, revision, subOperation, this.#author);
    this.history.add(version, null, NO_BYTES);
    this.index.putFound(version);
    this.#noteReserved(version.key, revision);
    this.leaseKeys.move(latest.key, latest.lease, null);
  }

  *#writeTombstones({ start, end }: KeyRange, revision: number, subOperation: number): Sliced<number> {
    const hidden = this.hiddenKey;
    let deleted = 0;
    for (let from: ByteKey | null = start; from !== null;) {
      const first = from;
      from = null;
      this.index.replaceRange(first, end, (latest) => {
        if (latest.key !== first && this.meter.endsStep(1)) {
          from = latest.key;
          return null;
        }
        if (latest.version === 0 || latest.key === hidden) return latest;
        const version = tombstone(latest, revision, subOperation + deleted++, this.#author);
        this.history.add(version, null, NO_BYTES);
        this.#noteReserved(version.key, revision);
        this.leaseKeys.move(latest.key, latest.lease, null);
        return version;
      });
      if (from !== null) yield;
    }
    return deleted;
  }

  #casFailed(latest: KeyVersion | null) {
    const current = latest === null ? null : this.history.entry(latest);
    return { ok: false, code: 'ERR_CAS_FAILED', revision: this.lastRevision, current } as const;
  }

  #refuse(
    code: CommandRefusal['code'],
    message: string,
    details: Readonly<Record<string, unknown>> = {},
  ): CommandRefusal {
    return { ok: false, code, revision: this.lastRevision, message, details };
  }

  // -----------------------------------------------------------------------------------------------
  // Space

  /** Sets the state-machine time, in milliseconds. Called before each command. */
  tick(timeMs: number): void {
    // The empty revision gets no time mark: it has no history that could grow old.
    const isUnwritten = this.lastRevision === EMPTY_REVISION && this.history.bytes === 0;
    if (this.#retention.tick(timeMs, isUnwritten ? 0 : this.lastRevision)) this.#writeSettings();
  }

  /** Gives a store without a write the empty revision, so that its first write gets revision 2. */
  beginAtEmptyRevision(): void {
    this.#assertReady();
    if (this.lastRevision === 0) this.lastRevision = EMPTY_REVISION;
  }

  /** Principal that is stored with the next versions; null for none. Set before each command. */
  set author(name: string | null) {
    this.#author = name === null ? null : shared(this.#authors, name);
  }

  /**
   * Changes settings at once; versions that become due are dropped like after `compact`. Asserts
   * whole numbers.
   */
  configure(settings: Partial<StoreSettings>): void {
    this.#assertReady();
    this.#retention.configure(settings, this.lastRevision);
    this.#writeSettings();
  }

  /**
   * Makes revisions older than `revision` unreadable. Their versions are dropped here and, if there
   * are many, with later writes.
   *
   * Refused with ERR_FUTURE_REVISION (`details.revision`) and, for a revision older than the last
   * compacted one, with ERR_COMPACTED (`details.compactRevision`).
   */
  compact(revision: number): Compacted | CommandRefusal {
    return finish(this.compactInSteps(revision));
  }

  *compactInSteps(revision: number): Sliced<Compacted | CommandRefusal> {
    this.#assertReady();
    if (revision > this.lastRevision) {
      const [code, message, { details }] = futureRevision(revision, this.lastRevision);
      return this.#refuse(code, message, details);
    }
    if (revision < this.compactedRevision) {
      const [code, message, { details }] = compactedRevision(
        `Revision ${revision} was compacted`,
        this.compactedRevision,
      );
      return this.#refuse(code, message, details);
    }
    if (revision > this.#retention.floor) {
      this.#retention.settle();
      this.#retention.raiseFloor(revision);
      this.#writeSettings();
    }
    yield* this.#dropUntil(revision, MAX_DROPS_PER_COMPACTION);
    return { ok: true, type: 'compacted', revision: this.lastRevision, compactedRevision: this.compactedRevision };
  }

  /**
   * Continues after `revision`, in another cluster. The revisions before it become unreadable,
   * since the old cluster may have given them to other writes.
   */
  skipTo(revision: number): void {
    this.#assertReady();
    invariant(revision >= this.lastRevision, 'revisions never go back');
    this.lastRevision = revision;
    this.compact(revision);
  }

  /**
   * Continues after `revision` with an imported history, which stays readable. The store must be
   * restored from its records before its changes are read.
   */
  continueImport(revision: number): void {
    this.#assertReady();
    invariant(revision >= this.lastRevision, 'revisions never go back');
    this.lastRevision = revision;
    this.#retention.markImport(revision);
    this.#writeSettings();
  }

  /**
   * Writes the keys that were written after `revision` again, each with a new revision. Another
   * cluster may have given their present revisions to other values.
   */
  renewAfter(revision: number): void {
    this.#assertReady();
    const written: KeyVersion[] = [];
    this.index.visit('', false, null, (latest) => {
      if (latest.version !== 0 && latest.modRevision > revision) written.push(latest);
      return true;
    });
    for (const latest of written) {
      const entry = this.history.entry(latest);
      this.author = latest.author;
      // The key gets a new createRevision too if it did not exist before.
      if (latest.createRevision > revision) this.delete({ key: latest.key, prev: false, condition: null });
      this.#write(this.index.find(latest.key), ++this.lastRevision, 0, entry);
    }
    this.author = null;
  }

  #writeSettings(): void {
    this.history.raiseCompactedRevision(this.#retention.floor);
    const record = encodeSettings(this.#retention.record);
    this.#view.put(settingsKey(), record);
    this.history.mixRecord(record);
    this.#settingsChecksum = storedChecksum(record);
  }

  /** Drops versions that are due, oldest first. Called after a command that counts as one write. */
  #dropAfterWrite(revision: number): void {
    this.history.dropUntil(this.#dueAt(revision), this.#dropsPerWrite);
    this.#dropForQuota();
  }

  /** Does the same after a transaction. */
  *#dropAfterWrites(writes: number): Sliced<void> {
    yield* this.#dropUntil(this.#dueAt(this.lastRevision), this.#dropsPerWrite * Math.min(writes, MAX_WRITES_COUNTED));
    this.#dropForQuota();
  }

  #dueAt(revision: number): number {
    return Math.max(this.#retention.dueByCount(revision), this.#retention.floor);
  }

  get #dropsPerWrite(): number {
    return this.history.isDue(this.#retention.floor) ? MAX_DROPS_BELOW_FLOOR : MAX_DROPS_PER_WRITE;
  }

  *#dropUntil(due: number, maxDrops: number): Sliced<void> {
    for (let left = maxDrops; left > 0 && this.history.isDue(due); left -= DROPS_AT_ONCE) {
      this.history.dropUntil(due, Math.min(left, DROPS_AT_ONCE));
      if (this.meter.endsStep()) yield;
    }
  }

  #dropForQuota(): void {
    const { quotaBytes } = this.#retention;
    if (quotaBytes > 0 && this.history.bytes > quotaBytes * HIGH_WATER) {
      this.history.dropDownTo(Math.max(quotaBytes * HIGH_WATER, this.#leastBytes), MAX_DROPS_FOR_QUOTA);
    }
  }

  /** Size below which no history is dropped for the quota. */
  get #leastBytes(): number {
    return this.heap.hasShares() ? this.liveBytes + MIN_HISTORY_PART * this.#retention.quotaBytes : 0;
  }

  /** Size that puts do not exceed. Deletions can, until their history is dropped. */
  get #maxBytes(): number {
    const { quotaBytes } = this.#retention;
    return quotaBytes === 0 ? Infinity : Math.max(quotaBytes, this.#leastBytes);
  }

  /** The store has more history than its quota allows. */
  get exceedsQuota(): boolean {
    return this.bytes > this.#maxBytes;
  }

  get hasExcessPuts(): boolean {
    return this.#excessPutBytes > 0;
  }

  /** Drops as much history as the puts of a command have added beyond the quota. */
  dropForPuts(): Sliced<void> {
    const targetBytes = Math.max(this.#maxBytes, this.bytes - this.#excessPutBytes);
    this.#excessPutBytes = 0;
    return this.#dropWhile(() => this.bytes > targetBytes);
  }

  /**
   * Drops superseded versions early, oldest first, while the state exceeds the limit of the heap.
   * Called after each command, with `heap.bytes` from before it. It frees all that the command has
   * added, and a little more, so the state follows a lower limit without a long pause.
   */
  *dropForHeap(bytesBefore: number): Sliced<void> {
    const targetBytes = bytesBefore - EXTRA_DROPPED_BYTES;
    yield* this.#dropWhile(() => this.heap.isExceeded && this.heap.bytes > targetBytes);
  }

  /** Returns false if the deletion does not fit, even without the history. */
  *#makeRoomToDelete(ranges: readonly KeyRange[]): Sliced<boolean> {
    const bytes = yield* this.heap.bytesOfDeletion(ranges);
    if (bytes !== null && bytes > 0) yield* this.#dropBeforeDeletion(bytes);
    return bytes !== null;
  }

  #dropBeforeDeletion(deletionBytes: number): Sliced<void> {
    const targetBytes = this.heap.bytesBeforeDeletion(deletionBytes);
    return this.#dropWhile(() => this.heap.bytes > targetBytes);
  }

  *#dropWhile(isNeeded: () => boolean): Sliced<void> {
    while (this.history.superseded > 0 && isNeeded()) {
      this.history.dropWhile(isNeeded, DROPS_AT_ONCE);
      if (this.meter.endsStep()) yield;
    }
  }

  /** Returns null if the puts fit into their services, the heap and the quota. */
  #admit(writes: Writes): CommandRefusal | null {
    if (writes.puts.length === 0) return null;
    if (writes.puts.some(({ key }) => isRegistryKey(key)) && this.limitsInstances()) {
      const service = overfullService(writes.puts, this.index);
      if (service !== null) return this.#serviceFull(service);
    }
    const { heap } = this;
    const heapOfPut = heap.heapOfPuts(this.lastRevision + 1, this.#author);
    let [heapBytes, bytes] = [0, 0];
    for (const put of writes.puts) {
      heapBytes += heapOfPut(put, undefined);
      bytes += costOf(put.key, put.value.length);
    }
    // Far from the limits, no key needs to be looked up.
    const hasHeap = heap.takes(heapBytes, SHARES.none);
    if (hasHeap && this.#fits(bytes)) return null;
    if (!heap.hasShares()) {
      if (!hasHeap && !heap.takesWithoutShares(writes, heapOfPut)) return this.#heapFull();
      return this.#fits(bytes) ? null : this.#makeRoom(bytes);
    }
    const growth = growthOf(writes, this.index, this.hiddenKey, heapOfPut);
    const share = (this.hasStepShares() ? shareOf : shareAtLevel10)(writes, growth, this.index);
    if (!heap.takes(growth.heapBytes, share)) return this.#heapFull();
    if (!this.#quotaTakes(growth.quotaBytes, share)) return this.#quotaFull(this.liveBytes, growth.quotaBytes);
    this.#excessPutBytes = bytes;
    return null;
  }

  #quotaTakes(growthBytes: number, share: number): boolean {
    const { quotaBytes } = this.#retention;
    if (quotaBytes === 0 || growthBytes <= 0) return true;
    return this.liveBytes + growthBytes <= quotaBytes + share * RESERVE_PART * quotaBytes;
  }

  #heapFull(): CommandRefusal {
    const { heap } = this;
    const ofQuota = { quotaBytes: this.#retention.quotaBytes, bytes: this.bytes };
    const details = { ...ofQuota, heapLimitBytes: heap.newKeysBytes, heapBytes: heap.liveBytes };
    return this.#refuse('ERR_QUOTA', heapFullMessage(details), details);
  }

  #serviceFull(prefix: ByteKey): CommandRefusal {
    const name = JSON.stringify(new TextDecoder().decode(keyToBytes(prefix)));
    const message = `There are ${MAX_SERVICE_INSTANCES} instances below ${name} already. Use several service names`;
    return this.#refuse('ERR_TOO_LARGE', message, { limit: MAX_SERVICE_INSTANCES });
  }

  #deletionRefused(): CommandRefusal {
    return this.#refuse('ERR_QUOTA', DELETION_MESSAGE, { maxKeys: SMALL_DELETION_KEYS });
  }

  #fits(bytes: number): boolean {
    const { quotaBytes } = this.#retention;
    return quotaBytes === 0 || this.history.bytes + bytes <= quotaBytes;
  }

  /** Below feature level 10: drops some history, until `bytes` more fit into the quota. */
  #makeRoom(bytes: number): CommandRefusal | null {
    const { quotaBytes } = this.#retention;
    this.history.dropDownTo(quotaBytes - bytes, MAX_DROPS_FOR_QUOTA);
    return this.#fits(bytes) ? null : this.#quotaFull(this.bytes, bytes);
  }

  #quotaFull(bytes: number, moreBytes: number): CommandRefusal {
    const { quotaBytes } = this.#retention;
    const message = `The store holds ${bytes} of at most ${quotaBytes} bytes, and this would be ${moreBytes} more`;
    return this.#refuse('ERR_QUOTA', message, { quotaBytes, bytes });
  }

  // -----------------------------------------------------------------------------------------------
  // Start: the index is rebuilt from the history.

  /**
   * Reads one stored history record. Records must come in key order; call `restored` after the last
   * one. Keeps no reference to the record's memory. `skipsChecksum`: see `RecordReader.read`.
   */
  restore(key: Uint8Array, record: Uint8Array, skipsChecksum = false): void {
    invariant(this.lastRevision === 0, 'a store is restored before it is used');
    this.#restoring ??= new Restoration();
    this.#restoring.add(key, record, skipsChecksum);
  }

  /**
   * Reads the settings record, if there is one. Throws like `decodeSettings`. Keeps no reference to
   * its memory.
   */
  restoreSettings(record: Uint8Array): void {
    invariant(this.lastRevision === 0, 'a store is restored before it is used');
    this.#restoring ??= new Restoration();
    this.#restoring.settings = decodeSettings(record);
    this.#settingsChecksum = storedChecksum(record);
  }

  /** Builds the index. Throws ERR_CORRUPT if the records and `state` contradict each other. */
  *restored(state: KvState): Sliced<void> {
    invariant(this.lastRevision === 0, 'a store is restored before it is used');
    const restoration = this.#restoring ?? new Restoration();
    this.#restoring = null;
    restoration.check(state);
    this.lastRevision = state.revision;
    this.#retention.restore(state.keepRevisions, restoration.settings);
    const newest = yield* restoration.link();
    yield* inParts(0, newest.length, (from, to) => {
      const part = newest.slice(from, to);
      this.index.build(part);
      for (const { key, lease } of part) if (lease !== null) this.leaseKeys.move(key, null, lease);
    });
    yield* this.history.restore(restoration, state.compactedRevision, state.digest);
    this.gaps = new RevisionGaps(restoration.versions, state.compactedRevision, restoration.settings?.importedRevision);
  }

  /** Heap of the records that `restore` has read. */
  get restoredHeapBytes(): number {
    return this.#restoring?.heapBytes ?? 0;
  }

  /**
   * Frees the memory of a store that a snapshot is replacing. Only the counts and the keys of the
   * cluster itself, such as its access policy, may be read afterwards.
   */
  release(): void {
    this.index.keepOnly(String.fromCharCode(RESERVED), String.fromCharCode(RESERVED + 1));
    this.history.release();
    this.leaseKeys.clear();
  }

  #assertReady(): void {
    invariant(this.#restoring === null, 'a store is restored before it is written to');
  }
}

type Written = Pick<PutOperation, 'key' | 'value' | 'contentType' | 'lease'>;

function* flattened<T>(lists: readonly Iterable<T>[]): Iterable<T> {
  for (const list of lists) yield* list;
}

function holds(condition: Condition, latest: KeyVersion | null): boolean {
  switch (condition.type) {
    case 'modRevision':
      return latest !== null && latest.modRevision === condition.revision;
    case 'exists':
      return latest !== null;
    case 'absent':
      return latest === null;
  }
}

function tombstone(latest: KeyVersion, revision: number, subOperation: number, author: string | null): KeyVersion {
  return new (versionClass(author))(latest.key, revision, revision, subOperation, 0, 0, null, latest, author);
}
