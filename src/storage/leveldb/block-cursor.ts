/**
 * Steps through the records of a block of a LevelDB table (doc/table_format.md) without an object
 * for each.
 */
import { readU32LE, readU64LE } from '../bytes.ts';
import { FieldReader, type Handle } from './field-reader.ts';
import { KEY_SUFFIX_BYTES } from './leveldb-manifest.ts';

/** Lowest byte of a key's suffix. That of a deletion is 0. */
const PUT = 1;

export class BlockCursor {
  #block: Uint8Array = new Uint8Array(0);
  /** Stands at the next record. The records end at `#end`. */
  #fields = FieldReader.ofBlock(this.#block, 0);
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
    this.#fields = FieldReader.ofBlock(block, offset);
    this.#end = block.length - 4 * (restarts + 1);
    this.#keyLength = 0;
    if (this.#end < 0) this.#fail();
  }

  /** Moves to the next record. False at the end of the block. Throws `Damage`. */
  advance(): boolean {
    if (!this.advanceToAnyKey()) return false;
    const keyLength = this.#keyLength - KEY_SUFFIX_BYTES;
    // A damaged type must not count as a deletion, which would hide the record.
    if (keyLength < 0 || this.#keyBytes[keyLength]! > PUT) this.#fail();
    if (this.key.length !== keyLength) this.key = this.#keyBytes.subarray(0, keyLength);
    return true;
  }

  /** Like `advance`, but accepts keys without a suffix, as in a meta index. Use `wholeKey` then. */
  advanceToAnyKey(): boolean {
    if (this.#fields.at >= this.#end) return false;
    const shared = this.#fields.varint();
    const unshared = this.#fields.varint();
    const valueLength = this.#fields.varint();
    const length = shared + unshared;
    const valueAt = this.#fields.at + unshared;
    if (shared > this.#keyLength || valueAt + valueLength > this.#end) this.#fail();
    if (length > this.#keyBytes.length) {
      const larger = new Uint8Array(2 * length);
      larger.set(this.#keyBytes);
      this.#keyBytes = larger;
      this.key = larger.subarray(0, 0);
    }
    const bytes = this.#keyBytes;
    for (let from = this.#fields.at, to = shared; to < length;) bytes[to++] = this.#block[from++] as number;
    this.#keyLength = length;
    this.#valueAt = valueAt;
    this.#fields.at = valueAt + valueLength;
    return true;
  }

  /** Returns a copy of the current key with its suffix. */
  wholeKey(): Uint8Array {
    return Buffer.from(this.#keyBytes.subarray(0, this.#keyLength));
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
    return this.#block.subarray(this.#valueAt, this.#fields.at);
  }

  /** Returns the place of a block, which is the value of the current record in an index. */
  handle(): Handle {
    const end = this.#fields.at;
    this.#fields.at = this.#valueAt;
    const handle = this.#fields.handle();
    this.#fields.at = end;
    return handle;
  }

  #fail(): never {
    throw this.#fields.malformed();
  }
}
