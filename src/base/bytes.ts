/**
 * Comparison of byte strings, and numbers in them. A loop is faster than
 * `Buffer.compare` for keys as short as ours.
 */

export const NO_BYTES = new Uint8Array(0);

/** Compares as unsigned bytes; a prefix sorts before the longer value. */
export function compareBytes(left: Uint8Array, right: Uint8Array): number {
  const shared = Math.min(left.length, right.length);
  for (let i = 0; i < shared; i++) {
    const difference = (left[i] as number) - (right[i] as number);
    if (difference !== 0) return difference;
  }
  return left.length - right.length;
}

export function equalBytes(left: Uint8Array, right: Uint8Array): boolean {
  if (left === right) return true;
  if (left.length !== right.length) return false;
  for (let i = 0; i < left.length; i++) if (left[i] !== right[i]) return false;
  return true;
}

export function readU32BE(bytes: Uint8Array, at: number): number {
  return (
    (((bytes[at] as number) << 24) |
      ((bytes[at + 1] as number) << 16) |
      ((bytes[at + 2] as number) << 8) |
      (bytes[at + 3] as number)) >>>
    0
  );
}

export function writeU32BE(bytes: Uint8Array, at: number, value: number): void {
  bytes[at] = value >>> 24;
  bytes[at + 1] = value >>> 16;
  bytes[at + 2] = value >>> 8;
  bytes[at + 3] = value;
}

export function readU64BE(bytes: Uint8Array, at: number): number {
  return readU32BE(bytes, at) * 2 ** 32 + readU32BE(bytes, at + 4);
}

export function writeU64BE(bytes: Uint8Array, at: number, value: number): void {
  writeU32BE(bytes, at, Math.floor(value / 2 ** 32));
  writeU32BE(bytes, at + 4, value >>> 0);
}

/** Reads a varint, and moves `position` behind it. Null if it is cut off or too long. */
export function readVarint(bytes: Uint8Array, position: { at: number }, maxBytes = 10): number | null {
  let value = 0;
  for (let scale = 1, count = 0; count < maxBytes; scale *= 128, count++) {
    const byte = bytes[position.at++];
    if (byte === undefined) break;
    value += (byte & 0x7f) * scale;
    if (byte < 0x80) return value;
  }
  return null;
}
