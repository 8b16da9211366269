/**
 * A pointer record stands for a state record that is in a value file, and says where it is:
 *
 *     crc32 u32 · 0x81 · number of the file u32 · offset u32 · length u32     (little-endian)
 *
 * The byte after the checksum tells it from a state record, which has its layout version there. The
 * checksum covers the state machine's key too.
 */
import { crc32 } from 'node:zlib';
import { readU32LE, writeU32LE } from '../bytes.ts';
import { STATE_PREFIX_BYTES } from '../keys.ts';
import { corrupt, POINTER_LAYOUT } from '../record.ts';

const POINTER_BYTES = 17;

export interface StoredPointer {
  readonly number: number;
  readonly at: number;
  readonly length: number;
}

export function isPointer(stored: Uint8Array): boolean {
  return stored.length === POINTER_BYTES && stored[4] === POINTER_LAYOUT;
}

/** `key`: the key in the database, of the kind `state` or `pointer`. */
export function encodePointer(key: Uint8Array, { number, at, length }: StoredPointer): Uint8Array {
  const bytes = Buffer.allocUnsafe(POINTER_BYTES);
  bytes[4] = POINTER_LAYOUT;
  writeU32LE(bytes, 5, number);
  writeU32LE(bytes, 9, at);
  writeU32LE(bytes, 13, length);
  writeU32LE(bytes, 0, checksumOf(key, bytes));
  return bytes;
}

/** @throws KvorumError ERR_CORRUPT */
export function decodePointer(key: Uint8Array, bytes: Uint8Array): StoredPointer {
  if (!isPointer(bytes) || readU32LE(bytes, 0) !== checksumOf(key, bytes)) {
    throw corrupt('the pointer of a large record fails its checksum');
  }
  return { number: readU32LE(bytes, 5), at: readU32LE(bytes, 9), length: readU32LE(bytes, 13) };
}

function checksumOf(key: Uint8Array, bytes: Uint8Array): number {
  return crc32(bytes.subarray(4), crc32(key.subarray(STATE_PREFIX_BYTES)));
}
