/** Numbers of shards that a space may have, and the hash by which the planner ranks instances. */
import { hashOfBytes } from '../base/xxh32.ts';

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

/** XXH32 of a text. Unsigned 32 bits. */
export function hashOf(text: string): number {
  return hashOfBytes(encoder.encode(text), 0);
}
