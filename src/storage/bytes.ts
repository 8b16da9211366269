/**
 * Reads and writes numbers in byte arrays without a DataView per access, because these functions
 * run several times per log entry.
 */

const TWO_32 = 2 ** 32;

export function readU32LE(bytes: Uint8Array, at: number): number {
  return (
    ((bytes[at] as number) |
      ((bytes[at + 1] as number) << 8) |
      ((bytes[at + 2] as number) << 16) |
      ((bytes[at + 3] as number) << 24)) >>>
    0
  );
}

export function writeU32LE(bytes: Uint8Array, at: number, value: number): void {
  bytes[at] = value;
  bytes[at + 1] = value >>> 8;
  bytes[at + 2] = value >>> 16;
  bytes[at + 3] = value >>> 24;
}

/** Reads an unsigned number up to 2^53. */
export function readU64LE(bytes: Uint8Array, at: number): number {
  return readU32LE(bytes, at) + readU32LE(bytes, at + 4) * TWO_32;
}

export function writeU64LE(bytes: Uint8Array, at: number, value: number): void {
  writeU32LE(bytes, at, value >>> 0);
  writeU32LE(bytes, at + 4, Math.floor(value / TWO_32));
}

/** A Buffer for each key would take three times as long as a copy into this one. */
const SHORT_BYTES = Buffer.alloc(64);

/** Converts bytes to a string of their codes: a Map key that compares as the bytes do. */
export function byteString(bytes: Uint8Array): string {
  if (bytes.length > SHORT_BYTES.length) return Buffer.from(bytes).toString('latin1');
  SHORT_BYTES.set(bytes);
  return SHORT_BYTES.toString('latin1', 0, bytes.length);
}

/** Returns true if all bytes from `from` on are zero. */
export function isZero(file: Uint8Array, from: number): boolean {
  if (from >= file.length) return true;
  // All bytes are equal if each equals its successor. Native code compares them.
  return file[from] === 0 && Buffer.compare(file.subarray(from, -1), file.subarray(from + 1)) === 0;
}
