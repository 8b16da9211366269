/**
 * Maps a key to its shard. Every instance, caller and node computes the same number.
 * Programs in other languages can, too: the hash is XXH32 with seed 0.
 */
import { hashOfBytes } from './xxh32.ts';

const encoder = new TextEncoder();

/**
 * Returns the shard of a key: the highest bits of the hash of its UTF-8 bytes. `shards` is a power
 * of two.
 *
 * @example
 * shardOfKey('42', 256); // 25
 */
export function shardOfKey(key: string, shards: number): number {
  return hashOfBytes(encoder.encode(key), 0) >>> (Math.clz32(shards) + 1);
}
