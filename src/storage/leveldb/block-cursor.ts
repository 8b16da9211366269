/**
 * Steps through the records of a block of a LevelDB table (doc/table_format.md) without an object
 * for each.
 */
import { readU32LE, readU64LE } from '../bytes.ts';
import { Damage } from '../file-check/checked-file.ts';
import { KEY_SUFFIX_BYTES } from './leveldb-manifest.ts';

/** Lowest byte of a key's suffix. That of a deletion is 0. */
const PUT = 1;

export class BlockCursor {
  #block: Uint8Array = new Uint8Array(0);
  /** Place of the block in the file, for errors. */
  #offset = 0;
  /** The next record begins at `#at`, and the records end at `#end`. */
  #at = 0;
  #end = 0;
  /** The current key with its suffix. Each record has only what differs from the one before. */
  #keyBytes = new Uint8Array(64);
  #keyLength = 0;
  #valueAt = 0;
  /** Key of the current record. The next step overwrites it. */
  key: Uint8Array = this.#keyBytes.subarray(0, 0);

  /** Begins before the first record of a block. */
  open(block: Uint8Array, offset: number): void {
    const restarts = block.length < 4 ? Infinity : readU32LE(block, block.length - 4);
    this.#block = block;
    this.#offset = offset;
    this.#at = 0;
    this.#end = block.length - 4 * (restarts + 1);
    this.#keyLength = 0;
    if (this.#end < 0) this.#fail();
  }

  /** Moves to the next record. False at the end of the block. Throws `Damage`. */
  advance(): boolean {
    if (this.#at >= this.#end) return false;
    const shared = this.#varint();
    const unshared = this.#varint();
    const valueLength = this.#varint();
    const length = shared + unshared;
    const valueAt = this.#at + unshared;
    if (shared > this.#keyLength || length < KEY_SUFFIX_BYTES || valueAt + valueLength > this.#end) this.#fail();
    if (length > this.#keyBytes.length) {
      const larger = new Uint8Array(2 * length);
      larger.set(this.#keyBytes);
      this.#keyBytes = larger;
      this.key = larger.subarray(0, 0);
    }
    const bytes = this.#keyBytes;
    for (let from = this.#at, to = shared; to < length;) bytes[to++] = this.#block[from++] as number;
    // A damaged type must not count as a deletion, which would hide the record.
    if ((bytes[length - KEY_SUFFIX_BYTES] as number) > PUT) this.#fail();
    this.#keyLength = length;
    const keyLength = length - KEY_SUFFIX_BYTES;
    if (this.key.length !== keyLength) this.key = bytes.subarray(0, keyLength);
    this.#valueAt = valueAt;
    this.#at = valueAt + valueLength;
    return true;
  }

  /** False for a deletion. */
  get isPut(): boolean {
    return this.#keyBytes[this.#keyLength - KEY_SUFFIX_BYTES] === PUT;
  }

  /** Number of the write, with the type in the lowest byte. */
  get sequence(): number {
    return readU64LE(this.#keyBytes, this.#keyLength - KEY_SUFFIX_BYTES);
  }

  /** Returns the value of the current record, a view of the block. */
  value(): Uint8Array {
    return this.#block.subarray(this.#valueAt, this.#at);
  }

  /** Returns the place of a block, which is the value of the current record in an index. */
  handle(): { readonly offset: number; readonly size: number } {
    const end = this.#at;
    this.#at = this.#valueAt;
    const handle = { offset: this.#varint(), size: this.#varint() };
    this.#at = end;
    return handle;
  }

  #varint(): number {
    let value = this.#block[this.#at++] as number;
    if (value < 0x80) return value;
    value &= 0x7f;
    for (let scale = 0x80; scale < 2 ** 49; scale *= 0x80) {
      const byte = this.#block[this.#at++] as number;
      value += (byte & 0x7f) * scale;
      if (byte < 0x80) return value;
    }
    return this.#fail();
  }

  #fail(): never {
    throw new Damage(this.#offset, 'a block is malformed');
  }
}
