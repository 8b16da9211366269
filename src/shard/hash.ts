/**
 * Maps keys to shards. Programs in other languages can compute the same: the shard number consists
 * of the highest bits of XXH32 with seed 0 over the UTF-8 bytes.
 */
import { xxh32 } from '../kv/checksum.ts';

export const DEFAULT_SHARDS = 256;
export const MIN_SHARDS = 16;
/** Fewest shards of a space below `SMALL_SPACES_FEATURE_LEVEL`. */
export const FIRST_MIN_SHARDS = 64;
export const MAX_SHARDS = 16_384;

const encoder = new TextEncoder();

/** Whether a space may have this number of shards: a power of two within the limits. */
export function isShardCount(shards: number): boolean {
  return Number.isInteger(shards) && shards >= MIN_SHARDS && shards <= MAX_SHARDS && (shards & (shards - 1)) === 0;
}

/**
 * Shard number of a key, from 0.
 *
 * @example
 * shardOf('42', 256); // 25
 */
export function shardOf(key: string, shards: number): number {
  return hashOf(key) >>> (Math.clz32(shards) + 1);
}

/** XXH32 of a text. Unsigned 32 bits. */
export function hashOf(text: string): number {
  const bytes = encoder.encode(text);
  return xxh32(new DataView(bytes.buffer, bytes.byteOffset, bytes.length), 0, bytes.length, 0);
}
