/**
 * Decompresses Snappy blocks (format_description.txt of google/snappy), the compression of
 * LevelDB's tables.
 */
import { readVarint } from '../../base/bytes.ts';

const ELEMENT = { literal: 0, copy1: 1, copy2: 2, copy4: 3 } as const;
/** From this value on, the length of a literal is in the 1 to 4 bytes after the tag. */
const LONG_LITERAL = 60;

/** Returns the data, or null if the bytes are not a whole Snappy block of up to `maxBytes`. */
export function decompress(bytes: Uint8Array, maxBytes: number): Uint8Array | null {
  const position = { at: 0 };
  const size = readVarint(bytes, position);
  let { at } = position;
  if (size === null || at > 5 || size > maxBytes) return null;
  // From the pool of Node.js, but of the same class as an uncompressed block: V8 would discard the
  // compiled code of the readers at the first block of another class.
  const { buffer, byteOffset } = Buffer.allocUnsafe(size);
  const data = new Uint8Array(buffer, byteOffset, size);
  let written = 0;
  while (at < bytes.length) {
    const tag = bytes[at++] as number;
    const element = tag & 3;
    if (element === ELEMENT.literal) {
      const short = tag >>> 2;
      const lengthBytes = Math.max(0, short - LONG_LITERAL + 1);
      if (at + lengthBytes > bytes.length) return null;
      const length = 1 + (lengthBytes === 0 ? short : readNumber(bytes, at, lengthBytes));
      at += lengthBytes;
      if (at + length > bytes.length || written + length > size) return null;
      if (length < LONG_LITERAL) for (let i = 0; i < length; i++) data[written + i] = bytes[at + i] as number;
      else data.set(bytes.subarray(at, at + length), written);
      at += length;
      written += length;
      continue;
    }
    const isShort = element === ELEMENT.copy1;
    const offsetBytes = element === ELEMENT.copy4 ? 4 : element;
    if (at + offsetBytes > bytes.length) return null;
    const length = isShort ? 4 + ((tag >>> 2) & 7) : 1 + (tag >>> 2);
    const offset = (isShort ? (tag >>> 5) * 256 : 0) + readNumber(bytes, at, offsetBytes);
    at += offsetBytes;
    if (offset === 0 || offset > written || written + length > size) return null;
    // The copied bytes may overlap those that they create.
    for (const end = written + length; written < end; written++) data[written] = data[written - offset] as number;
  }
  return written === size ? data : null;
}

/** Reads an unsigned little-endian number of 1 to 4 bytes. */
function readNumber(bytes: Uint8Array, at: number, length: number): number {
  let value = 0;
  for (let i = length - 1; i >= 0; i--) value = (value << 8) | (bytes[at + i] as number);
  return value >>> 0;
}
