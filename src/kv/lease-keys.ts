import type { ByteKey } from './types.ts';

const NO_KEYS: ReadonlySet<ByteKey> = new Set();

/**
 * Index of the keys that are attached to each lease. In memory only, and only for leases that have
 * keys.
 */
export class LeaseKeys {
  readonly #keys = new Map<string, Set<ByteKey>>();

  /** Moves a key from the lease of its previous version to that of its newest. */
  move(key: ByteKey, before: string | null, after: string | null): void {
    if (before === after) return;
    if (before !== null) {
      const keys = this.#keys.get(before);
      if (keys !== undefined && keys.delete(key) && keys.size === 0) this.#keys.delete(before);
    }
    if (after !== null) {
      const keys = this.#keys.get(after);
      if (keys === undefined) this.#keys.set(after, new Set([key]));
      else keys.add(key);
    }
  }

  /** Keys of a lease, in no particular order. Valid until the next write. */
  of(lease: string): ReadonlySet<ByteKey> {
    return this.#keys.get(lease) ?? NO_KEYS;
  }

  /** Detaches all keys from a lease, and returns them. */
  take(lease: string): ReadonlySet<ByteKey> {
    const keys = this.of(lease);
    this.#keys.delete(lease);
    return keys;
  }

  countOf(lease: string): number {
    return this.#keys.get(lease)?.size ?? 0;
  }
}
