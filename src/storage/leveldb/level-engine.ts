/** LevelDB as the engine of the store. */
import type { ClassicLevel } from 'classic-level';
import { randomInt } from 'node:crypto';
import { readdir, statfs } from 'node:fs/promises';
import { performance } from 'node:perf_hooks';
import { setTimeout as delay } from 'node:timers/promises';
import { KvorumError, messageOf } from '../../errors.ts';
import type {
  Engine,
  EngineBatch,
  EngineIterator,
  EngineRange,
  EngineReader,
  EngineRecord,
  RecordVisitor,
} from '../engine.ts';
import type { KeyBounds } from '../keys.ts';
import { corrupt } from '../record.ts';
import { readErrorOf, ShortageGuard } from '../shortage.ts';
import { readLiveFiles } from './leveldb-manifest.ts';
import { MAX_OPEN_TABLES, TableIterator } from './table-iterator.ts';
import { scanTables } from './table-scan.ts';

/** The real function, even while a test fakes the global one. */
const { queueMicrotask } = globalThis;

/**
 * Options of LevelDB:
 * - `writeBufferSize` 8 MiB, twice the default. Memory holds up to two buffers, and a compaction
 *   maps four tables of this size. A restart replays and scans at most two buffers. 4 MiB saves no
 *   measurable memory, and costs up to 18 % of the writes.
 * - `cacheSize` 8 MiB of uncompressed blocks, for the neighbours of a record. The state machine has
 *   a cache of its own for values that are read again.
 * - `maxFileSize` 8 MiB with `maxOpenFiles` 400: 3 GiB of tables without reopening any. This stays
 *   within the usual limit of 1,024 descriptors even where LevelDB cannot map its tables into
 *   memory.
 * - `compression` on: values are mostly JSON and text.
 */
const OPTIONS = {
  keyEncoding: 'view',
  valueEncoding: 'view',
  writeBufferSize: 8 * 1024 * 1024,
  cacheSize: 8 * 1024 * 1024,
  maxFileSize: 8 * 1024 * 1024,
  maxOpenFiles: 400,
  compression: true,
  multithreading: false,
} as const;

/** Maximum number of bytes that an iterator fetches at once. */
const FETCH_BYTES = 1024 * 1024;

/** A larger batch is not used again, since an empty batch keeps its memory. */
const MAX_SPARE_BYTES = 4 * 1024 * 1024;

/** No table has this key, so its compaction only writes the memory table. */
const AFTER_ALL_KEYS = Uint8Array.of(0xff);
/** Interval at which a flush looks for its end. Batches wait meanwhile. */
const FLUSH_LOOK_MS = 10;
/** Free space and inodes that a flush needs, in addition to the space for a copy of all tables. */
const FLUSH_ROOM_BYTES = 6 * OPTIONS.writeBufferSize;
const FLUSH_ROOM_FILES = 64;

type Bytes = Uint8Array;
type Database = ClassicLevel<Bytes, Bytes>;
type Snapshot = ReturnType<Database['snapshot']>;

/** Loads LevelDB. Rejects with ERR_CONFIG if its native addon is missing, as in a bundle. */
export async function loadLevel(): Promise<typeof ClassicLevel> {
  try {
    return (await import('classic-level')).ClassicLevel;
  } catch (cause) {
    const message =
      `cannot load the native addon of LevelDB (classic-level): ${messageOf(cause).split('\n')[0]}. If this program ` +
      "is bundled, mark the package kvorum as external: serverExternalPackages: ['kvorum'] in Next.js, " +
      '--external:kvorum in esbuild, externals in webpack. Otherwise install the packages again on this machine';
    throw new KvorumError('ERR_CONFIG', message, { cause });
  }
}

export async function openLevelEngine(directory: string, guard = new ShortageGuard()): Promise<Engine> {
  const Level = await loadLevel();
  const database: Database = new Level<Bytes, Bytes>(directory, OPTIONS);
  await database.open();
  return new LevelEngine(directory, database, guard);
}

/**
 * Converts errors of table files that LevelDB itself detects: a block that cannot be decompressed
 * or parsed, a truncated file, a read error of the disk, a shortage. Other errors, such as using a
 * closed database, are returned unchanged.
 */
function unreadable(error: unknown): unknown {
  // Errors of synchronous gets have the text of LevelDB's status, but no code.
  const isStatus = error instanceof Error && /^(?:Corruption|IO error): /.test(error.message);
  return isStatus ? readErrorOf('a table of LevelDB', error) : error;
}

/** A compaction that meets a damaged or missing table makes LevelDB refuse all later writes. */
function writeErrorOf(error: unknown): Error {
  const message = messageOf(error);
  const isDamage = /^Corruption: |\.(?:ldb|sst): (?:No such file|The system cannot find)/.test(message);
  if (isDamage) return corrupt(`LevelDB cannot compact its tables: ${message}`, error);
  return error instanceof Error ? error : new Error(message);
}

/**
 * True if LevelDB could not create its next write-ahead file, which it does before it writes the
 * batch. If its background work cannot open a file, it refuses all writes until it is opened again.
 */
