/**
 * Maps a key to its shard. Every instance, caller and node computes the same number.
 *
 * The hash is XXH32 (Yann Collet's xxHash, 32 bits) with seed 0. The pure cores have their own
 * implementation (src/kv/checksum.ts), because the client loads nothing but itself.
 */
const PRIME1 = 0x9e3779b1 | 0;
const PRIME2 = 0x85ebca77 | 0;
const PRIME3 = 0xc2b2ae3d | 0;
const PRIME4 = 0x27d4eb2f | 0;
const PRIME5 = 0x165667b1 | 0;

const encoder = new TextEncoder();

/**
 * Returns the shard of a key: the highest bits of the hash of its UTF-8 bytes. `shards` is a power
 * of two.
 *
 * @example
 * shardOfKey('42', 256); // 25
 */
export function shardOfKey(key: string, shards: number): number {
  return xxh32(encoder.encode(key)) >>> (Math.clz32(shards) + 1);
}

function xxh32(bytes: Uint8Array): number {
  const { length } = bytes;
  const view = new DataView(bytes.buffer, bytes.byteOffset, length);
  let at = 0;
  let hash = PRIME5;
  if (length >= 16) {
    const lanes = [PRIME1 + PRIME2, PRIME2, 0, -PRIME1];
    for (; at + 16 <= length; at += 16) {
      for (let lane = 0; lane < 4; lane++) {
        const mixed = lanes[lane]! + Math.imul(view.getInt32(at + lane * 4, true), PRIME2);
        lanes[lane] = Math.imul(rotated(mixed, 13), PRIME1);
      }
    }
    hash = rotated(lanes[0]!, 1) + rotated(lanes[1]!, 7) + rotated(lanes[2]!, 12) + rotated(lanes[3]!, 18);
  }
  hash = (hash + length) | 0;
  for (; at + 4 <= length; at += 4) {
    hash = Math.imul(rotated(hash + Math.imul(view.getInt32(at, true), PRIME3), 17), PRIME4);
  }
  for (; at < length; at++) hash = Math.imul(rotated(hash + Math.imul(bytes[at]!, PRIME5), 11), PRIME1);
  hash = Math.imul(hash ^ (hash >>> 15), PRIME2);
  hash = Math.imul(hash ^ (hash >>> 13), PRIME3);
  return (hash ^ (hash >>> 16)) >>> 0;
}

function rotated(word: number, bits: number): number {
  return (word << bits) | (word >>> (32 - bits));
}
