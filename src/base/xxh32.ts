/**
 * XXH32 (Yann Collet's xxHash, 32 bits) in plain JavaScript: the checksum of everything that the
 * state machine stores, and the hash that maps keys to shards.
 *
 * Measured on 300 bytes: 150 ns, against 390 ns for CRC-32C with four tables and 800 ns with one.
 * Speed matters since every start checks the whole store.
 */
const PRIME1 = 0x9e3779b1 | 0;
const PRIME2 = 0x85ebca77 | 0;
const PRIME3 = 0xc2b2ae3d | 0;
const PRIME4 = 0x27d4eb2f | 0;
const PRIME5 = 0x165667b1 | 0;

/** Checksum of bytes [start, end) of `view`, an unsigned 32-bit number. */
export function xxh32(view: DataView, start: number, end: number, seed: number): number {
  let at = start;
  let hash: number;
  if (end - start >= 16) {
    let a = (seed + PRIME1 + PRIME2) | 0;
    let b = (seed + PRIME2) | 0;
    let c = seed | 0;
    let d = (seed - PRIME1) | 0;
    for (const last = end - 16; at <= last; at += 16) {
      a = (a + Math.imul(view.getInt32(at, true), PRIME2)) | 0;
      a = Math.imul((a << 13) | (a >>> 19), PRIME1);
      b = (b + Math.imul(view.getInt32(at + 4, true), PRIME2)) | 0;
      b = Math.imul((b << 13) | (b >>> 19), PRIME1);
      c = (c + Math.imul(view.getInt32(at + 8, true), PRIME2)) | 0;
      c = Math.imul((c << 13) | (c >>> 19), PRIME1);
      d = (d + Math.imul(view.getInt32(at + 12, true), PRIME2)) | 0;
      d = Math.imul((d << 13) | (d >>> 19), PRIME1);
    }
    hash =
      (((a << 1) | (a >>> 31)) + ((b << 7) | (b >>> 25)) + ((c << 12) | (c >>> 20)) + ((d << 18) | (d >>> 14))) | 0;
  } else {
    hash = (seed + PRIME5) | 0;
  }
  hash = (hash + (end - start)) | 0;
  for (; at + 4 <= end; at += 4) {
    hash = (hash + Math.imul(view.getInt32(at, true), PRIME3)) | 0;
    hash = Math.imul((hash << 17) | (hash >>> 15), PRIME4);
  }
  for (; at < end; at++) {
    hash = (hash + Math.imul(view.getUint8(at), PRIME5)) | 0;
    hash = Math.imul((hash << 11) | (hash >>> 21), PRIME1);
  }
  return avalanche(hash);
}

/** Adds one word to a running 32-bit hash (xxHash's own round and finish). */
export function mix32(hash: number, word: number): number {
  const next = (hash + Math.imul(word | 0, PRIME3) + PRIME5) | 0;
  return avalanche(Math.imul((next << 17) | (next >>> 15), PRIME4));
}

function avalanche(value: number): number {
  let hash = value ^ (value >>> 15);
  hash = Math.imul(hash, PRIME2);
  hash ^= hash >>> 13;
  hash = Math.imul(hash, PRIME3);
  return (hash ^ (hash >>> 16)) >>> 0;
}

export function hashOfBytes(bytes: Uint8Array, seed: number): number {
  return xxh32(new DataView(bytes.buffer, bytes.byteOffset, bytes.length), 0, bytes.length, seed);
}
