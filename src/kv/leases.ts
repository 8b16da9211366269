/**
 * Table of leases. A lease ends unless its owner renews it within its time to live, and so does
 * everything attached to it. A session is a lease with an owner.
 *
 * The table has no clock. The leader counts on its monotonic clock and proposes the expiry. The
 * expiry names the number of renewals that the leader has seen (`counter`). So it has no effect if
 * a newer renewal precedes it in the log.
 *
 * A new leader continues with the remaining time of the last checkpoint, or with the whole TTL if
 * the lease was renewed after it. So a lease may last longer, never shorter (as in etcd's lessor).
 */
import { OF_SERVICE } from './reserve.ts';
import { SortedNames } from './sorted-names.ts';
import type { RecordsOf } from './types.ts';

export interface Lease {
  /** Decimal number of the entry that granted the lease, unless the id is reusable. */
  readonly id: string;
  readonly ttlMs: number;
  /** JSON text, null for none. */
  readonly owner: string | null;
  /** Rises with each renewal. It begins above the counters of earlier leases with this id. */
  readonly counter: number;
  /**
   * Remaining time at the last checkpoint after the last renewal; the whole TTL if there was none.
   */
  readonly remainingMs: number;
  /** Whether the lease was created for one lock, and ends with it. */
  readonly ofLock: boolean;
  /**
   * Principal that created the lease; null for a caller with full access. Absent if the lease is
   * from before feature level 4.
   */
  readonly principal?: string | null;
  /**
   * Set if callers can choose this id, so that another lease may have had it before. Such a lease
   * holds keys only: a lock or a session would mistake it for the earlier lease.
   */
  readonly isReusable?: true;
}

/** Stored form; the id is the name of the record. */
export type LeaseRecord = Omit<Lease, 'id'>;

/**
 * Ends the stored owner of a lease that holds records of `once`. Such a lease has only keys, cannot
 * be revoked while it has any, and survives a restore, because the writes that its records guard
 * survive too. The text is not JSON, so no caller can give it to another lease.
 */
export const OF_RECORDS = 'for the records of transactions with once';

export function holdsRecords({ owner }: Pick<Lease, 'owner'>): boolean {
  return owner?.endsWith(OF_RECORDS) === true;
}

/** Longest TTL of a session that has room in a full store. Belongs to feature level 10. */
const MAX_SESSION_TTL_MS = 300_000;

/**
 * Use of a lease, which decides its room in a full store (ADR 0093):
 *
 * - `process`: a process needs it in order to work, for a lock, as its session, or for the results
 *   of its runs. Such leases have room of their own.
 * - `short`: it may be the session of a client that names no owner, such as one of etcd. It may use
 *   the whole reserve, because it soon expires unless it is renewed.
 * - `backlog`: any other lease.
 */
export type LeaseUse = 'process' | 'short' | 'backlog';

export function useOf({ ttlMs, owner, ofLock }: Pick<Lease, 'ttlMs' | 'owner' | 'ofLock'>): LeaseUse {
  if (ofLock || owner?.startsWith(`"${OF_SERVICE}`) === true) return 'process';
  if (ttlMs > MAX_SESSION_TTL_MS) return 'backlog';
  return owner === null ? 'short' : 'process';
}

/** Number of leases, and the length of their owners. */
interface LeaseTotals {
  count: number;
  ownerBytes: number;
}

export class LeaseTable {
  readonly #records: RecordsOf<LeaseRecord>;
  readonly #sorted: SortedNames;
  /** Number of the leases of each principal. Null until it is first read. */
  #counts: Map<string, number> | null = null;
  /** Null until it is first read. */
  #ofProcesses: LeaseTotals | null = null;

