/**
 * Maps a name to its cell: 64-bit FNV-1a of the UTF-8 bytes, then the jump consistent hash (Lamping
 * and Veach, 2014). Stored data depends on this function, so it never changes.
 * docs/reference/cell-moves-and-hashing.md specifies it for other languages.
 */
const FNV_OFFSET = 0xcbf29ce484222325n;
const FNV_PRIME = 0x100000001b3n;
const JUMP_MULTIPLIER = 2862933555777941757n;

const encoder = new TextEncoder();

/** Returns the index of the cell that has a name, from 0 to `count` - 1. */
export function cellOfName(name: string, count: number): number {
  let state = hashOfName(name);
  let cell = 0;
  for (let next = 0; next < count;) {
    cell = next;
    state = BigInt.asUintN(64, state * JUMP_MULTIPLIER + 1n);
    next = Math.floor((cell + 1) * (2 ** 31 / (Number(state >> 33n) + 1)));
  }
  return cell;
}

export function hashOfName(name: string): bigint {
  let hash = FNV_OFFSET;
  for (const byte of encoder.encode(name)) hash = BigInt.asUintN(64, (hash ^ BigInt(byte)) * FNV_PRIME);
  return hash;
}
