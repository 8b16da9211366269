/**
 * StoredState is the applied state: an overlay in memory (applied, not flushed yet)
 * over the generation in use on disk.
 *
 * A flush writes whole units, oldest first, with the position of the last unit in the same batch.
 * So a restart finds the state of exactly one position and continues after it. Values that a later
 * unit of the same flush overwrites are not written.
 *
 * Appended records and their erasures are most of all writes. They wait in queues instead of the
 * map of the overlay, and each unit has a part of both queues.
 */
import { NO_BYTES } from '../base/bytes.ts';
import { invariant, KvorumError } from '../errors.ts';
import { byteString } from './bytes.ts';
import { DERIVED_FROM_BYTES } from './crc32-parts.ts';
import { firstOf, type Engine, type EngineBatch } from './engine.ts';
import { KIND, STATE_PREFIX_BYTES, kindKey, smallKey, keyAfter, keyGeneration, stateKey, stateRange } from './keys.ts';
import { RecordQueue } from './record-queue.ts';
import {
  completeFromEntry,
  completeState,
  corrupt,
  decodeNumbers,
  decodeState,
  decodeValue,
  encodeNumbers,
  encodeState,
  encodeValue,
  RECORD_HEADER_BYTES,
  RECORD_VERSION,
  stateBody,
} from './record.ts';
import { Receiver } from './snapshot-receiver.ts';
import type { SparePurpose, StateDatabase } from './state-database.ts';
import { decodePosition, openStateSnapshot } from './state-snapshot.ts';
import type { StorePart } from './store-part.ts';
import type {
  AppliedPosition,
  ScanOptions,
  SnapshotId,
  SnapshotReceiver,
  StateRecord,
  StateSnapshot,
  StateStore,
} from './types.ts';
import type { BatchWriter, WriteQueue } from './write-queue.ts';

/** Estimated memory of an operation or a unit besides its bytes; included in `overlayBytes`. */
const OVERHEAD_BYTES = 64;

/** Number of records that a scan fetches at once. */
const SCAN_RECORDS = 10_000;

/** A unit with more steps than this is copied into its batch in steps. */
const MAX_STEPS_AT_ONCE = 4;

interface Operation {
  readonly key: Uint8Array;
  readonly mapKey: string;
  /** Null for a deletion. A function creates the value when it is first needed. */
  value: Uint8Array | null | (() => Uint8Array);
  /** Nothing else is stored, or being written, under this key. */
  readonly fresh: boolean;
  /** Overwritten before it was staged, so it is never written. */
  skipped: boolean;
  /** For a deletion: the fresh operation that it deletes, or null. */
  readonly cancels: Operation | null;
  readonly bytes: number;
  /** Number of the unit that overwrites this operation; Infinity if there is none. */
  overwrittenBy: number;
}

interface Unit {
  number: number;
  /** The last operation of the unit on each key. */
  readonly operations: Map<string, Operation>;
  /** Ends of the unit in the queues of appended and erased records. */
  appendedEnd: number;
  erasedEnd: number;
  position: AppliedPosition;
  bytes: number;
  /** Number of the batch that writes this unit; 0 until it is staged. */
  batch: number;
}

type Reception = Pick<Receiver, 'id' | 'generation' | 'part'>;

export class StoredState implements StateStore, BatchWriter {
  readonly #logQueue: WriteQueue;
  readonly #home: { readonly part: StorePart };
  /** Null if the engine of the log holds the state too. */
  readonly #database: StateDatabase | null;
  #generation = 1;
  /** Nothing was written to the generation in use since the engine was opened. */
  #isAsOpened = true;
  /** The next generation number, never used before on this disk. */
  #nextGeneration = 2;
  #flushed: AppliedPosition = { index: 0, term: 0 };
  #sealed: AppliedPosition = { index: 0, term: 0 };
  /** The latest unflushed operation on each key. */
  readonly #overlay = new Map<string, Operation>();
  readonly #appended = new RecordQueue();
  readonly #erased = new RecordQueue();
  /** Numbers of the first records of these queues that are not staged. */
  #appendedStaged = 0;
  #erasedStaged = 0;
  #units: Unit[] = [];
  /** Number of units at the front of `#units` that are staged or in flight. */
  #stagedUnits = 0;
  #open: Operation[] = [];
  #openBytes = 0;
  /** Record of the entry that is being applied. */
  #entry: Uint8Array | undefined;
  #openUnit = 1;
  #overlayBytes = 0;
  /** Batch with the first appended records of the oldest unit. The queue gets it later. */
  #prepared: { readonly batch: EngineBatch; readonly first: number; bytes: number } | null = null;
  #joined = false;
  #receiver: Receiver | null = null;
  /** A snapshot whose reception was interrupted by a restart. */
  #interrupted: Reception | null = null;
  /** Number of installed snapshots whose switch is not staged yet. */
  #switches = 0;
  /** Resolves when an installed spare database is in use; null unless one waits for that. */
  #promoted: Promise<void> | null = null;
  /** Generations to delete once the batch that abandons them is written. */
  #retired: { readonly batch: number; readonly generation: number }[] = [];

