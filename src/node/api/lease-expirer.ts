/**
 * Timed tasks of the leader for leases and locks. It expires leases that were not renewed,
 * checkpoints the remaining time of long ones, and ends lock delays.
 *
 * Every node runs this class, so that a new leader knows the current state. Only the leader
 * proposes.
 */
import { KvorumError } from '../../errors.ts';
import type { Effect } from '../../machine/types.ts';
import { JOB_TIMEOUT_MS, type RequestHandler } from './request-handler.ts';
import { Lessor, MAX_BATCH, type Expiry } from './lessor.ts';
import type { StateClock } from '../replica/state-clock.ts';

export const KEEPER_EVERY_MS = 100;
const CHECKPOINT_EVERY_MS = 5000;
/** Pause after a full command of checkpoints. It bounds their cost: all leases take 200 s. */
const FULL_CHECKPOINT_EVERY_MS = 1000;
/**
 * Keys from which an expiry takes no further large lease. All other calls wait for the entry, and
 * after a burst of puts or a change of the leader, many leases are due in the same moment.
 */
const MAX_EXPIRED_KEYS = 5000;
/** Keys up to which a lease is small, and never waits: it may be a registration, or etcd's lock. */
const FEW_KEYS = 10;
/** Longest pause after an expiry with `MAX_EXPIRED_KEYS`. */
const MAX_REST_MS = 500;
/**
 * Time after which a late tick or a blocked log is a stall. Leases do not run during a stall, since
 * their renewals may be unread, or time out in the queue.
 */
const STALLED_MS = 500;

export interface LeaseExpirerOptions {
  readonly calls: RequestHandler;
  /** Clock for the time stamps of log entries. */
  readonly clock: StateClock;
  /** Term in which this node leads, once it has applied an entry of that term; null otherwise. */
  readonly leaderTerm: () => number | null;
  /** True while renewals wait outside of the log, for the disk of this node or for a quorum. */
  readonly isLogBlocked: () => boolean;
  /** Logs the error of a failed proposal, which is repeated. */
  readonly failed: (error: unknown) => void;
}

export class LeaseExpirer {
  readonly lessor = new Lessor();
  readonly #options: LeaseExpirerOptions;
  readonly #lockDelays = new Map<string, number>();
  #endingUntil = 0;
  #leaderTerm: number | null = null;
  #lastTick: number;
  /** Last tick at which the log was not blocked, and the end of the time that leases got back. */
  #moved = { appliedIndex: -1, at: 0, creditedUntil: 0 };
  /** Time from which large leases may expire again. */
  #restsUntil = 0;
  #nextCheckpoint = CHECKPOINT_EVERY_MS;
  #checkpointing = false;

  constructor(options: LeaseExpirerOptions) {
    this.#options = options;
    this.#lastTick = options.calls.env.now();
    this.stateReplaced();
  }

