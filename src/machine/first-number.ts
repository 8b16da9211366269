/**
 * First number of a new cluster. Lease ids, wait ids and fencing tokens continue from it.
 *
 * A resource that a lock protects remembers the largest token, even after its cluster was lost and
 * created anew. So the numbers of the new cluster must exceed all numbers of the old one. Each
 * number is a log index plus an offset, which is the time of the first command, in microseconds
 * since 2026. No cluster writes a million entries a second for long, so its indexes never catch up
 * with the clock. The offset rises by one whenever a number is skipped, because a caller has chosen
 * it as the id of a lease.
 */
import { FIRST_FEATURE_LEVEL } from './feature-level.ts';

const FIRST_MS = 1_767_225_600_000;

/** Largest first number. Leaves room for 4.5 * 10^15 entries, whatever the clock showed. */
export const MAX_NUMBER = 2 ** 52;

/**
 * Returns the offset of a cluster whose first command has this time. It is 0 for clusters that
 * began at the first feature level, whose stored logs were applied without an offset.
 */
export function numberOffset(firstTimeMs: number, featureLevel: number): number {
  return featureLevel <= FIRST_FEATURE_LEVEL ? 0 : numberAt(firstTimeMs);
}

/** Returns the number of a time: microseconds since 2026, from 0 to `MAX_NUMBER`. */
export function numberAt(timeMs: number): number {
  return Math.min(MAX_NUMBER, Math.max(0, Math.floor((timeMs - FIRST_MS) * 1000)));
}

/** Returns the number of a fencing token, which may be that of a shard. */
export function numberOfToken(token: number): number {
  return token >= shardNumberOf(0) ? token - shardNumberOf(0) : token;
}

/** Returns the number of the same time for shards, which count the microseconds since 1970. */
export function shardNumberOf(number: number): number {
  return number + FIRST_MS * 1000;
}

/** Ids up to here are free for callers to choose, even in a cluster whose numbers began at 0. */
const MAX_SMALL_ID = 2 ** 32;

/**
 * Whether a cluster may have given this id to the lease of a lock, a session or a shard instance.
 * Their owners take a renewal as proof that the lease never ended, so such an id is not used again.
 */
export function isGivenNumber(id: string, currentNumber: number, entries: number): boolean {
  // Each entry has taken one number, and may have made the cluster skip another.
  return Number(id) > Math.max(currentNumber - 2 * entries, MAX_SMALL_ID) && Number(id) <= currentNumber;
}

/** Returns the id that the cluster chooses for `leaseGrantAs`. It is above all numbers. */
export function reusableIdOf(number: number): string {
  return String(2n ** 62n + BigInt(number));
}
