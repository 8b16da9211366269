/**
 * WithdrawalTime tells a failing instance when it may withdraw: once more than half of all
 * instances, or the other one of two, have been healthy for a while during its failure.
 *
 * If the database is slow for all, checks fail at random, and sooner or later one instance has a
 * bad quarter of a minute while the others have a good one. So if the failures of an instance come
 * and go, it waits for one that is longer than chance explains.
 */

/** Result of one read of the failure records. */
export interface Census {
  /** Leases of the peers without a record. */
  readonly healthy: readonly string[];
  /** Number of all instances, with this one and those that have withdrawn. */
  readonly count: number;
}

/** So many failures within `RECURRING_MS` come and go. An outage with a relapse has two. */
const RECURRING = 3;
const RECURRING_MS = 300_000;
/** Length of a failure without a break that chance does not explain. */
const BEYOND_CHANCE_MS = 60_000;

export class WithdrawalTime {
  /** By lease: time since which each read during this failure has found the peer healthy. */
  #healthySince = new Map<string, number>();
  /** Times at which the last failures of this instance began. */
  #failures: readonly number[] = [];

  /** Notes the beginning of a failure of this instance. */
  beginFailure(now: number): void {
    this.#failures = [...this.#failures.filter((at) => now - at < RECURRING_MS), now].slice(-RECURRING);
    this.#healthySince.clear();
  }

  /** Forgets the failures: the last one has driven the instance out, so they were no chance. */
  reset(): void {
    this.#failures = [];
  }

  /**
   * Takes the newest read, null if it has failed. Returns the time from which the instance may
   * withdraw if nothing changes; Infinity if too few peers are healthy.
   */
  after(census: Census | null, now: number, patienceMs: number): number {
    this.#healthySince = new Map(census?.healthy.map((lease) => [lease, this.#healthySince.get(lease) ?? now]));
    if (census === null) return Infinity;
    const needed = census.count === 2 ? 1 : Math.floor(census.count / 2) + 1;
    const since = [...this.#healthySince.values()].toSorted((a, b) => a - b)[needed - 1] ?? Infinity;
    const recurringAt = this.#failures[RECURRING - 1] ?? -Infinity;
    return Math.max(since + patienceMs, recurringAt + BEYOND_CHANCE_MS);
  }
}
