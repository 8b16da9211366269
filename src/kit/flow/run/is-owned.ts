/** Tells whether this instance can still be sure that it owns a shard. */
import type { Shard } from '../../../client/index.ts';

/** Reads the clock itself: after a pause of the process, the signal of the shard comes too late. */
export function isOwned(shard: Shard): boolean {
  try {
    shard.guard();
    return true;
  } catch {
    return false;
  }
}
