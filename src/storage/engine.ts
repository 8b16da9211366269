/**
 * The engines below the store. `Engine` is the ordered key-value database of the state: LevelDB, or
 * its imitation in memory. The log has files of its own (log-files/), which share only
 * `BatchEngine` with it. The rest of storage/ (write queue, log, state, snapshots) is the same code
 * on disk and in memory, so the simulator runs the code that ships.
 */

import type { Extent, KeyBounds } from './keys.ts';

export type EngineRecord = readonly [key: Uint8Array, value: Uint8Array];

/** Must not keep the arrays. If it returns a promise, the next record waits for that. */
export type RecordVisitor = (key: Uint8Array, value: Uint8Array) => void | Promise<void>;

export interface EngineBatch {
  /** The engine of a state copies key and value at once. That of log files may keep them. */
  put(key: Uint8Array, value: Uint8Array): void;
  delete(key: Uint8Array): void;
  /** Writes the batch atomically. Calls `callback` exactly once, never before this returns. */
  write(sync: boolean, callback: (error: Error | null) => void): void;
  /** Frees a batch that is never written. Absent if the collector frees it. */
  discard?(): void;
}

export interface EngineRange extends KeyBounds {
  readonly reverse?: boolean;
  /** Returns empty values. */
  readonly keysOnly?: boolean;
  /** The caller reads all of a range that may be large, so a slower beginning pays. */
  readonly isLong?: boolean;
}

/** An iterator over the data as of its creation, however long it is kept. */
export interface EngineIterator {
  /**
   * Returns up to `records` records, or fewer at about `bytes` (fixed by the engine). Returns none
   * only at the end.
   */
  next(records: number): Promise<readonly EngineRecord[]>;
  /** Continues with the first key of the range that is not below `key`. */
  seek(key: Uint8Array): void;
  close(): Promise<void>;
}

export interface EngineReader {
  get(key: Uint8Array): Uint8Array | undefined;
  iterate(range: EngineRange): EngineIterator;
}

/** Takes the batches of a `WriteQueue`. */
export interface BatchEngine {
  batch(): EngineBatch;
  /**
   * Moves all written batches from the write-ahead files into tables, and deletes those files.
   * Returns false if that has failed, or if the disk is nearly full and the flush is not needed.
   * Absent if the engine has no such files.
   */
  flush?(isNeeded?: boolean): Promise<boolean>;
  /** The engine frees space with each batch, and has more to free. */
  readonly wantsBatch?: boolean;
  /** Runs `task` soon, after the caller has returned. */
  schedule(task: () => void): void;
  /** Monotonic milliseconds, for statistics only. */
  now(): number;
  /** Differs between processes that opened the same data. */
  readonly nonce: number;
  close(): Promise<void>;
}

export interface Engine extends BatchEngine, EngineReader {
  /** Runs `read` on a snapshot: all its reads and iterators show the data of one moment. */
  withSnapshot<T>(read: (reader: EngineReader) => T): T;
  /**
   * Visits the records of a range that were there when the engine was opened or flushed, in key
   * order. Faster than an iterator. Returns false if nothing was visited: then an iterator has to
   * be used.
   */
  scanOpened?(range: KeyBounds, visit: RecordVisitor): Promise<boolean>;
  /** Records that a spare database has left out. They must be put before it is installed. */
  deferredRecords?(): Iterable<EngineRecord>;
}

/** Reads the log: from its files, or in data format 2 from LevelDB. */
export interface LogSource {
  /** Returns all records but the extents, in key order. Called once, at the opening. */
  smallRecords(): readonly EngineRecord[];
  /** Returns the stored extents in the order of their indexes. Called once, at the opening. */
  extents(): readonly Extent[];
  /** Returns the encoded entries of an extent; undefined if it is not stored. */
  read(extent: Extent): Uint8Array | undefined;
}

/** Returns all records of a range, which must be small. */
export async function collect(engine: Engine, range: EngineRange): Promise<EngineRecord[]> {
  const iterator = engine.iterate(range);
  const all: EngineRecord[] = [];
  try {
    for (;;) {
      const records = await iterator.next(1000);
      if (records.length === 0) return all;
      all.push(...records);
    }
  } finally {
    await iterator.close();
  }
}

/** Returns the first record of a range (the last one with `reverse`). */
export async function firstOf(engine: Engine, range: EngineRange): Promise<EngineRecord | undefined> {
  const iterator = engine.iterate(range);
  try {
    return (await iterator.next(1))[0];
  } finally {
    await iterator.close();
  }
}
