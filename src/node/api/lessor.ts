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
/** Most used time without a checkpoint. A minute is left of five, for leases that are due too. */
const MAX_UNSAVED_MS = 240_000;
/** Limit on the leases in one command. */
export const MAX_BATCH = 1000;

interface Counted {
  readonly lease: Lease;
  deadline: number;
  /** The expiry was proposed, and has not been refused. */
  ending: boolean;
  /** Remaining time in the checkpoint that this node has proposed; 0 for none. */
  proposedMs: number;
  /** Arrival of the last successful renewal through this node; -Infinity for none. */
  renewedAt: number;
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
    const before = this.#leases.get(lease.id);
    // Hundreds of checkpoints must not each prolong a lease by the time of their commit.
    const isOwn = before?.proposedMs === lease.remainingMs && before.lease.counter === lease.counter;
    const deadline = isOwn ? before.deadline : now + lease.remainingMs;
    const renewedAt = before?.renewedAt ?? Number.NEGATIVE_INFINITY;
    this.#leases.set(lease.id, { lease, deadline, ending: false, proposedMs: 0, renewedAt });
    this.#nextDeadline = Math.min(this.#nextDeadline, deadline);
  }

  /** Notes a successful renewal that had arrived at this node at the time `arrivedAt`. */
  renewed(id: string, arrivedAt: number): void {
    const counted = this.#leases.get(id);
    if (counted !== undefined) counted.renewedAt = arrivedAt;
  }

  /**
   * Upper bound of the time that a lease has used of its TTL; Infinity if it was not renewed
   * through this node. `remainingMs` gives no such bound, because a follower may lag.
   */
  maxAgeMs(id: string, now: number): number {
    return now - (this.#leases.get(id)?.renewedAt ?? Number.NEGATIVE_INFINITY);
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

  /**
   * Leases whose expiry is due and not yet proposed. `notEnded` makes them due again. A lease that
   * `takes` refuses stays due.
   */
  due(now: number, takes: (lease: string) => boolean): readonly Expiry[] {
    if (now < this.#nextDeadline) return [];
    const due: Expiry[] = [];
    let next = Number.POSITIVE_INFINITY;
    for (const counted of this.#leases.values()) {
      if (counted.ending) continue;
      if (counted.deadline > now || due.length === MAX_BATCH || !takes(counted.lease.id)) {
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
      const everyMs = Math.min(lease.ttlMs * CHECKPOINT_EVERY, MAX_UNSAVED_MS);
      const remainingMs = Math.round(deadline - now);
      if (remainingMs <= 0 || lease.remainingMs - remainingMs < everyMs) continue;
      checkpoints.push({ lease: lease.id, counter: lease.counter, remainingMs });
      if (checkpoints.length === MAX_BATCH) break;
    }
    for (const { lease, remainingMs } of checkpoints) {
      const counted = this.#leases.get(lease)!;
      counted.proposedMs = remainingMs;
      // To the end of the map, so that leases take turns if more are due than a command holds.
      this.#leases.delete(lease);
      this.#leases.set(lease, counted);
    }
    return checkpoints;
  }
}