  /** `home`: a database of its own, or in data format 2 the part that also has the log. */
  constructor(logQueue: WriteQueue, home: StateDatabase | StorePart) {
    this.#logQueue = logQueue;
    this.#database = 'part' in home ? home : null;
    this.#home = 'part' in home ? home : { part: home };
  }

  get #part(): StorePart {
    return this.#home.part;
  }

  get #engine(): Engine {
    return this.#part.engine;
  }

  get #queue(): WriteQueue {
    return this.#part.queue;
  }

  get failure(): KvorumError | null {
    return this.#database?.failure ?? null;
  }

  get flushed(): AppliedPosition {
    return this.#flushed;
  }

  get overlayBytes(): number {
    return this.#overlayBytes;
  }

  get isApart(): boolean {
    return this.#database !== null;
  }

  get isFlushing(): boolean {
    return this.#stagedUnits > 0;
  }

  get(key: Uint8Array): Uint8Array | undefined {
    const appended = this.#appended.find(key);
    if (appended !== undefined) return appended;
    if (this.#overlay.size > 0) {
      const latest = this.#overlay.get(byteString(key));
      if (latest !== undefined) return valueOf(latest) ?? undefined;
    }
    // From the pool: native code would first move a small array out of the heap.
    const stored = this.#engine.get(Buffer.from(stateKey(this.#generation, key)));
    return stored === undefined ? undefined : decodeState(key, stored);
  }

  put(key: Uint8Array, value: Uint8Array): void {
    this.#write(key, value, value.length, false);
  }

  putLater(key: Uint8Array, bytes: number, make: () => Uint8Array, fresh: boolean): void {
    this.#write(key, make, bytes, fresh);
  }

  delete(key: Uint8Array): void {
    this.#write(key, null, 0, false);
  }

  beginEntry(record: Uint8Array | undefined): void {
    this.#entry = record;
  }

  append(key: Uint8Array, value: Uint8Array, tail = NO_BYTES as Uint8Array): void {
    invariant(this.#appended.isAfterLast(key), 'records are appended in the order of their keys');
    this.#appended.push(stateKey(this.#generation), key, value);
    if (tail.length >= DERIVED_FROM_BYTES && this.#entry !== undefined) {
      completeFromEntry(key, this.#appended.record(this.#appended.end - 1), tail, this.#entry);
    }
    this.#count(key.length + value.length + OVERHEAD_BYTES);
  }

  erase(key: Uint8Array): void {
    this.#erased.push(stateKey(this.#generation), key, NO_BYTES);
    this.#count(key.length + OVERHEAD_BYTES);
  }

  seal(position: AppliedPosition, mergeBelowBytes = 0): void {
    invariant(
      position.index >= this.#sealed.index,
      `unit of position ${position.index} after one of position ${this.#sealed.index}`,
    );
    this.#sealed = position;
    this.#entry = undefined;
    let unit = this.#units.at(-1);
    if (unit === undefined || unit.batch !== 0 || unit.bytes >= mergeBelowBytes) {
      unit = { number: 0, operations: new Map(), appendedEnd: 0, erasedEnd: 0, position, bytes: 0, batch: 0 };
      this.#units.push(unit);
      this.#count(OVERHEAD_BYTES);
    }
    for (const operation of this.#open) {
      const replaced = unit.operations.get(operation.mapKey);
      if (replaced !== undefined) {
        replaced.skipped = true;
        this.#count(-replaced.bytes);
      }
      unit.operations.set(operation.mapKey, operation);
    }
    unit.number = this.#openUnit++;
    unit.appendedEnd = this.#appended.end;
    unit.erasedEnd = this.#erased.end;
    unit.position = position;
    unit.bytes += this.#openBytes;
    this.#open = [];
    this.#openBytes = 0;
  }

  prepareFlush(stepBytes: number): boolean {
    const [unit] = this.#units;
    if (unit === undefined || unit.bytes <= MAX_STEPS_AT_ONCE * stepBytes) return false;
    if (!this.isApart || this.isFlushing || this.#switches > 0 || this.failure !== null) return false;
    if (this.#appendedStaged === unit.appendedEnd) return false;
    const prepared = (this.#prepared ??= { batch: this.#queue.prepare(), first: this.#appendedStaged, bytes: 0 });
    for (let bytes = 0; bytes < stepBytes && this.#appendedStaged < unit.appendedEnd;) {
      const length = this.#stageAppended(prepared.batch);
      prepared.bytes += length;
      bytes += length + OVERHEAD_BYTES;
    }
    return this.#appendedStaged < unit.appendedEnd;
  }

  stageFlush(maxBytes: number): number {
    if (this.#switches > 0 || this.failure !== null) return 0;
    // If another batch came between, as for a snapshot that arrives, the unit is staged at once.
    if (this.#prepared !== null && !this.#queue.adopt(this.#prepared.bytes))
      this.#appendedStaged = this.#prepared.first;
    this.#prepared = null;
    const from = this.#stagedUnits;
    let to = from;
    let bytes = 0;
    for (let unit = this.#units[to]; unit !== undefined; unit = this.#units[to]) {
      if (to > from && bytes + unit.bytes > maxBytes) break;
      bytes += unit.bytes;
      to++;
    }
    const last = this.#units[to - 1];
    if (to === from || last === undefined) return 0;
    this.#isAsOpened = false;
    for (let at = from; at < to; at++) {
      const unit = this.#units[at] as Unit;
      for (const operation of unit.operations.values()) {
        if (operation.overwrittenBy <= last.number) {
          operation.skipped = true;
          continue;
        }
        // Neither a skipped fresh value nor its deletion is written: nothing is stored under the
        // key before or after.
        if (operation.cancels?.skipped === true) continue;
        const { key } = operation;
        const value = valueOf(operation);
        const full = stateKey(this.#generation, key);
        if (value === null) this.#queue.delete(full);
        else this.#queue.put(full, encodeState(key, value));
      }
    }
    this.#stageQueues(last);
    this.#stagePosition(last.position);
    for (let at = from; at < to; at++) (this.#units[at] as Unit).batch = this.#queue.stagingNumber;
    this.#stagedUnits = to;
    this.#join();
    return bytes;
  }

  async scan(visit: (record: StateRecord) => void, options: ScanOptions = {}): Promise<void> {
    const { from, to, hasOwnChecksum, isLenient = false } = options;
    if (this.#promoted !== null) await this.#promoted;
    if (this.failure !== null) throw this.failure;
    invariant(
      this.#overlay.size + this.#appended.size + this.#erased.size === 0,
      'scan of a state with unflushed units',
    );
    const range = stateRange(this.#generation, from, to);
    // Only this scan verifies the checksums of LevelDB's blocks.
    const isFast = !isLenient && (this.#isAsOpened || (await this.#engine.flush?.()) === true);
    if (isFast && (await this.#engine.scanOpened?.(range, decoding(visit, hasOwnChecksum))) === true) return;
    const take = isLenient
      ? decoding(visit, hasOwnChecksum, (_key, stored) => stored.subarray(RECORD_HEADER_BYTES))
      : decoding(visit);
    const iterator = this.#engine.iterate(range);
    try {
      let fetched = await iterator.next(SCAN_RECORDS);
      while (fetched.length > 0) {
        // The database reads the next records while these are visited.
        const next = iterator.next(SCAN_RECORDS);
        try {
          for (const [full, stored] of fetched) take(full, stored);
        } catch (error) {
          await next;
          throw error;
        }
        fetched = await next;
      }
    } finally {
      await iterator.close();
    }
  }

  openSnapshot(): StateSnapshot {
    const current = { ...this.#flushed, generation: this.#generation };
    return openStateSnapshot(this.#engine, this.isApart ? current : null);
  }

  async locateDamage(key: Uint8Array): Promise<string | null> {
    try {
      await this.#engine.scanOpened?.(stateRange(this.#generation, key, keyAfter(key)), () => undefined);
      return null;
    } catch (error) {
      // After any other error, such as of a closed store, the place is just not known.
      return KvorumError.is(error, 'ERR_CORRUPT') ? error.message : null;
    }
  }

  receiveSnapshot(id: SnapshotId): Promise<SnapshotReceiver> {
    return this.#receive(id, null);
  }

  receiveFirst(id: SnapshotId): Promise<SnapshotReceiver> {
    return this.#receive(id, this.#queue.isBlank && this.#sealed.index === 0 ? 'first' : null);
  }

  receiveRepair(id: SnapshotId): Promise<SnapshotReceiver> {
    return this.#receive(id, 'repair');
  }

  /** `purpose`: why a spare database takes the snapshot; null for the database in use. */
  async #receive(id: SnapshotId, purpose: SparePurpose | null): Promise<SnapshotReceiver> {
    // The files of an installed spare database must be in their place first.
    if (this.#promoted !== null) await this.#promoted;
    if (this.#database?.hasLeftSpare === true) await this.#resumeSpare(this.#database);
    const spares = purpose === null ? null : this.#database;
    const earlier = this.#receiver ?? this.#interrupted;
    this.#interrupted = null;
    // Stops the earlier receiver. Its writes in progress must land before the last key is looked
    // up.
    this.#receiver?.retire();
    const isResumed =
      earlier !== null &&
      sameSnapshot(earlier.id, id) &&
      (earlier.part === this.#part) === (spares === null) &&
      earlier.part.queue.poisoned === null;
    if (earlier !== null && !isResumed) this.#discard(earlier);
    const generation = isResumed ? earlier.generation : this.#nextGeneration++;
    const part = isResumed ? earlier.part : spares === null ? this.#part : await spares.openSpare(generation, purpose!);
    if (!isResumed) {
      const fields = [generation, id.source, id.index, id.term, id.sum ?? null];
      part.queue.put(smallKey(KIND.receiving), encodeValue(fields));
    }
    const receiver: Receiver = new Receiver(part, generation, id, {
      written: () => spares?.checkSpare(purpose!),
      isSpare: spares !== null,
      install: () => this.#install(receiver),
      discard: () => {
        this.#discard(receiver);
        // A failure poisons the store, which the next commit reports.
        this.#queue.commit(false, () => undefined);
      },
    });
    this.#receiver = receiver;
    try {
      await new Promise<void>((resolve, reject) => {
        part.queue.commit(false, (error) => (error === null ? resolve() : reject(error)));
      });
      const last = await firstOf(part.engine, {
        ...stateRange(generation),
        reverse: true,
        keysOnly: true,
      });
      receiver.resumeAfter(last === undefined ? null : last[0].slice(STATE_PREFIX_BYTES));
    } catch (error) {
      receiver.discard();
      throw error;
    }
    return receiver;
  }

  /** Takes over the reception whose spare database an earlier process has left. */
  async #resumeSpare(database: StateDatabase): Promise<void> {
    this.#interrupted = await database.resumeSpare((spare) =>
      decodeReception(spare.engine.get(smallKey(KIND.receiving)), spare),
    );
    // A start installs a spare database if the log has decided for its number.
    this.#nextGeneration = Math.max(this.#nextGeneration, (this.#interrupted?.generation ?? 0) + 1);
  }

  beforeWrite(): void {
    this.#joined = false;
  }

  written(number: number): void {
    let count = 0;
    for (let unit = this.#units[count]; unit !== undefined; unit = this.#units[count]) {
      if (unit.batch === 0 || unit.batch > number) break;
      for (const operation of unit.operations.values()) {
        if (this.#overlay.get(operation.mapKey) === operation) this.#overlay.delete(operation.mapKey);
      }
      this.#overlayBytes -= unit.bytes;
      this.#flushed = unit.position;
      count++;
    }
    if (count > 0) {
      const { appendedEnd, erasedEnd } = this.#units[count - 1] as Unit;
      this.#appended.dropBefore(appendedEnd);
      this.#erased.dropBefore(erasedEnd);
      this.#units = count === this.#units.length ? [] : this.#units.slice(count);
      this.#stagedUnits -= count;
    }
    while ((this.#retired[0]?.batch ?? Infinity) <= number) {
      const dead = this.#retired.shift();
      if (dead !== undefined) this.#part.reclaimer.addGeneration(this.#engine, dead.generation);
    }
  }

  /**
   * Loads the state from disk. Generations that are not in use are passed to the
   * reclaimer. `records`: its small records by kind. `installed`: the log's record of the last
   * installed snapshot.
   */
  async load(records: ReadonlyMap<number, Uint8Array>, installed?: Uint8Array): Promise<void> {
    const snapshot = installed === undefined ? null : decodeInstalled(installed);
    // A spare database must not have the number that the log has decided for.
    this.#nextGeneration = (snapshot?.generation ?? 1) + 1;
    if (this.failure !== null) return;
    const meta = records.get(KIND.stateMeta);
    if (meta !== undefined) {
      const { generation, ...position } = decodePosition(meta, records.get(KIND.sum));
      this.#generation = generation;
      this.#flushed = position;
      this.#sealed = this.#flushed;
    }
    this.#interrupted = decodeReception(records.get(KIND.receiving), this.#part);
    const isSwitched = snapshot !== null && this.#finishInstall(snapshot);
    let newest = Math.max(this.#generation, this.#interrupted?.generation ?? 0, snapshot?.generation ?? 0);
    const to = kindKey(KIND.state + 1);
    let from = stateKey(0);
    for (;;) {
      const found = await firstOf(this.#engine, { from, to, keysOnly: true });
      if (found === undefined) break;
      const generation = keyGeneration(found[0]);
      newest = Math.max(newest, generation);
      if (generation === this.#generation) {
        if (meta === undefined && !isSwitched)
          throw corrupt(`the state has records, but the record of its applied position is missing`);
      } else if (generation !== this.#interrupted?.generation) {
        this.#part.reclaimer.addGeneration(this.#engine, generation);
      }
      from = stateKey(generation + 1);
    }
    this.#nextGeneration = newest + 1;
  }

  #write(key: Uint8Array, value: Operation['value'], length: number, isNew: boolean): void {
    const mapKey = byteString(key);
    const before = this.#overlay.get(mapKey);
    if (before !== undefined) before.overwrittenBy = this.#openUnit;
    const operation: Operation = {
      key,
      mapKey,
      value,
      // An unflushed deletion may be for a record on disk, so the key does not count as new.
      fresh: isNew && before === undefined,
      skipped: false,
      cancels: value === null && before?.fresh === true ? before : null,
      bytes: key.length + length + OVERHEAD_BYTES,
      overwrittenBy: Infinity,
    };
    this.#overlay.set(mapKey, operation);
    this.#open.push(operation);
    this.#count(operation.bytes);
  }

  #count(bytes: number): void {
    this.#openBytes += bytes;
    this.#overlayBytes += bytes;
  }

  /** Stages the appended records up to the end of a unit, and then the erasures. */
  #stageQueues({ appendedEnd, erasedEnd }: Unit): void {
    while (this.#appendedStaged < appendedEnd) this.#stageAppended(this.#queue);
    for (; this.#erasedStaged < erasedEnd; this.#erasedStaged++) {
      this.#queue.delete(this.#erased.key(this.#erasedStaged));
    }
  }

  /** Puts the next appended record into a batch, and returns its size. */
  #stageAppended(batch: Pick<EngineBatch, 'put'>): number {
    const full = this.#appended.key(this.#appendedStaged);
    const record = this.#appended.record(this.#appendedStaged++);
    if (record[4] !== RECORD_VERSION) completeState(full.subarray(STATE_PREFIX_BYTES), record);
    batch.put(full, record);
    return full.length + record.length;
  }

  #stagePosition({ index, term, sum }: AppliedPosition, generation = this.#generation): void {
    this.#queue.put(smallKey(KIND.stateMeta), encodeNumbers(generation, index, term));
    if (sum !== undefined) this.#queue.put(smallKey(KIND.sum), encodeNumbers(generation, index, sum));
  }

  #install({ generation, part, id }: Receiver): void {
    const old = this.#generation;
    this.#isAsOpened = false;
    this.#receiver = null;
    this.#generation = generation;
    this.#flushed = positionOf(id);
    this.#sealed = this.#flushed;
    this.#appendedStaged = this.#appended.end;
    this.#erasedStaged = this.#erased.end;
    this.#appended.dropBefore(this.#appendedStaged);
    this.#erased.dropBefore(this.#erasedStaged);
    if (this.#prepared !== null) this.#queue.dropPrepared();
    this.#prepared = null;
    this.#overlay.clear();
    this.#units = [];
    this.#stagedUnits = 0;
    this.#open = [];
    this.#openBytes = 0;
    this.#overlayBytes = 0;
    const position = this.#flushed;
    const isSpare = part !== this.#part;
    const stageSwitch = (): void => {
      this.#stagePosition(position, generation);
      // Another snapshot may have begun to arrive.
      if (this.#receiver === null) this.#queue.delete(smallKey(KIND.receiving));
      if (!isSpare) this.#retireGeneration(old);
    };
    if (this.#database === null) stageSwitch();
    else this.#installWithLog(this.#database, isSpare ? part : null, generation, stageSwitch);
  }

  /**
   * Switches to a snapshot when the log has an engine of its own. A batch of the log names the
   * snapshot, whose records are on disk. This batch decides: the switch follows it, or the next
   * start finishes the installation.
   */
  #installWithLog(database: StateDatabase, spare: StorePart | null, generation: number, stageSwitch: () => void): void {
    const log = this.#logQueue;
    const { index, term } = this.#flushed;
    log.put(smallKey(KIND.installed), encodeNumbers(generation, index, term));
    this.#switches++;
    const finish = (): void => {
      this.#switches--;
      stageSwitch();
      // A failure poisons the store, which the next commit reports.
      this.#queue.commit(true, () => undefined);
    };
    if (spare === null) return log.join({ beforeWrite: () => undefined, written: finish });
    const decided = new Promise<void>((written) =>
      log.join({ beforeWrite: () => undefined, written: () => written() }),
    );
    this.#promoted = decided.then(async () => {
      await database.promote(spare, generation);
      // These were about the batches of the old database.
      this.#retired = [];
      this.#joined = false;
      this.#isAsOpened = true;
      this.#promoted = null;
      finish();
    });
    // The next scan gets the error.
    this.#promoted.catch(() => undefined);
  }

  /** Returns false if the state has reached the installed snapshot already. */
  #finishInstall({ generation, index, term }: InstalledSnapshot): boolean {
    if (this.#flushed.index >= index) return false;
    const received = this.#interrupted?.generation === generation ? this.#interrupted.id : { index, term };
    this.#generation = generation;
    this.#flushed = positionOf(received);
    this.#sealed = this.#flushed;
    this.#interrupted = null;
    this.#stagePosition(this.#flushed);
    this.#queue.delete(smallKey(KIND.receiving));
    return true;
  }

  #discard({ generation, part }: Pick<Receiver, 'generation' | 'part'>): void {
    this.#receiver = null;
    if (part !== this.#part) return this.#database?.dropSpare(part);
    this.#queue.delete(smallKey(KIND.receiving));
    this.#retireGeneration(generation);
  }

  /**
   * Deletes a generation that is no longer in use. Waits for the current batch, so that operations
   * staged for the generation land first.
   */
  #retireGeneration(generation: number): void {
    this.#retired.push({ batch: this.#queue.stagingNumber, generation });
    this.#join();
  }

  #join(): void {
    if (this.#joined) return;
    this.#joined = true;
    this.#queue.join(this);
  }
}

function valueOf(operation: Operation): Uint8Array | null {
  if (typeof operation.value === 'function') operation.value = operation.value();
  return operation.value;
}

/** Returns a function that checks a stored record, and passes it on. */
function decoding(
  visit: (record: StateRecord) => void,
  hasOwnChecksum: ScanOptions['hasOwnChecksum'] = () => false,
  bodyOf = stateBody,
): (full: Uint8Array, stored: Uint8Array) => void {
  // A scan of tables passes the same view for all keys of the same length.
  let last: Uint8Array | null = null;
  let key: Uint8Array = new Uint8Array(0);
  return (full, stored) => {
    if (full !== last) key = full.subarray(STATE_PREFIX_BYTES);
    last = full;
    visit({ key, value: hasOwnChecksum(key) ? bodyOf(key, stored) : decodeState(key, stored) });
  };
}

/** Decodes the record of the snapshot that `part` was receiving, if it has one. */
function decodeReception(record: Uint8Array | undefined, part: StorePart): Reception | null {
  if (record === undefined) return null;
  const what = `the record of the snapshot that is being received`;
  type Fields = [generation: number, source: string, index: number, term: number, sum?: number | null];
  const [generation, source, index, term, sum] = decodeValue(record, what) as Fields;
  return { id: { source, index, term, sum: sum ?? undefined }, generation, part };
}

interface InstalledSnapshot extends AppliedPosition {
  readonly generation: number;
}

/** Decodes the log's record of the last installed snapshot. */
export function decodeInstalled(record: Uint8Array): InstalledSnapshot {
  const what = `the record of the installed snapshot`;
  const [generation, index, term] = decodeNumbers(record, 3, what) as [number, number, number];
  return { generation, index, term };
}

function positionOf({ index, term, sum }: AppliedPosition): AppliedPosition {
  return sum === undefined ? { index, term } : { index, term, sum };
}

function sameSnapshot(a: SnapshotId, b: SnapshotId): boolean {
  return a.source === b.source && a.index === b.index && a.term === b.term;
}
