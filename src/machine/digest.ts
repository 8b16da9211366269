/**
 * Digests for comparing replicas: equal states give equal digests. Their 64 bits detect accidents,
 * not forgeries.
 */
import { hashOfBytes, mix32 } from '../kv/checksum.ts';
import type { StateRecord } from './types.ts';

/**
 * Digest of the stored records, in the key order of a scan. It also detects damage on the disk of
 * one replica. Compare digests at the same applied position.
 *
 * @example
 * const digest = new StateDigest();
 * await store.state.scan((record) => digest.add(record));
 * digest.value(); // '9ae16a3b2f90404f'
 */
export class StateDigest {
  #low = 0;
  #high = 0;

  add({ key, value }: StateRecord): void {
    const keyHash = hashOfBytes(key, this.#low);
    this.#low = mix32(keyHash, hashOfBytes(value, keyHash));
    this.#high = mix32(this.#high ^ hashOfBytes(value, ~keyHash), this.#low);
  }

  /** Sixteen hexadecimal digits. */
  value(): string {
    return hex(this.#high, this.#low);
  }
}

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
