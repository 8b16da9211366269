/**
 * Leases for keys with a TTL (`put` with `ttl`). One lease for each put would soon reach the limit
 * of the cluster, so puts share them. A key lives for at least its TTL, and up to an eighth longer.
 *
 * A put takes any lease that ends in that last eighth. So the ends of the leases keep a distance,
 * and a few hundred at most take puts, however many different TTLs there are.
 */
import { MAX_TTL_MS } from './client-limits.ts';
import { KvorumError } from '../errors.ts';

/** Puts that share one lease. One entry deletes their keys, which takes about 0.1 s for so many. */
export const MAX_PUTS_A_LEASE = 10_000;
/** Shortest TTL for which a member lends its leases. Shorter leases end before they pile up. */
export const MIN_LENT_TTL_MS = 300_000;
/** Longest life of a key, as a multiple of its TTL. */
export const MAX_LIFE = 1.125;

/** Owner of a shared lease. A node refuses to revoke it, because that deletes other keys. */
export const SHARED_OWNER = 'shared by keys with a TTL';

export interface LeaseCalls {
  /** Grants a lease that other puts will share, with `SHARED_OWNER`. */
  grant(ttlMs: number): Promise<string>;
  /** Waits for a grant within the time limit of this put. */
  wait(granted: Promise<string>): Promise<string>;
  renew(lease: string): Promise<unknown>;
}

interface SharedLease {
  readonly id: Promise<string>;
  /** Time on the lease clock at which it ends, or until which it can be renewed. */
  readonly end: number;
  readonly isRenewed: boolean;
  puts: number;
  /** It could not be granted. */
  hasFailed: boolean;
}

export class SharedLeases {
  /** Lease clock, in milliseconds. */
  readonly #now: () => number;
  #leases: readonly SharedLease[] = [];

  constructor(now: () => number) {
    this.#now = now;
  }

  /**
   * Calls `write` with a lease that lasts for at least `ttlMs`. If the lease of another put was
   * revoked, or could not be granted, this put takes the next one, and in the end its own. `puts`:
   * number of keys that `write` attaches.
   */
  async use<T>(ttlMs: number, calls: LeaseCalls, write: (lease: string) => Promise<T>, puts = 1): Promise<T> {
    for (;;) {
      const now = this.#now();
      let mostMs = ttlMs * MAX_LIFE;
      // A lease cannot outlast the longest TTLs. So each put gives it the whole time again, as long
      // as no key lives for too long.
      const isRenewed = mostMs + ttlMs > MAX_TTL_MS * 2;
      const leastMs = isRenewed ? MAX_TTL_MS : ttlMs;
      if (!isRenewed) mostMs = Math.min(mostMs, MAX_TTL_MS);
      const known = this.#leases.find(
        ({ end, ...each }) => each.isRenewed === isRenewed && end >= now + leastMs && end <= now + mostMs,
      );
      // Not the latest end: a later put for the same moment has a shorter TTL, and less time left.
      const lease = known ?? this.#grant(now, leastMs + (mostMs - leastMs) * 0.9, isRenewed, calls);
      if ((lease.puts += puts) >= MAX_PUTS_A_LEASE) this.#forget(lease);
      let id: string | null = null;
      try {
        id = await calls.wait(lease.id);
        if (isRenewed && known !== undefined) await calls.renew(id);
        return await write(id);
      } catch (error) {
        const isGone = KvorumError.is(error, 'ERR_LEASE_NOT_FOUND');
        if (isGone) this.#forget(lease);
        // If the grant is still under way, this put has timed out.
        const isUseless = isGone || (id === null && lease.hasFailed);
        if (known === undefined || !isUseless) throw error;
      }
    }
  }

  #grant(now: number, forMs: number, isRenewed: boolean, calls: LeaseCalls): SharedLease {
    const id = calls.grant(Math.min(Math.ceil(forMs), MAX_TTL_MS));
    const lease = { id, end: now + forMs, isRenewed, puts: 0, hasFailed: false };
    this.#leases = [...this.#leases.filter(({ end }) => end > now), lease];
    id.catch(() => {
      lease.hasFailed = true;
      this.#forget(lease);
    });
    return lease;
  }

  #forget(lease: SharedLease): void {
    this.#leases = this.#leases.filter((each) => each !== lease);
  }
}
