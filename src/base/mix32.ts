/** Running hash of the digests of the state. */
import { avalanche, PRIME3, PRIME4, PRIME5 } from './xxh32.ts';

/** Adds one word to a running 32-bit hash (xxHash's own round and finish). */
export function mix32(hash: number, word: number): number {
  const next = (hash + Math.imul(word | 0, PRIME3) + PRIME5) | 0;
  return avalanche(Math.imul((next << 17) | (next >>> 15), PRIME4));
}
