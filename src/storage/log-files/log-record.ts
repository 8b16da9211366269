/**
 * Format of the log files. A file is a sequence of records, one for each batch:
 *
 *     mark u32 · length u32 · crc32 u32 · type u8 · operations
 *
 * `length` counts the bytes after the checksum, which covers them, the mark and the length. The
 * mark is part of the file's name. An operation is:
 *
 *     key length u16 · value length u32 · key · value
 *
 * All numbers are little-endian. The value length `DELETED` marks a deletion, which has no value.
 * Zeros follow the last record, because files grow in steps.
 */
import { crc32 } from 'node:zlib';
import { readU32LE, writeU32LE } from '../bytes.ts';

export const RECORD_TYPE = {
  changes: 0,
  /** The small records that the file's predecessors leave behind, then the changes of the batch. */
  checkpoint: 1,
} as const;

/** A change of one record; null deletes it. */
export type Operation = readonly [key: Uint8Array, value: Uint8Array | null];

/** Mark, length and checksum. */
const HEADER_BYTES = 12;
const OPERATION_BYTES = 6;
const DELETED = 0xffff_ffff;

/** Values from this size on are written from where they are instead of being copied. */
const COPIED_BYTES = 1024;

export interface EncodedRecord {
  /** To be written one after the other. */
  readonly parts: readonly Uint8Array[];
  readonly length: number;
  /** Offset of the value of each operation within the record. */
  readonly valuesAt: readonly number[];
}

export function encodeRecord(mark: number, type: number, operations: readonly Operation[]): EncodedRecord {
  let copied = HEADER_BYTES + 1;
  let length = copied;
  for (const [key, value] of operations) {
    const size = value === null ? 0 : value.length;
    copied += OPERATION_BYTES + key.length + (size < COPIED_BYTES ? size : 0);
    length += OPERATION_BYTES + key.length + size;
  }
  const bytes = Buffer.allocUnsafe(copied);
  const parts: Uint8Array[] = [];
  const valuesAt: number[] = [];
  writeU32LE(bytes, 0, mark);
  writeU32LE(bytes, 4, length - HEADER_BYTES);
  bytes[HEADER_BYTES] = type;
  let at = HEADER_BYTES + 1;
  let partFrom = 0;
  /** Bytes of the record before `bytes[at]` that are not in `bytes`. */
  let apart = 0;
  for (const [key, value] of operations) {
    bytes[at] = key.length & 0xff;
    bytes[at + 1] = key.length >>> 8;
    writeU32LE(bytes, at + 2, value === null ? DELETED : value.length);
    bytes.set(key, at + OPERATION_BYTES);
    at += OPERATION_BYTES + key.length;
    valuesAt.push(at + apart);
    if (value === null) continue;
    if (value.length < COPIED_BYTES) {
      bytes.set(value, at);
      at += value.length;
    } else {
      parts.push(bytes.subarray(partFrom, at), value);
      partFrom = at;
      apart += value.length;
    }
  }
  if (partFrom < at) parts.push(bytes.subarray(partFrom, at));
  let checksum = checksumOf(mark, length - HEADER_BYTES);
  for (const [i, part] of parts.entries()) checksum = crc32(i === 0 ? part.subarray(HEADER_BYTES) : part, checksum);
  writeU32LE(bytes, 8, checksum);
  return { parts, length, valuesAt };
}

export interface DecodedRecord {
  readonly type: number;
  readonly operations: readonly Operation[];
  readonly valuesAt: readonly number[];
  /** Offset of the next record in the file. */
  readonly end: number;
}

/** Returns the length of the record at an offset; Infinity if the header is cut off. */
export function recordLength(bytes: Uint8Array, at = 0): number {
  return at + HEADER_BYTES > bytes.length ? Infinity : HEADER_BYTES + readU32LE(bytes, at + 4);
}

/** Decodes the record at an offset, or returns why there is none. */
export function decodeRecord(file: Uint8Array, at: number, mark: number): DecodedRecord | string {
  if (at + HEADER_BYTES > file.length) return 'the file ends within a record';
  if (readU32LE(file, at) !== mark) return 'no record begins there';
  const length = readU32LE(file, at + 4);
  const end = at + HEADER_BYTES + length;
  if (length === 0 || end > file.length) return 'the file ends within a record';
  const checksum = crc32(file.subarray(at + HEADER_BYTES, end), checksumOf(mark, length));
  if (checksum !== readU32LE(file, at + 8)) return 'a checksum does not match';
  const operations: Operation[] = [];
  const valuesAt: number[] = [];
  for (let next = at + HEADER_BYTES + 1; next < end;) {
    const keyLength = (file[next] as number) | ((file[next + 1] as number) << 8);
    const valueLength = readU32LE(file, next + 2);
    const keyAt = next + OPERATION_BYTES;
    const valueAt = keyAt + keyLength;
    const isDeleted = valueLength === DELETED;
    next = isDeleted ? valueAt : valueAt + valueLength;
    operations.push([file.subarray(keyAt, valueAt), isDeleted ? null : file.subarray(valueAt, next)]);
    valuesAt.push(valueAt);
  }
  return { type: file[at + HEADER_BYTES] as number, operations, valuesAt, end };
}

function checksumOf(mark: number, length: number): number {
  return (mark ^ length) >>> 0;
}

/** Returns the offset of a valid record after invalid data; null if there is none. */
export function nextRecord(file: Uint8Array, from: number, mark: number): number | null {
  const wanted = Buffer.alloc(4);
  writeU32LE(wanted, 0, mark);
  const bytes = Buffer.from(file.buffer, file.byteOffset, file.byteLength);
  for (let at = bytes.indexOf(wanted, from); at >= 0; at = bytes.indexOf(wanted, at + 1)) {
    if (typeof decodeRecord(file, at, mark) !== 'string') return at;
  }
  return null;
}
