/**
 * ValueEngine keeps the large records of the state in value files, and their pointers in LevelDB,
 * which would write each record about five times (ADR 0045). Its callers see no difference.
 *
 * Invariant: each pointer in LevelDB names bytes that are on disk and never change. So a batch
 * appends and syncs its large records first, and writes their pointers afterwards. A crash in
 * between leaves garbage. A file is deleted when neither a pointer nor an open iterator needs it.
 *
 * Each pointer is stored twice. Under the key of its record, iterators find it in order. Under the
 * same key with the kind `pointer`, a start finds all pointers without reading the whole state.
 * A spare database gets these copies last, because its tables would otherwise overlap (ADR 0094).
 */
import { KvorumError } from '../../errors.ts';
import { byteString } from '../bytes.ts';
import type {
  Engine,
  EngineBatch,
  EngineIterator,
  EngineRange,
  EngineReader,
  EngineRecord,
  RecordVisitor,
} from '../engine.ts';
import { KIND, STATE_PREFIX_BYTES, kindKey, withKind, type KeyBounds } from '../keys.ts';
import { VALUE_FILES, type LogFiles } from '../log-files/log-files.ts';
import { corrupt, decodeState, RecordDamage } from '../record.ts';
import { isShortage, readErrorOf } from '../shortage.ts';
import { decodePointer, encodePointer, isPointer } from './pointer-record.ts';
import { ValueBatch, type ValueBatchOwner } from './value-batch.ts';
import { ValueIndex, type Pointer, type ValueFile } from './value-index.ts';
import { STEP_BYTES, ValueIterator } from './value-iterator.ts';

/**
 * Large records after which a spare database is flushed. A restart keeps only its tables, and the
 * small pointers would not fill one.
 */
const SPARE_FLUSH_BYTES = 16 * 1024 * 1024;

export interface ValueEngineOptions {
  readonly files: LogFiles;
  /** Size from which a state record goes into a value file. */
  readonly largeBytes: number;
  /** The next batch begins a new file once the current one has this size. */
  readonly fileBytes: number;
  /** Resolves in a later turn of the event loop. */
  readonly nextTurn: () => Promise<void>;
  /** A spare database defers the copies of its pointers, and moves no records. Default: false. */
  readonly isSpare?: boolean;
}

/**
 * Reads the pointers of `inner`. Writes and deletes nothing.
 * @throws KvorumError ERR_CORRUPT if a file is missing or too short.
 */
export async function openValueEngine(inner: Engine, options: ValueEngineOptions): Promise<ValueEngine> {
  const index = new ValueIndex(options.fileBytes);
  for (const name of await options.files.list()) index.addFile(name.number, await options.files.size(name));
  await visitKind(inner, options.isSpare === true ? KIND.state : KIND.pointer, (key, stored) => {
    if (key[0] === KIND.state && !isPointer(stored)) return;
    const { file, at, length } = pointerOf(index, key, stored);
    const name = byteString(withKind(KIND.state, key));
    index.set(name, { name, file, at, length });
  });
  return new ValueEngine(inner, options, index);
}

/** Prefers the scan that verifies LevelDB's blocks: a flipped bit could restore an old pointer. */
async function visitKind(
  inner: Engine,
  kind: number,
  visit: (key: Uint8Array, stored: Uint8Array) => void,
): Promise<void> {
  const range = { from: kindKey(kind), to: kindKey(kind + 1) };
  if ((await inner.scanOpened?.(range, visit)) === true) return;
  const iterator = inner.iterate(range);
  try {
    for (let records = await iterator.next(1000); records.length > 0; records = await iterator.next(1000)) {
      for (const [key, stored] of records) visit(key, stored);
    }
  } finally {
    await iterator.close();
  }
}

function pointerOf(index: ValueIndex, key: Uint8Array, stored: Uint8Array): Omit<Pointer, 'name'> {
  const { number, at, length } = decodePointer(key, stored);
  const file = index.files.get(number);
  if (file !== undefined && at + length <= file.size) return { file, at, length };
  const what = `${VALUE_FILES.nameOf({ number, mark: 0 })} is ${file === undefined ? 'missing' : 'too short'}`;
  throw new RecordDamage(what, { key: new Uint8Array(key.subarray(STATE_PREFIX_BYTES)), value: new Uint8Array(0) });
}

