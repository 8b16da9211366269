/**
 * Digests for comparing replicas: equal states give equal digests. Their 64 bits detect accidents,
 * not forgeries.
 */
import { hashOfBytes, mix32 } from '../base/xxh32.ts';

/** Digest of bytes and 32-bit words. */
export function digestOf(bytes: Uint8Array, words: readonly number[]): string {
  let low = hashOfBytes(bytes, 1);
  let high = hashOfBytes(bytes, 2);
  for (const word of words) {
    low = mix32(low, word);
    high = mix32(high ^ word, low);
  }
  return hex(high >>> 0, low >>> 0);
}

function hex(high: number, low: number): string {
  return high.toString(16).padStart(8, '0') + low.toString(16).padStart(8, '0');
}
