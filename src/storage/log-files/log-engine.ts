/**
 * LogEngine stores the Raft log and the small records of a node in files that only grow. An entry
 * is written once and never moved, unlike in LevelDB, whose compactions copy it.
 *
 * Memory holds the small records, and the place of each extent of log entries. A new file begins
 * with a checkpoint of the small records. So a file is needed only for the extents in it, and is
 * deleted when all of them are compacted and the files before it are gone. If few are left in the
 * oldest file, the checkpoint repeats them.
 *
 * The next file exists, still empty, once the newest one has its first record. So a start notices
 * if the newest file is missing or empty.
 */
import { invariant } from '../../errors.ts';
import { byteString } from '../bytes.ts';
import type { BatchEngine, EngineBatch, EngineRecord, LogSource } from '../engine.ts';
import { CHAIN_KEY, extentKey, keyExtent, KIND, type Extent } from '../keys.ts';
import { isShortage, readErrorOf } from '../shortage.ts';
import { fileName, type LogFileName, type LogFiles } from './log-files.ts';
import { RECORD_TYPE, encodeRecord, type Operation } from './log-record.ts';

export interface LogEngineOptions {
  readonly files: LogFiles;
  /** Returns a random number below 2^32. */
  readonly random: () => number;
  /** Runs a task soon, after the caller has returned. */
  readonly schedule: (task: () => void) => void;
  readonly now: () => number;
  /** The next batch begins a new file once the current one has this size. */
  readonly fileBytes: number;
  /** Files grow in steps of this size. A write into space that exists needs no new metadata. */
  readonly growBytes: number;
}

export interface LogFile extends LogFileName {
  /** End of the last record. */
  end: number;
  /** Size of the file, with the zeros behind the last record. */
  size: number;
  /** Bytes of the extents in it that are not deleted. */
  extentBytes: number;
}

interface Place {
  readonly file: LogFile;
  readonly at: number;
  readonly length: number;
}

/** Records that a scan has found, and the files that hold them. */
export class LogContent {
  /** Never empty. The last file gets the next batch. */
  readonly files: LogFile[] = [];
  /** The empty file after them, if there is one. */
  next: LogFile | null = null;
  /** Files that were deleted, and are back after a power failure. */
  outdated: readonly LogFileName[] = [];
  readonly small = new Map<string, EngineRecord>();
  /** In the order of their places. The keys are those of `keys.ts`, as strings of their bytes. */
  readonly extents = new Map<string, Place>();

  /** Applies the operations of one record. `valuesAt`: offsets of their values in the file. */
  apply(file: LogFile, operations: readonly Operation[], valuesAt: (operation: number) => number): void {
    for (const [i, [key, value]] of operations.entries()) {
      const name = byteString(key);
      if (!isExtent(key)) {
        if (value === null) this.small.delete(name);
        else this.small.set(name, [key, value]);
        continue;
      }
      const before = this.extents.get(name);
      if (before !== undefined) {
        before.file.extentBytes -= before.length;
        this.extents.delete(name);
      }
      if (value === null) continue;
      this.extents.set(name, { file, at: valuesAt(i), length: value.length });
      file.extentBytes += value.length;
    }
  }
}

export function isExtent(key: Uint8Array): boolean {
  return key[0] === KIND.entry;
}

/** The extents in a file are repeated if they are at most this part of a file. */
const FEW = 1 / 4;

export class LogEngine implements BatchEngine, LogSource {
  readonly nonce: number;
  readonly schedule: (task: () => void) => void;
  readonly now: () => number;
  readonly #options: LogEngineOptions;
  readonly #content: LogContent;
  readonly #zeros: Uint8Array;
  #isWriting = false;
  /** The next batch begins a new file. */
  #isFull: boolean;
  #nextFile: Promise<LogFile | null>;

  /** Use `openLogEngine` instead. */
  constructor(options: LogEngineOptions, content: LogContent) {
    this.#options = options;
    this.#content = content;
    this.nonce = options.random();
    this.schedule = options.schedule;
    this.now = options.now;
    this.#zeros = new Uint8Array(options.growBytes);
    this.#nextFile = Promise.resolve(content.next);
    // Without log entries, as on an agent, each start drops what was overwritten or deleted.
    this.#isFull = content.extents.size === 0 && (content.files.at(-1) as LogFile).end > 0;
  }

  /** The files in use. The records before `end` are on disk. */
  get files(): readonly Readonly<LogFile>[] {
    return this.#content.files;
  }

  /** Returns the value of a small record. */
  get(key: Uint8Array): Uint8Array | undefined {
    return this.#content.small.get(byteString(key))?.[1];
  }

