/** Steps through the records of a LevelDB table in a range of keys, and reads the file in parts. */
import type { FileHandle } from 'node:fs/promises';
import { Damage, readInto } from '../file-check/checked-file.ts';
import { TRAILER_BYTES, contentsOf, readIndex } from '../file-check/table-check.ts';
import type { KeyBounds } from '../keys.ts';
import { compareBytes } from '../../base/bytes.ts';
import { BlockCursor } from './block-cursor.ts';

/** Bytes that are read at once. More would leave the cache of the processor before their use. */
const PART_BYTES = 256 * 1024;

export class TableCursor {
  readonly #file: FileHandle;
  readonly #range: KeyBounds;
  readonly #index: BlockCursor;
  readonly #records = new BlockCursor();
  /** Consecutive bytes of the file, from `#partAt` on. */
  #part = new Uint8Array(PART_BYTES);
  #partAt = 0;
  #partLength = 0;
  /** A block of the range was opened. */
  #hasBegun = false;

  private constructor(file: FileHandle, range: KeyBounds, index: BlockCursor) {
    this.#file = file;
    this.#range = range;
    this.#index = index;
  }

  /** Opens a table at its first record of the range. Null if there is none. Throws `Damage`. */
  static async open(file: FileHandle, size: number, range: KeyBounds): Promise<TableCursor | null> {
    const index = new BlockCursor();
    index.open(await readIndex(file, size), size);
    const cursor = new TableCursor(file, range, index);
    return (await cursor.nextBlock()) ? cursor : null;
  }

  /** Key of the current record. The next step overwrites it. */
  get key(): Uint8Array {
    return this.#records.key;
  }

  /** False for a deletion. Throws `Damage` if the deletion has a value, so it was none. */
  get isPut(): boolean {
    if (this.#records.isPut) return true;
    if (this.value().length > 0) throw new Damage(this.#partAt, 'a deletion has a value');
    return false;
  }

  /** Returns the value of the current record, a view that `nextBlock` overwrites. */
  value(): Uint8Array {
    return this.#records.value();
  }

  /** Compares the current records: by key, and the newest one first. */
  compare(other: TableCursor): number {
    return compareBytes(this.key, other.key) || other.#records.sequence - this.#records.sequence;
  }

  /** Moves to the next record of the range in this block. False if there is none. */
  next(): boolean {
    return this.#records.advance() && this.#isBelowEnd();
  }

  /** Moves to the first record of the range after this block. False if there is none. */
  async nextBlock(): Promise<boolean> {
    while (this.#index.advance()) {
      // The index has a key for each block that is not below those in it.
      if (compareBytes(this.#index.key, this.#range.from) < 0) continue;
      const { offset, size } = this.#index.handle();
      const end = offset + size + TRAILER_BYTES;
      if (offset < this.#partAt || end > this.#partAt + this.#partLength) await this.#read(offset, end);
      const block = this.#part.subarray(offset - this.#partAt, end - this.#partAt);
      this.#records.open(contentsOf(block, offset), offset);
      const isFirst = !this.#hasBegun;
      this.#hasBegun = true;
      while (this.#records.advance()) {
        if (compareBytes(this.key, this.#range.from) >= 0) return this.#isBelowEnd();
        // Only the first block of the range can have keys below it.
        if (!isFirst) throw new Damage(offset, 'a key is out of order');
      }
    }
    return false;
  }

  /** False after the range. A damaged key must not end the scan: the index shows it. */
  #isBelowEnd(): boolean {
    if (compareBytes(this.key, this.#range.to) < 0) return true;
    if (compareBytes(this.key, this.#index.key) > 0) throw new Damage(this.#partAt, 'a key is out of order');
    return false;
  }

  /** Reads from an offset on, at least up to `end`. */
  async #read(offset: number, end: number): Promise<void> {
    if (end - offset > this.#part.length) this.#part = new Uint8Array(end - offset);
    this.#partAt = offset;
    this.#partLength = 0;
    while (offset + this.#partLength < end) {
      const at = offset + this.#partLength;
      const { bytesRead } = await readInto(this.#file, this.#part, this.#partLength, at);
      if (bytesRead === 0) throw new Damage(at, 'the file is shorter than it was');
      this.#partLength += bytesRead;
    }
  }
}