function lacksWriteAheadFile(error: unknown): boolean {
  return /\d\.log: (?:Too many open files|No file descriptors)/.test(messageOf(error));
}

/**
 * Whether a flush that only saves work is safe. If its table did not fit, or the compaction that it
 * may start, LevelDB would refuse all later writes. A backup would then stop its member.
 */
async function hasRoomToFlush(directory: string): Promise<boolean> {
  const { bavail, bsize, files, ffree } = await statfs(directory);
  const tableBytes = (await readLiveFiles(directory)).keys.reduce((bytes, { size }) => bytes + size, 0);
  return bavail * bsize >= FLUSH_ROOM_BYTES + tableBytes && (files === 0 || ffree >= FLUSH_ROOM_FILES);
}

/** SerialQueue runs batches and flushes one after the other. If it is idle, at once. */
class SerialQueue {
  #last: Promise<unknown> = Promise.resolve();
  #count = 0;

  get isIdle(): boolean {
    return this.#count === 0;
  }

  run<T>(action: () => Promise<T>): Promise<T> {
    const result = this.#count++ === 0 ? action() : this.#last.then(action);
    const end = (): number => this.#count--;
    // The caller gets the error.
    this.#last = result.then(end, end);
    return result;
  }
}

class LevelEngine implements Engine {
  readonly nonce = randomInt(2 ** 32);
  readonly #directory: string;
  readonly #database: Database;
  readonly #guard: ShortageGuard;
  /** Empty native batches. Two exist at most, since one is staged while one is written. */
  readonly #spare: NativeBatch[] = [];
  readonly #queue = new SerialQueue();
  readonly #descriptors = { free: MAX_OPEN_TABLES };

  constructor(directory: string, database: Database, guard: ShortageGuard) {
    this.#directory = directory;
    this.#guard = guard;
    this.#database = database;
  }

  get(key: Bytes): Bytes | undefined {
    try {
      return this.#database.getSync(key);
    } catch (error) {
      return this.#getAgain(error, () => this.#database.getSync(key));
    }
  }

