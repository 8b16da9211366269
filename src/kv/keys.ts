/**
 * Conversions of keys. They are byte strings inside the store (see `ByteKey`), bytes on the wire
 * and on disk, and text or bytes in the API.
 */
import { KvorumError } from '../errors.ts';
import type { ByteKey, KeyRange } from './types.ts';

export { prefixEnd } from '../base/prefix-end.ts';

/** Prefix of the keys of service instances. */
export const REGISTRY_PREFIX: ByteKey = '_kvorum/services/';

/** Key with the place of this cluster in a set of cells. */
export const CELL_KEY: ByteKey = '_kvorum/cell';

/** Whether the key is that of a service instance. Cheap for all other keys. */
export function isRegistryKey(key: ByteKey): boolean {
  return key.charCodeAt(0) === 0x5f && key.startsWith(REGISTRY_PREFIX);
}

// `fromCharCode` with an array is the fastest way to a flat one-byte string without Node's Buffer.
// Measured for 22 bytes: 76 ns, against 160 ns with a subarray, and 100 ns plus a check for
// TextDecoder. Each length has one scratch array, so that none is allocated.
const SHORT_KEY_BYTES = 64;
const scratch: number[][] = Array.from({ length: SHORT_KEY_BYTES + 1 }, (_, length) => Array.from({ length }, () => 0));
/** Far below V8's limit for the number of arguments of a call. */
const CHUNK_BYTES = 4096;

/** Returns the byte string of `bytes[start, end)`, which shares no memory with `bytes`. */
export function bytesToKey(bytes: Uint8Array, start = 0, end = bytes.length): ByteKey {
  const codes = scratch[end - start];
  if (codes !== undefined) {
    for (let i = 0; i < codes.length; i++) codes[i] = bytes[start + i] as number;
    return String.fromCharCode.apply(null, codes);
  }
  if (end - start <= CHUNK_BYTES) return fromCharCodes(bytes.subarray(start, end));
  const parts: string[] = [];
  for (let at = start; at < end; at += CHUNK_BYTES) {
    parts.push(fromCharCodes(bytes.subarray(at, Math.min(end, at + CHUNK_BYTES))));
  }
  return parts.join('');
}

function fromCharCodes(bytes: Uint8Array): string {
  // `apply` accepts any array-like object, but TypeScript asks for number[].
  return String.fromCharCode.apply(null, bytes as unknown as number[]);
}

/** Writes the bytes of `key` into `target` at `offset`, and returns the offset after them. */
export function writeKey(key: ByteKey, target: Uint8Array, offset: number): number {
  for (let i = 0; i < key.length; i++) target[offset + i] = key.charCodeAt(i);
  return offset + key.length;
}

export function keyToBytes(key: ByteKey): Uint8Array {
  const bytes = new Uint8Array(key.length);
  writeKey(key, bytes, 0);
  return bytes;
}

const encoder = new TextEncoder();

/**
 * Returns the key for a text, UTF-8 encoded. Throws ERR_BAD_KEY if the text has no UTF-8 form (a
 * lone surrogate), and ERR_INVALID_ARGUMENT if a program passes no text.
 */
export function textToKey(text: string): ByteKey {
  if (typeof text !== 'string') throw new KvorumError('ERR_INVALID_ARGUMENT', 'a key or name must be text');
  if (isAscii(text)) return text;
  if (!text.isWellFormed()) throw new KvorumError('ERR_BAD_KEY', 'The key is not well-formed Unicode');
  return bytesToKey(encoder.encode(text));
}

/** Each request needs this. A loop takes half the time of a regular expression for a short text. */
export function isAscii(text: string): boolean {
  for (let i = 0; i < text.length; i++) if (text.charCodeAt(i) > 0x7f) return false;
  return true;
}

export const RESERVED_START = '_kvorum/';
/** First key after all keys that begin with RESERVED_START. */
const RESERVED_END = '_kvorum0';

/**
 * Parts of a range that a delete may touch. A range within `_kvorum/` names the reserved keys and
 * loses only the cell record. All reserved keys are cut out of any other range.
 */
export function deletableRanges(range: KeyRange): readonly KeyRange[] {
  const { start, end } = range;
  const isDisjoint = start >= RESERVED_END || (end !== null && end <= RESERVED_START);
  const isWithin = start >= RESERVED_START && end !== null && end <= RESERVED_END;
  if (isWithin && start <= CELL_KEY && CELL_KEY < end) {
    return [
      { start, end: CELL_KEY },
      { start: `${CELL_KEY}\0`, end },
    ];
  }
  if (isDisjoint || isWithin) return [range];
  const parts: KeyRange[] = [];
  if (start < RESERVED_START) parts.push({ start, end: RESERVED_START });
  if (end === null || end > RESERVED_END) parts.push({ start: RESERVED_END, end });
  return parts;
}

/** Orders keys by their bytes. */
export function compareKeys(a: ByteKey, b: ByteKey): number {
  return a < b ? -1 : Number(a > b);
}
