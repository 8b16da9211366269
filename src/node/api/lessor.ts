/**
 * Deadlines of leases by this node's monotonic clock.
 *
 * Every node counts, so any node can tell the remaining time. Only the leader's count ends a lease.
 * That count begins at its election, because the previous leader may have received renewals that
 * are not in the log.
 *
 * The lease expirer reports every lease that is granted, renewed, checkpointed or ended when an
 * entry is applied. This class proposes nothing and sets no timers.
 */
import type { Lease } from '../../kv/leases.ts';

/**
 * Shortest TTL of a lease that is checkpointed: the used time of a shorter lease is not worth a log
 * entry.
 */
const CHECKPOINT_FROM_MS = 60_000;
/** Part of the TTL that a lease uses up before it is checkpointed again. */
const CHECKPOINT_EVERY = 0.25;
/** Limit on the leases in one command. */
const MAX_BATCH = 1000;

interface Counted {
  readonly lease: Lease;
  deadline: number;
  /** The expiry was proposed, and has not been refused. */
  ending: boolean;
}

export interface Expiry {
  readonly lease: string;
  readonly counter: number;
}

export interface Checkpoint extends Expiry {
  readonly remainingMs: number;
}

export class Lessor {
  readonly #leases = new Map<string, Counted>();
  /** Lower bound of all deadlines: no lease is due before this time. */
  #nextDeadline = Number.POSITIVE_INFINITY;

  get size(): number {
    return this.#leases.size;
  }

  /** Sets the deadline of a lease that was granted, renewed or checkpointed. */
  alive(lease: Lease, now: number): void {
    const deadline = now + lease.remainingMs;
    this.#leases.set(lease.id, { lease, deadline, ending: false });
    this.#nextDeadline = Math.min(this.#nextDeadline, deadline);
  }

  ended(id: string): void {
    this.#leases.delete(id);
  }

  /** Restarts all deadlines: at a start, after a snapshot, and when this node is elected. */
  reset(leases: Iterable<Lease>, now: number): void {
    this.#leases.clear();
    this.#nextDeadline = Number.POSITIVE_INFINITY;
    for (const lease of leases) this.alive(lease, now);
  }

  /**
   * Extends all leases by the time for which this process was suspended, or its log was blocked,
   * because renewals may still wait.
   */
  extend(byMs: number): void {
    for (const counted of this.#leases.values()) counted.deadline += byMs;
    this.#nextDeadline += byMs;
  }

  /** Remaining milliseconds, 0 for a lease that is due; null if the lease does not exist. */
  remainingMs(id: string, now: number): number | null {
    const counted = this.#leases.get(id);
    return counted === undefined ? null : Math.max(0, Math.round(counted.deadline - now));
  }

  /** Leases whose expiry is due and not yet proposed. `notEnded` makes them due again. */
  due(now: number): readonly Expiry[] {
    if (now < this.#nextDeadline) return [];
    const due: Expiry[] = [];
    let next = Number.POSITIVE_INFINITY;
    for (const counted of this.#leases.values()) {
      if (counted.ending) continue;
      if (counted.deadline > now || due.length === MAX_BATCH) {
        next = Math.min(next, counted.deadline);
        continue;
      }
      counted.ending = true;
      due.push({ lease: counted.lease.id, counter: counted.lease.counter });
    }
    this.#nextDeadline = next;
    return due;
  }

  /**
   * Makes leases due again if their expiry was refused, was not proposed, or has an unknown
   * outcome.
   */
  notEnded(expiries: readonly Expiry[]): void {
    for (const { lease, counter } of expiries) {
      const counted = this.#leases.get(lease);
      if (counted === undefined || counted.lease.counter !== counter) continue;
      counted.ending = false;
      this.#nextDeadline = Math.min(this.#nextDeadline, counted.deadline);
    }
  }

  /** Long leases that have used up enough time since their last checkpoint. */
  checkpoints(now: number): readonly Checkpoint[] {
    const checkpoints: Checkpoint[] = [];
    for (const { lease, deadline, ending } of this.#leases.values()) {
      if (lease.ttlMs < CHECKPOINT_FROM_MS || ending) continue;
      const remainingMs = Math.round(deadline - now);
      if (remainingMs <= 0 || lease.remainingMs - remainingMs < lease.ttlMs * CHECKPOINT_EVERY) continue;
      checkpoints.push({ lease: lease.id, counter: lease.counter, remainingMs });
      if (checkpoints.length === MAX_BATCH) break;
    }
    return checkpoints;
  }
}