  constructor(records: RecordsOf<LeaseRecord>) {
    this.#records = records;
    this.#sorted = new SortedNames({
      entries: () => records.entries(),
      has: (id) => this.has(id),
      // Decimal numbers without leading zeros.
      compare: (left, right) => left.length - right.length || (left < right ? -1 : left > right ? 1 : 0),
    });
  }

  has(id: string): boolean {
    return this.#records.get(id) !== undefined;
  }

  /** Like `get`, without a copy that has the id. */
  recordOf(id: string): LeaseRecord | undefined {
    return this.#records.get(id);
  }

  get(id: string): Lease | null {
    const record = this.#records.get(id);
    return record === undefined ? null : { id, ...record };
  }

  countOf(principal: string): number {
    return this.#countsByPrincipal().get(principal) ?? 0;
  }

  /** Most leases of one principal. */
  get largestShare(): number {
    return [...this.#countsByPrincipal().values()].reduce((most, count) => Math.max(most, count), 0);
  }

  /** Leases whose use is `process`. */
  get ofProcesses(): Readonly<LeaseTotals> {
    if (this.#ofProcesses === null) {
      this.#ofProcesses = { count: 0, ownerBytes: 0 };
      for (const [, record] of this.#records.entries()) this.#addToProcesses(record, 1);
    }
    return this.#ofProcesses;
  }

  #addToProcesses(record: LeaseRecord, more: 1 | -1): void {
    if (this.#ofProcesses === null || useOf(record) !== 'process') return;
    this.#ofProcesses.count += more;
    this.#ofProcesses.ownerBytes += more * (record.owner?.length ?? 0);
  }

  #countsByPrincipal(): ReadonlyMap<string, number> {
    if (this.#counts === null) {
      this.#counts = new Map();
      for (const [, record] of this.#records.entries()) this.#addToCount(record, 1);
    }
    return this.#counts;
  }

  #addToCount({ principal = null }: LeaseRecord, more: 1 | -1): void {
    if (this.#counts === null || principal === null) return;
    const count = (this.#counts.get(principal) ?? 0) + more;
    if (count === 0) this.#counts.delete(principal);
    else this.#counts.set(principal, count);
  }

  /** All leases, in no particular order. */
  *all(): IterableIterator<Lease> {
    for (const [id, record] of this.#records.entries()) yield { id, ...record };
  }

  /** Leases in the order of their ids, up to `limit` after `after`. */
  list(after: string | null, limit: number, isListed?: (lease: LeaseRecord) => boolean): readonly Lease[] {
    const leases: Lease[] = [];
    for (const id of this.#sorted.from(after?.replace(/^0+(?=\d)/u, '') ?? null)) {
      if (leases.length === limit) break;
      const record = this.#records.get(id)!;
      if (isListed?.(record) !== false) leases.push({ id, ...record });
    }
    return leases;
  }

  grant(id: string, given: Pick<Lease, 'ttlMs' | 'owner' | 'ofLock' | 'principal' | 'isReusable'>, counter = 0): Lease {
    const record: LeaseRecord = { ...given, counter, remainingMs: given.ttlMs };
    this.#records.set(id, record);
    this.#sorted.added(id);
    this.#addToCount(record, 1);
    this.#addToProcesses(record, 1);
    return { id, ...record };
  }

  /** Renews a lease. Returns null if it does not exist (any more). */
  renew(id: string): Lease | null {
    const before = this.#records.get(id);
    if (before === undefined) return null;
    const record: LeaseRecord = { ...before, counter: before.counter + 1, remainingMs: before.ttlMs };
    this.#records.set(id, record);
    return { id, ...record };
  }

  /**
   * Records the remaining time. Returns null if the lease has ended or was renewed in the meantime,
   * or if its remaining time is not shorter.
   */
  checkpoint(id: string, counter: number, remainingMs: number): Lease | null {
    const before = this.#records.get(id);
    if (before === undefined || before.counter !== counter || before.remainingMs <= remainingMs) return null;
    const record: LeaseRecord = { ...before, remainingMs };
    this.#records.set(id, record);
    return { id, ...record };
  }

  /** Whether an expiry that has seen `counter` renewals is still valid. */
  expires(id: string, counter: number): boolean {
    return this.#records.get(id)?.counter === counter;
  }

  end(id: string): void {
    const record = this.#records.get(id);
    if (record !== undefined) {
      this.#addToCount(record, -1);
      this.#addToProcesses(record, -1);
    }
    this.#records.delete(id);
    this.#sorted.removed();
  }
}
