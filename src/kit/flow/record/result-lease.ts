/**
 * Lease of the results of finished runs, which are kept for a day. The results of an hour share a
 * lease, because a lease for each would be expensive for the cluster.
 *
 * A reserve lets runs end in a full store: the end of a run makes room, but the cluster refuses it
 * because of its result. So the reserve is deleted before the end, and put again after it.
 */
import { KvorumError } from '../../../errors.ts';
import type { KitContext } from '../../types.ts';

/** Longest time for which the result of a run makes a start of its id do nothing. */
export const RESULT_MS = 24 * 3_600_000;
/** TTL of the lease. It leaves time for changes of the leader, which prolong a lease. */
const TTL_MS = RESULT_MS - 16 * 60_000;
/** Results that share a lease. One entry deletes them all, and other calls wait for it. */
const MAX_RESULTS = 5000;
/** Time for which this process uses a lease. */
const SHARED_MS = 3_600_000;
/** Value of the reserve. Results up to this size can be stored in a full store. */
const RESERVE = '-'.repeat(64 * 1024);

export class ResultLease {
  readonly #context: KitContext;
  #lease: { readonly id: Promise<string>; readonly until: number; uses: number } | null = null;

  /** The last write was refused because the store is full. */
  #isFull = false;
  /** The reserve has to be put again. */
  #isReleased = false;

  constructor(context: KitContext) {
    this.#context = context;
  }

  /**
   * Deletes the reserve if the last write was refused because of a full store. Called directly
   * before the next one: others could use the room. Resolves with false if the store is full
   * without the reserve.
   */
  async makeRoom(): Promise<boolean> {
    if (!this.#isFull) return true;
    this.#isFull = false;
    this.#isReleased = true;
    const { deleted } = await this.#context.client.delete(this.#reserveKey);
    return deleted > 0;
  }

  /** Resolves with the id of a lease that lasts for at least 20 hours. */
  id(): Promise<string> {
    const now = this.#context.environment.now();
    if (this.#lease === null || now >= this.#lease.until || this.#lease.uses === MAX_RESULTS) {
      const lease = { id: this.#grant(), until: now + SHARED_MS, uses: 0 };
      lease.id.catch(() => {
        if (this.#lease === lease) this.#lease = null;
      });
      this.#lease = lease;
    }
    this.#lease.uses++;
    return this.#lease.id;
  }

  /** Called with the error of a write. The lease may have been revoked. */
  failed(error: unknown): void {
    if (KvorumError.is(error, 'ERR_LEASE_NOT_FOUND')) this.#lease = null;
    if (KvorumError.is(error, 'ERR_QUOTA')) this.#isFull = true;
  }

  /** Called after a write that ends a run. */
  written(): void {
    if (this.#isReleased) void this.#putReserve();
  }

  get #reserveKey(): string {
    return `${this.#context.keys.leased}results/reserve`;
  }

  /** Never rejects. */
  async #putReserve(): Promise<void> {
    this.#isReleased = false;
    try {
      const lease = await this.id();
      await this.#context.client.put(this.#reserveKey, RESERVE, { lease });
    } catch {
      // The next end of a run tries it again.
      this.#isReleased = true;
    }
  }

  async #grant(): Promise<string> {
    const { client, keys } = this.#context;
    // By this owner, a store that is full of other leases still has room for it.
    const lease = await client.grantKeyLease(TTL_MS, keys.allResults);
    void this.#putReserve();
    return lease;
  }
}