  #getAt(snapshot: Snapshot, key: Bytes): Bytes | undefined {
    const get = (): Bytes | undefined =>
      this.#database.getSync(key, { snapshot, keyEncoding: 'view', valueEncoding: 'view' });
    try {
      return get();
    } catch (error) {
      return this.#getAgain(error, get);
    }
  }

  /** LevelDB maps a table into memory and closes it, so it returns the borrowed descriptor. */
  #getAgain(failure: unknown, get: () => Bytes | undefined): Bytes | undefined {
    try {
      return this.#guard.readAgain(failure, get);
    } catch (error) {
      throw unreadable(error);
    }
  }

  batch(): EngineBatch {
    return new LevelBatch(this.#database, this.#spare, this.#guard, this.#queue);
  }

  iterate(range: EngineRange): EngineIterator {
    return this.withSnapshot((reader) => reader.iterate(range));
  }

  /**
   * Releases its snapshot before it returns, because LevelDB 1.20 must not compact while a snapshot
   * exists. An older version of a key can end up above a newer one and hide it from then on
   * (https://github.com/google/leveldb/issues/320).
   *
   * LevelDB reads the sequence number of a snapshot only when it creates an iterator, and the
   * iterator itself keeps the tables that it needs. So the snapshot can be released while its
   * iterators stay open. An iterator that is created without a snapshot gets a hidden one from
   * `classic-level` for as long as it is open.
   *
   * Nothing written after the snapshot can be compacted before this returns. The single batch that
   * may be in flight goes into the memory table, and only the next batch or a flush could push that
   * to the disk. Both wait for their turn.
   */
  withSnapshot<T>(read: (reader: EngineReader) => T): T {
    const database = this.#database;
    const snapshot = database.snapshot();
    // Disables reference counting. Each step of an iterator would hold a reference, and closing
    // would wait for that step.
    snapshot.ref = () => undefined;
    snapshot.unref = () => undefined;
    try {
      return read({
        get: (key) => this.#getAt(snapshot, key),
        iterate: (range) => this.#iterate(snapshot, range),
      });
    } finally {
      // Not awaited: without references, the snapshot is released before `close` returns.
      void snapshot.close();
    }
  }

  /**
   * Reads a long range from the tables. They equal the snapshot if they are flushed and opened
   * before the next batch, and no batch is in flight, which the snapshot may or may not have.
   */
  #iterate(snapshot: Snapshot, range: EngineRange): EngineIterator {
    const iterator = new LevelIterator(this.#database, snapshot, range);
    if (range.isLong !== true || !this.#queue.isIdle) return iterator;
    const tables = new TableIterator(range, iterator, this.#descriptors);
    const open = async (): Promise<void> => {
      if ((await tables.isWorthOpening(this.#directory)) && (await this.#flush())) await tables.open(this.#directory);
    };
    return tables.after(this.#queue.run(open));
  }

  flush(isNeeded?: boolean): Promise<boolean> {
    return this.#queue.run(() => this.#flush(isNeeded));
  }

  /**
   * LevelDB reports no failure of `compactRange`. But it deletes a write-ahead file only when the
   * table and the MANIFEST are synced. The call itself may end seconds later, since it also waits
   * for a running compaction.
   */
  async #flush(isNeeded = false): Promise<boolean> {
    try {
      if (!isNeeded && !(await hasRoomToFlush(this.#directory))) return false;
      const before = new Set((await readdir(this.#directory)).filter((name) => /^\d+\.log$/u.test(name)));
      const ended = this.#database.compactRange(AFTER_ALL_KEYS, AFTER_ALL_KEYS).then(() => true);
      for (;;) {
        const hasEnded = await Promise.race([ended, delay(FLUSH_LOOK_MS, false)]);
        if (!(await readdir(this.#directory)).some((name) => before.has(name))) return true;
        if (hasEnded) return false;
      }
    } catch {
      // The next read or write meets the same error, and reports it.
      return false;
    }
  }

  scanOpened(range: KeyBounds, visit: RecordVisitor): Promise<boolean> {
    return scanTables(this.#directory, range, visit);
  }

  schedule(task: () => void): void {
    queueMicrotask(task);
  }

  now(): number {
    return performance.now();
  }

  async close(): Promise<void> {
    this.#spare.length = 0;
    await this.#database.close();
  }
}

/** Methods of a chained batch in abstract-level's "private API for implementors". */
interface NativeBatch {
  _put(key: Bytes, value: Bytes): void;
  _del(key: Bytes): void;
  _write(options: { readonly sync: boolean }): Promise<void>;
  _clear(): void;
  close(): Promise<void>;
}

/**
 * LevelBatch fills a native batch, which it returns to `spare` after the write. classic-level frees
 * a native batch only in a full collection, and V8 does not know its size. So a new batch for each
 * write would keep hundreds of megabytes. LevelBatch calls the private methods of the batch, since
 * the public methods allow only one write. So package.json pins the version of classic-level. The
 * public `batch(array)` frees its memory at once, but takes about a quarter more CPU time.
 */
class LevelBatch implements EngineBatch {
  readonly #database: Database;
  readonly #spare: NativeBatch[];
  readonly #guard: ShortageGuard;
  readonly #queue: SerialQueue;
  readonly #batch: NativeBatch;
  #bytes = 0;

  constructor(database: Database, spare: NativeBatch[], guard: ShortageGuard, queue: SerialQueue) {
    this.#database = database;
    this.#spare = spare;
    this.#queue = queue;
    this.#guard = guard;
    this.#batch = spare.pop() ?? (database.batch() as unknown as NativeBatch);
  }

  put(key: Bytes, value: Bytes): void {
    this.#batch._put(key, value);
    this.#bytes += key.length + value.length;
  }

  delete(key: Bytes): void {
    this.#batch._del(key);
    this.#bytes += key.length;
  }

  /**
   * Writes the batch and always syncs it, even if no commit asked for it. When LevelDB switches to
   * a new write-ahead file, it does not sync the old one. So a synced batch in the new file could
   * survive an unsynced earlier one: a gap after a power failure. With every batch synced, only the
   * last one can be torn, and invalid data before it is damage.
   */
  write(_sync: boolean, callback: (error: Error | null) => void): void {
    this.#queue
      .run(() => this.#write())
      .then(
        () => callback(null),
        (error: unknown) => callback(writeErrorOf(error)),
      );
  }

  discard(): void {
    // Closing a batch cannot fail.
    void this.#batch.close();
  }

  async #write(): Promise<void> {
    await this.#guard.outlast(() => {
      // The native code does not check this.
      if (this.#database.status !== 'open') throw new Error('the database is not open');
      return this.#batch._write({ sync: true });
    }, lacksWriteAheadFile);
    this.#batch._clear();
    if (this.#bytes <= MAX_SPARE_BYTES) this.#spare.push(this.#batch);
    else await this.#batch.close();
  }
}

/**
 * LevelDB skips a table that it cannot open, and reports that only at the end of the range. So the
 * records of an iterator that has failed may have gaps.
 */
class LevelIterator implements EngineIterator {
  readonly #iterator;

  constructor(database: Database, snapshot: Snapshot, range: EngineRange) {
    this.#iterator = database.iterator({
      gte: range.from,
      lt: range.to,
      reverse: range.reverse === true,
      values: range.keysOnly !== true,
      // Long scans should not evict the blocks of hot keys from the cache.
      fillCache: false,
      highWaterMarkBytes: FETCH_BYTES,
      keyEncoding: 'view',
      valueEncoding: 'view',
      snapshot,
    });
  }

  async next(records: number): Promise<readonly EngineRecord[]> {
    try {
      return await this.#iterator.nextv(records);
    } catch (error) {
      throw unreadable(error);
    }
  }

  seek(key: Bytes): void {
    this.#iterator.seek(key);
  }

  async close(): Promise<void> {
    await this.#iterator.close();
  }
}
