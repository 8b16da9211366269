/**
 * RecordQueue holds state records until they are flushed, oldest first. It copies them into slabs
 * and creates no object for a record. Objects that wait for a flush would survive the young
 * generation, and collecting them would cost more than writing the records.
 *
 *     key length u32 · value length u32 · key in the database · room for the header · value
 */
import { bisect } from '../base/bisect.ts';
import { freeBuffer } from '../base/free-buffer.ts';
import { readU32LE, writeU32LE } from './bytes.ts';
import { STATE_PREFIX_BYTES } from './keys.ts';
import { RECORD_HEADER_BYTES } from './record.ts';

const SLAB_BYTES = 16 * 1024;
/** A larger record gets memory of its own, so that little of a slab stays unused. */
const MAX_SHARED_BYTES = SLAB_BYTES / 4;
/** Empty slabs that are kept: enough for the records of two flushes. */
const MAX_SPARE_SLABS = 128;
const FREED = 0xdb;
const KEY_AT = 8;
const OWN_KEY_AT = KEY_AT + STATE_PREFIX_BYTES;

export class RecordQueue {
  #slab: Buffer = Buffer.alloc(0);
  #used = 0;
  /** Earlier slabs, oldest first, each with the number of the first record after it. */
  readonly #full: { readonly slab: Buffer; readonly end: number }[] = [];
  readonly #spare: Buffer[] = [];
  /** Memory of large records, by their numbers, unless `find` has returned a view of it. */
  readonly #owned = new Map<number, Buffer>();
  /** Slab and offset of each record. */
  #slabs: Buffer[] = [];
  #offsets: number[] = [];
  /** Number of the first record. Records are numbered from 0. */
  #first = 0;

  get size(): number {
    return this.#offsets.length;
  }

  /** Number of the next record. */
  get end(): number {
    return this.#first + this.#offsets.length;
  }

  /** Copies a record. `prefix`: the bytes in front of its key in the database. */
  push(prefix: Uint8Array, key: Uint8Array, value: Uint8Array): void {
    const valueAt = OWN_KEY_AT + key.length + RECORD_HEADER_BYTES;
    const bytes = valueAt + value.length;
    const isShared = bytes <= MAX_SHARED_BYTES;
    if (isShared && this.#used + bytes > this.#slab.length) {
      if (this.#used > 0) this.#full.push({ slab: this.#slab, end: this.end });
      this.#slab = this.#spare.pop() ?? Buffer.allocUnsafeSlow(SLAB_BYTES);
      this.#used = 0;
    }
    const slab = isShared ? this.#slab : Buffer.allocUnsafeSlow(bytes);
    const at = isShared ? this.#used : 0;
    if (isShared) this.#used += bytes;
    else this.#owned.set(this.end, slab);
    writeU32LE(slab, at, key.length);
    writeU32LE(slab, at + 4, value.length);
    slab.set(prefix, at + KEY_AT);
    slab.set(key, at + OWN_KEY_AT);
    // A layout version of 0 says that the header is not written yet.
    slab[at + valueAt - 1] = 0;
    slab.set(value, at + valueAt);
    this.#slabs.push(slab);
    this.#offsets.push(at);
  }

  /** Whether a key is greater than the last key of the queue, if there is one. */
  isAfterLast(key: Uint8Array): boolean {
    return this.size === 0 || this.#compare(this.size - 1, key) < 0;
  }

  /** Returns the value of a key, which stays valid. The keys must be in ascending order. */
  find(key: Uint8Array): Uint8Array | undefined {
    const count = this.#offsets.length;
    // Most keys that are not in the queue are older than all of its keys.
    if (count === 0 || this.#compare(0, key) > 0) return undefined;
    const place = bisect(0, count, (at) => this.#compare(at, key) < 0);
    if (place === count || this.#compare(place, key) !== 0) return undefined;
    const value = this.record(this.#first + place).subarray(RECORD_HEADER_BYTES);
    if (value.length <= MAX_SHARED_BYTES) return Buffer.from(value);
    this.#owned.delete(this.#first + place);
    return value;
  }

  /** Returns the key in the database of a record, as a view. */
  key(number: number): Uint8Array {
    const slab = this.#slabs[number - this.#first]!;
    const at = this.#offsets[number - this.#first]!;
    return slab.subarray(at + KEY_AT, at + OWN_KEY_AT + readU32LE(slab, at));
  }

  /** Returns a view of the value of a record, behind the room for its header. */
  record(number: number): Uint8Array {
    const slab = this.#slabs[number - this.#first]!;
    const at = this.#offsets[number - this.#first]!;
    const from = at + OWN_KEY_AT + readU32LE(slab, at);
    return slab.subarray(from, from + RECORD_HEADER_BYTES + readU32LE(slab, at + 4));
  }

  /** Drops the records with lower numbers. Their views must not be used afterwards. */
  dropBefore(number: number): void {
    if (number === this.#first) return;
    this.#slabs = this.#slabs.slice(number - this.#first);
    this.#offsets = this.#offsets.slice(number - this.#first);
    this.#first = number;
    for (const [owner, memory] of this.#owned) {
      if (owner >= number) break;
      this.#owned.delete(owner);
      freeBuffer(memory);
    }
    while ((this.#full[0]?.end ?? Infinity) <= number) {
      const { slab } = this.#full.shift()!;
      // A view that outlives its record is wrong at once, and not only under load.
      slab.fill(FREED);
      if (this.#spare.length < MAX_SPARE_SLABS) this.#spare.push(slab);
    }
  }

  /** Compares the key at a position of the queue with `key`, like `compareBytes`. */
  #compare(position: number, key: Uint8Array): number {
    const slab = this.#slabs[position]!;
    const at = this.#offsets[position]!;
    const length = readU32LE(slab, at);
    const shared = Math.min(length, key.length);
    for (let i = 0; i < shared; i++) {
      const difference = slab[at + OWN_KEY_AT + i]! - key[i]!;
      if (difference !== 0) return difference;
    }
    return length - key.length;
  }
}
