import type { ByteKey } from './types.ts';
import { memoryOfDeletion, type DeletedKeys } from './versions/heap-cost.ts';

const NO_KEYS: ReadonlySet<ByteKey> = new Set();
/** The end of a lease needs no reserve up to this memory, which is that of about 10,000 keys. */
const SMALL_END_BYTES = 3 * 1024 * 1024;

interface Attached {
  readonly lease: string;
  readonly keys: Set<ByteKey>;
  count: number;
  keyBytes: number;
}

/**
 * Index of the keys that are attached to each lease. In memory only, and only for leases that have
 * keys.
 */
export class LeaseKeys {
  readonly #leases = new Map<string, Attached>();
  readonly #large = new Set<Attached>();

  /** Returns the memory that must stay free for the end of the largest lease. */
  reserveBytes(bytesOf: (keys: DeletedKeys) => number): number {
    let bytes = 0;
    for (const attached of this.#large) bytes = Math.max(bytes, bytesOf(attached) - SMALL_END_BYTES);
    return bytes;
  }

  /** Returns the keys of a lease if its end may need a reserve. */
  ofLarge(lease: string): DeletedKeys | undefined {
    const attached = this.#leases.get(lease);
    return attached !== undefined && this.#large.has(attached) ? attached : undefined;
  }

  /** Returns the same string object for each key of a lease, to save memory. */
  shared(lease: string): string {
    return this.#leases.get(lease)?.lease ?? lease;
  }

  /** Moves a key from the lease of its previous version to that of its newest. */
  move(key: ByteKey, before: string | null, after: string | null): void {
    if (before === after) return;
    const from = before === null ? undefined : this.#leases.get(before);
    if (from?.keys.delete(key) === true) this.#count(from, -1, -key.length);
    if (after === null) return;
    let to = this.#leases.get(after);
    if (to === undefined) this.#leases.set(after, (to = { lease: after, keys: new Set(), count: 0, keyBytes: 0 }));
    to.keys.add(key);
    this.#count(to, 1, key.length);
  }

  #count(attached: Attached, count: number, keyBytes: number): void {
    const wasLarge = memoryOfDeletion(attached) > SMALL_END_BYTES;
    attached.count += count;
    attached.keyBytes += keyBytes;
    if (memoryOfDeletion(attached) > SMALL_END_BYTES) this.#large.add(attached);
    else if (wasLarge) this.#large.delete(attached);
    if (attached.count === 0) this.#leases.delete(attached.lease);
  }

  /** Keys of a lease, in no particular order. Valid until the next write. */
  of(lease: string): ReadonlySet<ByteKey> {
    return this.#leases.get(lease)?.keys ?? NO_KEYS;
  }

  /** Detaches all keys from a lease, and returns them. */
  take(lease: string): ReadonlySet<ByteKey> {
    const attached = this.#leases.get(lease);
    if (attached !== undefined) this.#count(attached, -attached.count, -attached.keyBytes);
    return attached?.keys ?? NO_KEYS;
  }

  countOf(lease: string): number {
    return this.of(lease).size;
  }

  clear(): void {
    this.#leases.clear();
    this.#large.clear();
  }
}
