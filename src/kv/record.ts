/**
 * History records on disk, one for each write.
 *
 * The state key is `h`, revision (u64), sub-operation (u32), big-endian, so key order is the order
 * of writes. The record contains its key and a checksum of its own, because storage keeps whatever
 * bytes it is given.
 *
 * ```
 * u8 format · u32 checksum · u8 flags · varint modRevision − createRevision · varint version
 * · varint key length · [varint lease length] · [varint content type length]
 * · [varint author length] · key · lease · content type · author · value
 * ```
 *
 * Format 2 has an author, format 1 has none. So versions that do not know authors report a later
 * format, and no damage.
 *
 * The checksum is XXH32 of all after it, seeded with revision and sub-operation. So a record in the
 * place of another one fails the check. The head is all before the value. Its hash stands for the
 * record in the sum of the state, and includes the checksum, and with it the value.
 */
import { readU32BE, readVarint, writeU32BE } from '../base/bytes.ts';
import { KvorumError, invariant } from '../errors.ts';
import { xxh32 } from '../base/xxh32.ts';
import { bytesToKey, writeKey } from './keys.ts';
import type { ByteKey } from './types.ts';

const FORMAT = 1;
const FORMAT_WITH_AUTHOR = 2;
const HISTORY = 0x68;
export const HISTORY_KEY_BYTES = 13;

const FLAG_TOMBSTONE = 1;
const FLAG_LEASE = 2;
const FLAG_CONTENT_TYPE = 4;
/** Repeats what the format says, since the checksum does not cover the format. */
const FLAG_AUTHOR = 8;
const KNOWN_FLAGS = FLAG_TOMBSTONE | FLAG_LEASE | FLAG_CONTENT_TYPE | FLAG_AUTHOR;

const CHECKED_FROM = 5;
/** Format, checksum, flags, two varints of up to 8 bytes, four lengths of up to 5. */
const MAX_HEAD_BYTES = 6 + 2 * 8 + 4 * 5;
/**
 * Size of the slabs that records are cut from. An allocation of 300 bytes takes ten times as long
 * as a view of a slab (1.2 µs against 0.1 µs).
 */
const SLAB_BYTES = 16 * 1024;
/** Limits the memory that a writer keeps for the next large record. */
const MAX_SPARE_BYTES = 2 * 1024 * 1024;
const EMPTY: Uint8Array = new Uint8Array(0);
const EMPTY_VIEW: DataView = new DataView(EMPTY.buffer);

const encoder = new TextEncoder();
const decoder = new TextDecoder();

/** State key of a write. */
export function historyKey(revision: number, subOperation: number): Uint8Array {
  const key = new Uint8Array(HISTORY_KEY_BYTES);
  key[0] = HISTORY;
  writeU32BE(key, 1, Math.floor(revision / 0x1_0000_0000));
  writeU32BE(key, 5, revision);
  writeU32BE(key, 9, subOperation);
  return key;
}

/** Whether a state key belongs to a history record. */
export function isHistoryKey(key: Uint8Array): boolean {
  return key.length === HISTORY_KEY_BYTES && key[0] === HISTORY;
}

export function historyKeyRevision(key: Uint8Array): number {
  return readU32BE(key, 1) * 0x1_0000_0000 + readU32BE(key, 5);
}

export function historyKeySubOperation(key: Uint8Array): number {
  return readU32BE(key, 9);
}

/**
 * Content of a history record. A tombstone has version 0, createRevision = modRevision, no lease,
 * no content type and an empty value.
 */
export interface HistoryRecord {
  readonly revision: number;
  readonly subOperation: number;
  readonly key: ByteKey;
  readonly createRevision: number;
  readonly version: number;
  readonly lease: string | null;
  readonly contentType: string | null;
  /** Principal that wrote this version; null if unknown. */
  readonly author: string | null;
  readonly value: Uint8Array;
}

/** Encodes a text that is mostly the same as before. */
class RepeatedText {
  #text = '';
  #bytes: Uint8Array = EMPTY;

  encode(text: string): Uint8Array {
    if (text !== this.#text) {
      this.#text = text;
      this.#bytes = encoder.encode(text);
    }
    return this.#bytes;
  }
}

/** Encodes records. `checksum` and `headHash` are those of the last one. */
export class RecordWriter {
  checksum = 0;
  headHash = 0;
  #slab: Uint8Array = EMPTY;
  #view = new DataView(EMPTY.buffer);
  #used = 0;
  /** Start of the last record in the slab; `#used` if the last record has memory of its own. */
  #lastStart = 0;
  /** Memory of the last record if that is its own, and such memory that `reuseLast` has freed. */
  #last: Uint8Array = EMPTY;
  #spare: Uint8Array = EMPTY;
  readonly #leases = new RepeatedText();
  readonly #contentTypes = new RepeatedText();
  readonly #authors = new RepeatedText();

