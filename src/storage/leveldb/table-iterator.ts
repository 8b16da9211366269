/**
 * TableIterator reads a long range from LevelDB's table files, as a start does (table-scan.ts). It
 * is only a cheaper way to the records of LevelDB's own iterator, and leaves the work to that one
 * whenever the tables cannot be opened or read. LevelDB's iterator then reports what is wrong.
 */
import { KvorumError } from '../../errors.ts';
import type { EngineIterator, EngineRecord } from '../engine.ts';
import { keyAfter, type KeyBounds } from '../keys.ts';
import { readLiveFiles } from './leveldb-manifest.ts';
import { mergeTables, openTables, type OpenTable } from './table-scan.ts';

/** Bytes of the records of one step, which share their memory. */
const STEP_BYTES = 256 * 1024;
/** With smaller tables, the flush costs more than it saves. */
const MIN_BYTES = 4 * 1024 * 1024;
/**
 * Limits the descriptors of all iterators of a database, which may stay open for minutes. They must
 * fit into the share of the store (open-files.ts). So many tables have about 1 GiB.
 */
export const MAX_OPEN_TABLES = 256;

export class TableIterator implements EngineIterator {
  readonly #range: KeyBounds;
  readonly #fallback: EngineIterator;
  /** Shared by the iterators of a database. */
  readonly #descriptors: { free: number };
  readonly #tables: OpenTable[] = [];
  #readsTables = false;
  /** First key that was not returned yet. */
  #from: Uint8Array;
  /** Continues the scan, which waits between two steps. Null before the first, and after a seek. */
  #continue: (() => void) | null = null;
  #step = { count: 0, ...Promise.withResolvers<EngineRecord[]>() };
  /** The opening, or the last step. Never rejects. */
  #work: Promise<unknown> = Promise.resolve();
  #closed: Promise<void> | null = null;

  constructor(range: KeyBounds, fallback: EngineIterator, descriptors: { free: number }) {
    this.#range = range;
    this.#from = range.from;
    this.#fallback = fallback;
    this.#descriptors = descriptors;
  }

  async isWorthOpening(directory: string): Promise<boolean> {
    const { keys } = await readLiveFiles(directory);
    return keys.length < this.#descriptors.free && keys.reduce((bytes, { size }) => bytes + size, 0) >= MIN_BYTES;
  }

  /** Opens the tables, which must have the same records as the other iterator now. */
  async open(directory: string): Promise<void> {
    this.#readsTables = await openTables(directory, this.#range, this.#tables);
    this.#descriptors.free -= this.#tables.length;
    if (!this.#readsTables) await this.#closeTables();
  }

  /** Lets the first step wait for `opening`, which may or may not call `open`. */
  after(opening: Promise<void>): this {
    this.#work = Promise.allSettled([opening]);
    return this;
  }

  next(count: number): Promise<readonly EngineRecord[]> {
    if (this.#closed !== null) return Promise.reject(new KvorumError('ERR_CLOSED', 'the iterator is closed'));
    const records = this.#work.then(() => (this.#readsTables ? this.#nextOfTables(count) : this.#fallback.next(count)));
    this.#work = Promise.allSettled([records]);
    return records;
  }

  async #nextOfTables(count: number): Promise<readonly EngineRecord[]> {
    this.#step = { count, ...Promise.withResolvers<EngineRecord[]>() };
    if (this.#continue === null) this.#scan().catch((error: unknown) => this.#step.reject(error));
    else this.#continue();
    try {
      const records = await this.#step.promise;
      if (records.length > 0) this.#from = keyAfter(records.at(-1)![0]);
      return records;
    } catch {
      this.#readsTables = false;
      this.#fallback.seek(this.#from);
      return await this.#fallback.next(count);
    }
  }

  async #scan(): Promise<void> {
    let records: EngineRecord[] = [];
    let memory: ArrayBufferLike;
    let used = 0;
    const copy = (bytes: Uint8Array): Uint8Array => {
      const view = new Uint8Array(memory, used, bytes.length);
      view.set(bytes);
      used += bytes.length;
      return view;
    };
    await mergeTables(this.#tables, { from: this.#from, to: this.#range.to }, (key, value) => {
      if (records.length === 0) [memory, used] = [Buffer.allocUnsafeSlow(STEP_BYTES).buffer, 0];
      const fits = used + key.length + value.length <= STEP_BYTES;
      records.push(fits ? [copy(key), copy(value)] : [new Uint8Array(key), new Uint8Array(value)]);
      if (fits && records.length < this.#step.count) return undefined;
      this.#step.resolve(records);
      records = [];
      // A scan that is never continued holds nothing but memory.
      return new Promise<void>((resolve) => (this.#continue = resolve));
    });
    this.#step.resolve(records);
    this.#continue = () => this.#step.resolve([]);
  }

  seek(key: Uint8Array): void {
    this.#fallback.seek(key);
    this.#from = key;
    this.#continue = null;
  }

  close(): Promise<void> {
    return (this.#closed ??= this.#close());
  }

  async #close(): Promise<void> {
    await this.#work;
    await Promise.all([this.#fallback.close(), this.#closeTables()]);
  }

  async #closeTables(): Promise<void> {
    this.#descriptors.free += this.#tables.length;
    for (const { file } of this.#tables.splice(0)) await file.close();
  }
}
