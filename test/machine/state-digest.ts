import { hashOfBytes, mix32 } from '../../src/base/xxh32.ts';
import type { StateRecord } from '../../src/machine/types.ts';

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
    return [this.#high, this.#low].map((word) => word.toString(16).padStart(8, '0')).join('');
  }
}