  /** Returns new bytes, which the caller may keep unless it calls `reuseLast`. */
  encode(record: HistoryRecord): Uint8Array {
    const { key, lease, contentType, author, value } = record;
    const leaseBytes = lease === null ? EMPTY : this.#leases.encode(lease);
    const typeBytes = contentType === null ? EMPTY : this.#contentTypes.encode(contentType);
    const authorBytes = author === null ? EMPTY : this.#authors.encode(author);
    const bound =
      MAX_HEAD_BYTES + key.length + leaseBytes.length + typeBytes.length + authorBytes.length + value.length;
    let bytes = this.#slab;
    let view = this.#view;
    let start = this.#used;
    this.#last = EMPTY;
    if (bound > SLAB_BYTES / 4) {
      bytes = this.#last = bound <= this.#spare.length ? this.#spare : new Uint8Array(bound);
      this.#spare = EMPTY;
      view = new DataView(bytes.buffer);
      start = 0;
    } else if (start + bound > bytes.length) {
      bytes = this.#slab = new Uint8Array(SLAB_BYTES);
      view = this.#view = new DataView(bytes.buffer);
      start = 0;
    }

    let at = start;
    bytes[at] = author === null ? FORMAT : FORMAT_WITH_AUTHOR;
    at += CHECKED_FROM;
    bytes[at++] =
      (record.version === 0 ? FLAG_TOMBSTONE : 0) |
      (lease === null ? 0 : FLAG_LEASE) |
      (contentType === null ? 0 : FLAG_CONTENT_TYPE) |
      (author === null ? 0 : FLAG_AUTHOR);
    at = writeVarint(bytes, at, record.revision - record.createRevision);
    at = writeVarint(bytes, at, record.version);
    at = writeVarint(bytes, at, key.length);
    if (lease !== null) at = writeVarint(bytes, at, leaseBytes.length);
    if (contentType !== null) at = writeVarint(bytes, at, typeBytes.length);
    if (author !== null) at = writeVarint(bytes, at, authorBytes.length);
    at = writeKey(key, bytes, at);
    if (lease !== null) {
      bytes.set(leaseBytes, at);
      at += leaseBytes.length;
    }
    if (contentType !== null) {
      bytes.set(typeBytes, at);
      at += typeBytes.length;
    }
    if (author !== null) {
      bytes.set(authorBytes, at);
      at += authorBytes.length;
    }
    bytes.set(value, at);
    at += value.length;

    this.checksum = xxh32(view, start + CHECKED_FROM, at, checksumSeed(record.revision, record.subOperation));
    writeU32BE(bytes, start + 1, this.checksum);
    this.headHash = headHashOf(view, start, at - value.length, record.revision, record.subOperation);
    this.#lastStart = bytes === this.#slab ? start : this.#used;
    if (bytes === this.#slab) this.#used = at;
    return bytes.subarray(start, at);
  }

  /** Lets the next record overwrite the last one, which the caller has copied. */
  reuseLast(): void {
    this.#used = this.#lastStart;
    if (this.#last !== EMPTY && this.#last.length <= MAX_SPARE_BYTES) this.#spare = this.#last;
    this.#last = EMPTY;
  }
}

/**
 * Decodes records. `read` checks a record and finds its parts; the getters decode single parts. The
 * reader is reused, so no object is created for parts that are not needed.
 */
export class RecordReader {
  #bytes = EMPTY;
  /** The whole memory of the last record. At a start, many records share it. */
  #view = EMPTY_VIEW;
  #flags = 0;
  readonly #position = { at: 0 };
  #revision = 0;
  #subOperation = 0;
  #createRevision = 0;
  #version = 0;
  #keyStart = 0;
  #leaseStart = 0;
  #typeStart = 0;
  #authorStart = 0;
  #valueStart = 0;
  #contentType = '';

  /**
   * Throws ERR_CORRUPT for a record that is damaged, malformed or in the place of another one,
   * ERR_DATA_VERSION for a later format. `skipsChecksum`: the caller uses only the head, and
   * verifies `headHash` instead.
   */
  read(revision: number, subOperation: number, bytes: Uint8Array, skipsChecksum = false): void {
    if (bytes.length < CHECKED_FROM + 4) throw corrupt(revision, subOperation, 'is too short');
    const { buffer, byteOffset } = bytes;
    if (this.#view.buffer !== buffer) this.#view = new DataView(buffer);
    if (!skipsChecksum) {
      const seed = checksumSeed(revision, subOperation);
      const sum = xxh32(this.#view, byteOffset + CHECKED_FROM, byteOffset + bytes.length, seed);
      if (readU32BE(bytes, 1) !== sum) throw corrupt(revision, subOperation, 'fails its checksum');
    }
    const format = bytes[0] as number;
    if (format !== FORMAT && format !== FORMAT_WITH_AUTHOR) {
      throw new KvorumError(
        'ERR_DATA_VERSION',
        `The history record of revision ${revision} has format ${format}; this version reads up to ${FORMAT_WITH_AUTHOR}`,
      );
    }
    this.#bytes = bytes;
    this.#flags = bytes[CHECKED_FROM] as number;
    this.#position.at = CHECKED_FROM + 1;
    this.#revision = revision;
    this.#subOperation = subOperation;
    this.#createRevision = revision - this.#readVarint();
    this.#version = this.#readVarint();
    const keyLength = this.#readVarint();
    const leaseLength = (this.#flags & FLAG_LEASE) === 0 ? 0 : this.#readVarint();
    const typeLength = (this.#flags & FLAG_CONTENT_TYPE) === 0 ? 0 : this.#readVarint();
    const hasAuthor = (this.#flags & FLAG_AUTHOR) !== 0;
    const authorLength = hasAuthor ? this.#readVarint() : 0;
    this.#keyStart = this.#position.at;
    this.#leaseStart = this.#keyStart + keyLength;
    this.#typeStart = this.#leaseStart + leaseLength;
    this.#authorStart = this.#typeStart + typeLength;
    this.#valueStart = this.#authorStart + authorLength;
    const tombstone = (this.#flags & FLAG_TOMBSTONE) !== 0;
    if (
      (this.#flags & ~KNOWN_FLAGS) !== 0 ||
      hasAuthor !== (format === FORMAT_WITH_AUTHOR) ||
      this.#valueStart > bytes.length ||
      this.#createRevision < 1 ||
      tombstone !== (this.#version === 0)
    ) {
      throw corrupt(revision, subOperation, 'is malformed');
    }
  }

  /** Drops the reference to the last record. */
  release(): void {
    this.#bytes = EMPTY;
    this.#view = EMPTY_VIEW;
  }

  get headHash(): number {
    const { byteOffset } = this.#bytes;
    return headHashOf(this.#view, byteOffset, byteOffset + this.#valueStart, this.#revision, this.#subOperation);
  }

  get createRevision(): number {
    return this.#createRevision;
  }

  /** 0 for a tombstone. */
  get version(): number {
    return this.#version;
  }

  get key(): ByteKey {
    return bytesToKey(this.#bytes, this.#keyStart, this.#leaseStart);
  }

  get lease(): string | null {
    if ((this.#flags & FLAG_LEASE) === 0) return null;
    return decoder.decode(this.#bytes.subarray(this.#leaseStart, this.#typeStart));
  }

  get contentType(): string | null {
    if ((this.#flags & FLAG_CONTENT_TYPE) === 0) return null;
    if (!this.#sameContentType())
      this.#contentType = decoder.decode(this.#bytes.subarray(this.#typeStart, this.#authorStart));
    return this.#contentType;
  }

  get author(): string | null {
    if ((this.#flags & FLAG_AUTHOR) === 0) return null;
    return decoder.decode(this.#bytes.subarray(this.#authorStart, this.#valueStart));
  }

  /** Value, which shares the memory of the record. */
  get value(): Uint8Array {
    return new Uint8Array(
      this.#bytes.buffer,
      this.#bytes.byteOffset + this.#valueStart,
      this.#bytes.length - this.#valueStart,
    );
  }

  get size(): number {
    return this.#bytes.length - this.#valueStart;
  }

  /**
   * Whether the content type equals the last decoded one, in ASCII. Mostly it does, and no string
   * is created.
   */
  #sameContentType(): boolean {
    const last = this.#contentType;
    if (last.length !== this.#authorStart - this.#typeStart) return false;
    for (let i = 0; i < last.length; i++) {
      const byte = this.#bytes[this.#typeStart + i] as number;
      if (byte >= 0x80 || byte !== last.charCodeAt(i)) return false;
    }
    return true;
  }

  #readVarint(): number {
    const value = readVarint(this.#bytes, this.#position, 8);
    if (value === null) throw corrupt(this.#revision, 0, 'is malformed');
    return value;
  }
}

export function corrupt(revision: number, subOperation: number, what: string): KvorumError {
  return new KvorumError('ERR_CORRUPT', `The history record of revision ${revision}.${subOperation} ${what}`);
}

/** Returns a signed number of 32 bits, which V8 stores in a field without an object. */
function headHashOf(view: DataView, from: number, to: number, revision: number, subOperation: number): number {
  return xxh32(view, from, to, checksumSeed(revision, subOperation)) | 0;
}

function checksumSeed(revision: number, subOperation: number): number {
  return revision ^ Math.floor(revision / 0x1_0000_0000) ^ Math.imul(subOperation, 0x9e3779b1);
}

/** Writes seven bits in each byte, low bits first; values up to 2^53. */
export function writeVarint(bytes: Uint8Array, offset: number, value: number): number {
  invariant(value >= 0, 'a varint is not negative');
  let at = offset;
  let rest = value;
  while (rest >= 0x80) {
    bytes[at++] = (rest % 0x80) | 0x80;
    rest = Math.floor(rest / 0x80);
  }
  bytes[at++] = rest;
  return at;
}