  smallRecords(): readonly EngineRecord[] {
    return [...this.#content.small.values()].sort(([one], [other]) => Buffer.compare(one, other));
  }

  extents(): readonly Extent[] {
    return [...this.#content.extents.keys()].sort().map((name) => keyExtent(Buffer.from(name, 'latin1')));
  }

  read(extent: Extent): Uint8Array | undefined {
    const place = this.#content.extents.get(byteString(extentKey(extent)));
    return place === undefined ? undefined : this.#read(place);
  }

  batch(): EngineBatch {
    const operations: Operation[] = [];
    return {
      put: (key, value) => void operations.push([key, value]),
      delete: (key) => void operations.push([key, null]),
      write: (_sync, callback) => this.#write(operations, callback),
    };
  }

  async close(): Promise<void> {
    await this.#nextFile;
    await this.#options.files.close();
  }

  #read({ file, at, length }: Place): Uint8Array {
    try {
      return this.#options.files.read(file, at, length);
    } catch (error) {
      throw readErrorOf(fileName(file), error);
    }
  }

  /** Every batch is synced: only the last one can be incomplete after a power failure. */
  #write(operations: readonly Operation[], callback: (error: Error | null) => void): void {
    invariant(!this.#isWriting, 'a batch is in flight already');
    invariant(operations[0]?.[0] === CHAIN_KEY, 'a batch begins with the chain record');
    this.#isWriting = true;
    const newest = this.#content.files.at(-1) as LogFile;
    if (!this.#isFull && newest.end < this.#options.fileBytes) {
      this.#writeTo(newest, operations, callback);
      return;
    }
    this.#isFull = false;
    this.#nextFile
      .then((prepared) => {
        const file = prepared ?? newFile(newest.number + 1, this.#options.random());
        this.#content.files.push(file);
        this.#writeTo(file, operations, callback);
      })
      // An entry that the new file repeats cannot be read.
      .catch((error: unknown) => callback(error instanceof Error ? error : new Error(String(error))));
  }

  #writeTo(file: LogFile, operations: readonly Operation[], callback: (error: Error | null) => void): void {
    const isFirst = file.end === 0;
    // The chain record stays in front, where the scan reads it.
    const [chain, ...changes] = operations as [Operation, ...Operation[]];
    const all = isFirst ? [chain, ...this.#checkpoint(), ...changes] : operations;
    const record = encodeRecord(file.mark, isFirst ? RECORD_TYPE.checkpoint : RECORD_TYPE.changes, all);
    const parts = [...record.parts];
    const start = file.end;
    const end = start + record.length;
    if (end > file.size) {
      const { growBytes } = this.#options;
      file.size = Math.ceil(end / growBytes) * growBytes;
      if (file.size > end) parts.push(this.#zeros.subarray(0, file.size - end));
    }
    this.#options.files.write(file, start, parts, (error) => {
      this.#isWriting = false;
      if (error === null) {
        file.end = end;
        this.#content.apply(file, all, (i) => start + (record.valuesAt[i] as number));
        this.#removeUnused();
        if (isFirst) this.#prepareNext(file);
      }
      callback(error);
    });
  }

  #prepareNext({ number }: LogFile): void {
    const next = newFile(number + 1, this.#options.random());
    this.#nextFile = this.#options.files.create(next).then(
      () => next,
      // The first write creates the same file again, and reports the error.
      () => next,
    );
  }

  /** Returns the small records, and the extents of old files that have few left. */
  #checkpoint(): readonly Operation[] {
    const { small, extents, files } = this.#content;
    const operations: Operation[] = [...small.values()].filter(([key]) => key[0] !== KIND.chain);
    let bytes = 0;
    const sparse = new Set<LogFile>();
    for (const file of files.slice(0, -1)) {
      bytes += file.extentBytes;
      if (bytes > this.#options.fileBytes * FEW) break;
      sparse.add(file);
    }
    for (const [name, place] of extents) {
      if (!sparse.has(place.file)) break;
      try {
        operations.push([Buffer.from(name, 'latin1'), this.#read(place)]);
      } catch (error) {
        if (!isShortage(error)) throw error;
        // The old file stays until the next checkpoint.
        break;
      }
    }
    return operations;
  }

  #removeUnused(): void {
    const { files, outdated } = this.#content;
    for (const file of outdated) this.#options.files.remove(file);
    this.#content.outdated = [];
    while (files.length > 1 && files[0]?.extentBytes === 0) this.#options.files.remove(files.shift() as LogFile);
  }
}

export function newFile(number: number, random: number): LogFile {
  // Zeros follow the last record, so no record may begin with them.
  return { number, mark: Math.max(random, 1), end: 0, size: 0, extentBytes: 0 };
}