export class ValueEngine implements Engine {
  readonly nonce: number;
  readonly #inner: Engine;
  readonly #options: ValueEngineOptions;
  readonly #index: ValueIndex;
  readonly #owner: ValueBatchOwner;
  /** A start that finds damage writes nothing. It must not delete a file with a lost pointer. */
  #hasWritten = false;
  /** The last batch could not open the file to empty. Only a batch with content tries again. */
  #isMoveBlocked = false;
  #isClosed = false;
  /** Large records that a spare database has written since its last flush. */
  #unflushedBytes = 0;

  /** Use `openValueEngine` instead. */
  constructor(inner: Engine, options: ValueEngineOptions, index: ValueIndex) {
    this.nonce = inner.nonce;
    this.#inner = inner;
    this.#options = options;
    this.#index = index;
    this.#owner = {
      largeBytes: options.largeBytes,
      pending: new Set(),
      mayHavePointer: (key) => this.#mayHavePointer(key),
      write: (batch, callback) => this.#write(batch, callback),
    };
  }

  get files(): Iterable<Readonly<ValueFile>> {
    return this.#index.files.values();
  }

  get wantsBatch(): boolean {
    return !this.#isMoveBlocked && this.#index.fileToEmpty() !== null;
  }

  get(key: Uint8Array): Uint8Array | undefined {
    return this.#get(this.#inner, key);
  }

  batch(): EngineBatch {
    return new ValueBatch(this.#inner.batch(), this.#owner);
  }

  iterate(range: EngineRange): EngineIterator {
    return this.#iterate(this.#inner, range);
  }

  withSnapshot<T>(read: (reader: EngineReader) => T): T {
    return this.#inner.withSnapshot((reader) =>
      read({ get: (key) => this.#get(reader, key), iterate: (range) => this.#iterate(reader, range) }),
    );
  }

  /** Takes the pointers from the index: records may have moved since the engine was opened. */
  async scanOpened(range: KeyBounds, visit: RecordVisitor): Promise<boolean> {
    let bytes = 0;
    const isScanned = await this.#inner.scanOpened?.(range, (key, stored) => {
      if (!isPointer(stored)) return visit(key, stored);
      const pointer = this.#index.get(byteString(key));
      if (pointer === undefined) throw corrupt('the pointer of a large record is missing');
      const record = this.#read(pointer);
      // Callers of this scan rely on the checksums of LevelDB's blocks, which a file lacks.
      verifyRecord(key, record, pointer);
      const pause = visit(key, record);
      if ((bytes += record.length) < STEP_BYTES) return pause;
      bytes = 0;
      return pause ?? this.#options.nextTurn();
    });
    return isScanned === true;
  }

  async flush(isNeeded?: boolean): Promise<boolean> {
    this.#unflushedBytes = 0;
    return (await this.#inner.flush?.(isNeeded)) !== false;
  }

  *deferredRecords(): Iterable<EngineRecord> {
    for (const { pointers } of this.#index.files.values()) {
      for (const pointer of pointers) {
        const key = Buffer.from(pointer.name, 'latin1');
        yield [withKind(KIND.pointer, key), recordOf(key, pointer)];
      }
    }
  }

  schedule(task: () => void): void {
    this.#inner.schedule(task);
  }

  now(): number {
    return this.#inner.now();
  }

  async close(): Promise<void> {
    this.#isClosed = true;
    await this.#options.files.close();
    await this.#inner.close();
  }

  #get(reader: EngineReader, key: Uint8Array): Uint8Array | undefined {
    const stored = reader.get(key);
    return stored === undefined ? undefined : this.#resolve(key, stored);
  }

  #iterate(reader: EngineReader, range: EngineRange): EngineIterator {
    const iterator = reader.iterate(range);
    if (range.keysOnly === true || this.#index.files.size === 0) return iterator;
    const files = [...this.#index.files.values()];
    for (const file of files) file.readers++;
    return new ValueIterator(iterator, {
      resolve: (key, stored) => this.#resolve(key, stored),
      nextTurn: this.#options.nextTurn,
      release: () => {
        for (const file of files) file.readers--;
        this.#removeUnused();
      },
    });
  }

  #resolve(key: Uint8Array, stored: Uint8Array): Uint8Array {
    return key[0] === KIND.state && isPointer(stored) ? this.#read(pointerOf(this.#index, key, stored)) : stored;
  }

  #read({ file, at, length }: Omit<Pointer, 'name'>): Uint8Array {
    if (this.#isClosed) throw new KvorumError('ERR_CLOSED', 'the store is closed');
    try {
      return this.#options.files.read(file, at, length);
    } catch (error) {
      throw readErrorOf(VALUE_FILES.nameOf(file), error);
    }
  }

  #mayHavePointer(key: Uint8Array): boolean {
    const { pending } = this.#owner;
    if (this.#index.size + pending.size === 0 || key[0] !== KIND.state) return false;
    const name = byteString(key);
    for (const { changes } of pending) if (changes.has(name)) return true;
    return this.#index.get(name) !== undefined;
  }

  /** All earlier batches are on disk, since the write queue has one batch in flight. */
  #write(batch: ValueBatch, callback: (error: Error | null) => void): void {
    this.#hasWritten = true;
    // Frees the garbage of earlier starts, even if the disk is too full for this batch.
    this.#removeUnused();
    this.#isMoveBlocked = false;
    const { isSpare = false } = this.#options;
    try {
      if (!isSpare) this.#moveRecords(batch);
    } catch (error) {
      if (!isShortage(error)) return this.schedule(() => callback(error as Error));
      this.#isMoveBlocked = true;
    }
    const { inner, records, changes } = batch;
    const file = records.length === 0 ? null : this.#index.writableFile();
    const start = file?.size ?? 0;
    const pointers = new Map<string, Pointer | null>();
    for (const [name, staged] of changes) {
      const pointer = staged === null ? null : { name, file: file!, at: start + staged.at, length: staged.length };
      pointers.set(name, pointer);
      stagePointer(inner, Buffer.from(name, 'latin1'), pointer, isSpare);
    }
    const writePointers = (): void =>
      inner.write(true, (error) => {
        if (error === null) this.#written(batch, pointers);
        // A flush that fails costs only its progress: the next write or flush reports the cause.
        if (error === null && this.#unflushedBytes >= SPARE_FLUSH_BYTES) void this.flush().then(() => callback(null));
        else callback(error);
      });
    if (file === null) return writePointers();
    if (isSpare) this.#unflushedBytes += records.length;
    file.size += records.length;
    this.#options.files.write(file, start, records.take(), (error) => {
      if (error !== null) return callback(error);
      records.recycle();
      writePointers();
    });
  }

  /** Adds records of a sparse file to the batch: as many bytes as it has, or at least one step. */
  #moveRecords(batch: ValueBatch): void {
    const limit = batch.records.length + Math.max(STEP_BYTES, batch.records.length);
    for (const pointer of this.#index.fileToEmpty()?.pointers ?? []) {
      if (batch.records.length >= limit) break;
      if (!batch.changes.has(pointer.name)) batch.putLarge(pointer.name, this.#read(pointer));
    }
  }

  #written(batch: ValueBatch, pointers: ReadonlyMap<string, Pointer | null>): void {
    for (const [name, pointer] of pointers) this.#index.set(name, pointer);
    this.#owner.pending.delete(batch);
    this.#removeUnused();
  }

  #removeUnused(): void {
    if (this.#isClosed || !this.#hasWritten) return;
    for (const file of this.#index.takeUnused()) this.#options.files.remove(file);
  }
}

/** Throws ERR_CORRUPT with the file and the offset of a damaged record. */
function verifyRecord(key: Uint8Array, record: Uint8Array, { file, at }: Pointer): void {
  try {
    decodeState(key.subarray(STATE_PREFIX_BYTES), record);
  } catch (error) {
    if (!(error instanceof RecordDamage)) throw error;
    throw new RecordDamage(`${VALUE_FILES.nameOf(file)} is damaged at offset ${at}: ${error.message}`, error.record);
  }
}

function stagePointer(batch: EngineBatch, key: Uint8Array, pointer: Pointer | null, isSpare: boolean): void {
  if (pointer === null) return batch.delete(withKind(KIND.pointer, key));
  const record = recordOf(key, pointer);
  batch.put(key, record);
  if (!isSpare) batch.put(withKind(KIND.pointer, key), record);
}

function recordOf(key: Uint8Array, { file, at, length }: Pointer): Uint8Array {
  return encodePointer(key, { number: file.number, at, length });
}