  /**
   * Restarts all timers from the state: at the start, and when a snapshot has replaced the state.
   */
  stateReplaced(): void {
    const { coordinator } = this.#options.calls.machine;
    this.lessor.reset(coordinator.leases.all(), this.#options.calls.env.now());
    this.#lockDelays.clear();
    for (const { name, until } of coordinator.locks.delayed()) this.#lockDelays.set(name, until);
  }

  effect(effect: Effect, now: number): void {
    switch (effect.type) {
      case 'leaseAlive':
        this.lessor.alive(effect.lease, now);
        return;
      case 'leaseEnded':
        this.lessor.ended(effect.id);
        return;
      case 'lock':
        if (effect.effect.type === 'delayed') this.#lockDelays.set(effect.effect.name, effect.effect.until);
        else if (effect.effect.type === 'changed') this.#forgetIfEnded(effect.effect.name);
        return;
      case 'lockBroken':
      case 'shards':
      case 'registry':
    }
  }

  /**
   * Forgets a lock delay that has ended, by the leader's command or by an acquire after its time.
   */
  #forgetIfEnded(name: string): void {
    if (!this.#lockDelays.has(name)) return;
    const { locks } = this.#options.calls.machine.coordinator;
    if ((locks.get(name)?.lockDelayUntil ?? 0) === 0) this.#lockDelays.delete(name);
  }

  /** Number of lock delays that this node knows of. */
  get lockDelays(): number {
    return this.#lockDelays.size;
  }

  tick(): void {
    const { calls } = this.#options;
    const now = calls.env.now();
    const late = now - this.#lastTick - KEEPER_EVERY_MS;
    this.#lastTick = now;
    const term = this.#options.leaderTerm();
    const lostMs = Math.max(late > STALLED_MS ? late : 0, this.#blockedMs(term !== null, now));
    if (lostMs > 0) this.lessor.extend(lostMs);
    if (term !== this.#leaderTerm) {
      this.#leaderTerm = term;
      // A new leader counts every lease anew. The previous leader may have acknowledged a renewal
      // long after this node applied it, and may have been unreachable for longer than it seems.
      if (term !== null) this.lessor.reset(calls.machine.coordinator.leases.all(), now);
    }
    if (term === null) return;
    this.#expire(term, now);
    this.#endLockDelays(now);
    if (now >= this.#nextCheckpoint && !this.#checkpointing) this.#checkpoint(term, now);
  }

  /** Returns the time for which the log has stood still, without the part that was returned. */
  #blockedMs(leads: boolean, now: number): number {
    const { appliedIndex } = this.#options.calls.machine;
    if (!leads || appliedIndex !== this.#moved.appliedIndex || !this.#options.isLogBlocked()) {
      this.#moved = { appliedIndex, at: now, creditedUntil: now };
    }
    const { at, creditedUntil } = this.#moved;
    if (now - at <= STALLED_MS) return 0;
    this.#moved.creditedUntil = now;
    return now - creditedUntil;
  }

  #expire(term: number, now: number): void {
    let keys = 0;
    const due = this.lessor.due(now, (lease) => {
      const more = this.#deferrableKeysOf(lease);
      if (more > 0 && (now < this.#restsUntil || keys >= MAX_EXPIRED_KEYS)) return false;
      keys += more;
      return true;
    });
    if (due.length === 0) return;
    const isLong = keys >= MAX_EXPIRED_KEYS;
    if (isLong) this.#restsUntil = Infinity;
    this.#options.calls
      .propose({ type: 'leaseExpire', term, leases: due }, { timeoutMs: JOB_TIMEOUT_MS })
      // A lease that was renewed meanwhile has a new counter and a new deadline. If the counter is
      // the same, the expiry was refused, and the lease is due again.
      .then(() => this.lessor.notEnded(due))
      .catch((error: unknown) => this.#notEnded(due, error))
      .finally(() => {
        // Other calls, and followers that are slower, get as much time as the entry took.
        const end = this.#options.calls.env.now();
        if (isLong) this.#restsUntil = end + Math.min(end - now, MAX_REST_MS);
      });
  }

  /** Returns the number of keys of a lease; 0 if somebody may wait for its end. */
  #deferrableKeysOf(lease: string): number {
    const { kv, coordinator } = this.#options.calls.machine;
    const keys = kv.keyCountOf(lease);
    if (keys <= FEW_KEYS || coordinator.locks.namesOf(lease).length > 0) return 0;
    return coordinator.shards.table.spaceOf(Number(lease)) === undefined ? keys : 0;
  }

  #notEnded(due: readonly Expiry[], error: unknown): void {
    this.lessor.notEnded(due);
    this.#failed(error);
  }

  #endLockDelays(now: number): void {
    const { calls } = this.#options;
    if (this.#lockDelays.size === 0 || now < this.#endingUntil) return;
    // Entries are stamped with this clock, so these delays are over when the command is applied.
    const time = this.#options.clock.now();
    const names = [...this.#lockDelays].filter(([, until]) => until <= time).map(([name]) => name);
    if (names.length === 0) return;
    this.#endingUntil = now + JOB_TIMEOUT_MS;
    for (const name of names) this.#lockDelays.delete(name);
    calls
      .propose({ type: 'lockDelayEnd', names }, { timeoutMs: JOB_TIMEOUT_MS })
      .catch((error: unknown) => {
        for (const name of names) this.#lockDelays.set(name, this.#lockDelays.get(name) ?? 0);
        this.#failed(error);
      })
      .finally(() => {
        this.#endingUntil = 0;
      });
  }

  #checkpoint(term: number, now: number): void {
    const leases = this.lessor.checkpoints(now);
    this.#nextCheckpoint = now + (leases.length === MAX_BATCH ? FULL_CHECKPOINT_EVERY_MS : CHECKPOINT_EVERY_MS);
    if (leases.length === 0) return;
    this.#checkpointing = true;
    this.#options.calls
      .propose({ type: 'leaseCheckpoint', term, leases }, { timeoutMs: JOB_TIMEOUT_MS })
      .catch((error: unknown) => this.#failed(error))
      .finally(() => {
        this.#checkpointing = false;
      });
  }

  #failed(error: unknown): void {
    // A node that closes cannot propose. The next leader counts by itself.
    if (KvorumError.is(error, 'ERR_CLOSED')) return;
    this.#options.failed(error);
  }
}
