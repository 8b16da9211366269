/**
 * Acquisition tracks which lease one caller of a lock uses, and what must be cleaned up after it,
 * from its request to the end of its grant (ADR 0047).
 *
 * The cluster answers all requests of one lease for one name with the same grant, so that a retry
 * finds its lock again. If two tasks of a process lock `orders/42` with the same lease, both would
 * therefore hold the lock at once.
 *
 * So only the first caller uses the lease: it takes the entry for the pair of lease and name in
 * the client's registry (grant-registry.ts). Each further caller uses a **side lease** of its own,
 * and the cluster treats it like another process: it queues in order, shares a read lock, or takes
 * a second permit. Its lock still ends with the shared lease.
 *
 * A shared lease lives on after a caller, so a grant whose release has failed would never expire. A
 * timer, the "sweep", releases such a grant unless another caller has taken the entry over.
 */
import { DEFAULT_TTL_MS } from '../../api/client-limits.ts';
import { isTransient, withErrorOutcome } from '../../base/retry.ts';
import { invariant, KvorumError } from '../../errors.ts';
import type { Attempt, ClientTransport, Grant, GrantRequest, LockInfo } from '../transport/api.ts';
import type { Calls } from '../calls/caller.ts';
import type { RunOptions } from '../calls/open-call.ts';
import { runOptions } from '../calls/run-options.ts';
import type { ClientContext } from '../client-context.ts';
import type { AcquireOptions } from './acquire-options.ts';
import { GrantRegistry, type GrantEntry } from './grant-registry.ts';
import type { Drainable, Holds, LockLease } from './holds.ts';
import { EXPIRY_DELAY_MS } from './keep-alive.ts';
import { isLeaseHandle, releaseOrExpire } from './lease.ts';

export interface GrantCalls {
  /** Name in messages, such as `lock "orders/42"`. */
  readonly what: string;
  /** Permits of a semaphore. */
  readonly permits?: number | undefined;
  acquire(transport: ClientTransport, request: GrantRequest, attempt: Attempt): Promise<Grant>;
  /** Absent for barriers, which hold nothing after the wait. */
  release?(transport: ClientTransport, grant: Grant, attempt: Attempt): Promise<unknown>;
}

export interface HoldCalls extends GrantCalls {
  readonly name: string;
  /** Lock delay. */
  readonly delayMs: number;
  renew(transport: ClientTransport, grant: Grant, attempt: Attempt): Promise<{ readonly ttlMs: number }>;
  release(transport: ClientTransport, grant: Pick<Grant, 'name' | 'token'>, attempt: Attempt): Promise<unknown>;
}

/**
 * - `asking`: the caller waits for a grant.
 * - `held`: the caller has the grant.
 * - `lost`: the handle has ended, but the grant may still exist. The caller can still release it.
 * - `ended`: the acquisition has failed, or its grant was released or is gone.
 */
type Phase = 'asking' | 'held' | 'lost' | 'ended';

export class Acquisition {
  readonly calls: HoldCalls;
  /** Options with which the caller asks the cluster. */
  readonly options: AcquireOptions;
  /** Handle of the lease that the caller has passed, if this process has one. */
  readonly lease: LockLease | null;
  /** True if the caller has passed a lease, but uses a side lease. */
  readonly isSide: boolean;
  readonly #context: ClientContext;
  readonly #leaseId: string | undefined;
  /** Holds of the client that renews the lease, which may be another client of this process. */
  readonly #home: Holds;
  /** Entry of the passed lease. */
  readonly #entry: GrantEntry | null = null;
  /** Entries of an idempotency key, and of a lease that was made for this lock. */
  readonly #others: (GrantEntry | null)[] = [];
  #ttlMs: number;
  #phase: Phase = 'asking';

  constructor(context: ClientContext, options: AcquireOptions, calls: HoldCalls) {
    const { lease, once } = options;
    this.calls = calls;
    const own = typeof lease === 'string' ? context.holds.leases.get(lease) : undefined;
    this.lease = typeof lease === 'object' ? lease : (own ?? null);
    this.#context = context;
    this.#leaseId = typeof lease === 'object' ? lease.id : lease;
    this.#home = isLeaseHandle(this.lease) ? this.lease.context.holds : context.holds;
    this.#ttlMs = this.lease?.ttlMs ?? DEFAULT_TTL_MS;
    let isFurther = false;
    if (this.#leaseId !== undefined) {
      this.#entry = this.#take(this.#leaseId);
      isFurther = this.#entry === null;
    } else if (typeof once === 'object') {
      // Requests with the same idempotency key get the same grant, too.
      this.#others.push(this.#take(JSON.stringify(once.key)));
      isFurther = this.#others[0] === null;
    }
    this.isSide = isFurther && lease !== undefined;
    this.options = isFurther
      ? { ...options, lease: undefined, once: undefined, ttl: this.lease?.ttlMs ?? options.ttl }
      : options;
  }

  /**
   * The shared lease, if the caller uses a side lease. The client must end the caller's wait when
   * the shared lease ends, since the cluster knows of no link between the two leases.
   */
  get sideOf(): LockLease | null {
    return this.isSide ? this.lease : null;
  }

  /** Id of the shared lease of a caller with a side lease, if no handle here reports its end. */
  get unwatchedLease(): string | undefined {
    return this.isSide && this.lease === null ? this.#leaseId : undefined;
  }

  /** An earlier caller with this lease may have left a grant or a waiter in the cluster. */
  get isInherited(): boolean {
    return this.#entry?.isInherited ?? false;
  }

  /** The lease may still hold a "spent" grant: one whose handle was released or lost. */
  get hasSpentGrant(): boolean {
    return (this.#entry?.spentToken ?? null) !== null;
  }

  /** Releases the grant of an earlier handle, so that the lease gets a new token. */
  async releaseSpent(options: AcquireOptions): Promise<void> {
    if (this.#entry === null) return;
    const run = { ...runOptions(options), once: undefined };
    await withErrorOutcome('none', this.#releaseSpent(this.#entry, this.#context.caller, this.calls.name, run));
  }

  /**
   * After a refusal: releases a grant that the lease still has with another mode or number of
   * permits, for which the caller would wait in vain. Resolves with whether there was such a grant.
   */
  async releaseObstacle(options: AcquireOptions): Promise<boolean> {
    const entry = this.#entry;
    if (entry === null) return false;
    const { caller } = this.#context;
    const run = { ...runOptions(options), once: undefined };
    try {
      const { holders } = await this.#look(caller, this.calls.name, run);
      entry.spentToken = this.#tokenIn(holders);
      if (entry.spentToken === null) return false;
      await this.#releaseSpent(entry, caller, this.calls.name, run);
      return true;
    } catch (error) {
      // The caller must not ask again while a release may be on its way.
      if (entry.spentToken !== null || !KvorumError.is(error)) throw error;
      return false;
    }
  }

  granted({ lease, ttlMs }: Grant): void {
    invariant(this.#phase === 'asking', 'an acquisition gets one grant');
    this.#phase = 'held';
    this.#ttlMs = ttlMs;
    // Register the lease that was made for this lock too: a program can pass `lock.lease` to
    // another call for the same name, which must not get the same grant.
    if (this.#entry === null) this.#others.push(this.#take(lease, this.#context.holds));
  }

  /** Ends a failed acquisition. Unless the lease certainly holds nothing, the sweep follows. */
  fail(error: unknown): void {
    // The reason of an abort, such as the loss of another lock, says nothing about this request.
    const isRefused = KvorumError.is(error) && error.outcome === 'none' && error !== this.options.signal?.reason;
    const isUntouched = isRefused && !this.isInherited && !this.hasSpentGrant;
    if (isUntouched) this.#entry?.drop();
    else this.#leave(0);
    // The caller may repeat its idempotency key.
    if (this.#phase === 'asking') this.#dropOthers();
    this.#phase = 'ended';
  }

  /** Frees all entries at once, since the grant no longer exists in the cluster. */
  drop(): void {
    invariant(this.#phase !== 'asking', 'a grant ends only after it was given');
    this.#phase = 'ended';
    this.#entry?.drop();
    this.#dropOthers();
  }

  /**
   * The handle is lost, but its grant may still exist. As in the cluster, the next caller can take
   * over only after the lock delay.
   */
  lose({ token }: Grant): void {
    invariant(this.#phase !== 'asking', 'a grant is lost only after it was given');
    // A listener of another lock of the same set may have released this lock meanwhile.
    if (this.#phase === 'held') this.#phase = 'lost';
    if (this.#entry !== null) this.#entry.spentToken = token;
    this.#leave(this.calls.delayMs);
  }

  /** Releases the grant: see `releaseOrExpire`. */
  release(grant: Grant, endsBy: number): Promise<void> {
    invariant(this.#phase === 'held' || this.#phase === 'lost', 'a grant is released once');
    this.#phase = 'ended';
    if (this.#entry !== null) this.#entry.spentToken = grant.token;
    this.#leave(0);
    return releaseOrExpire(this.#context, endsBy, async (transport, attempt) => {
      await this.calls.release(transport, { name: this.calls.name, token: grant.token }, attempt);
      this.drop();
    });
  }

  /** Sends one renewal. A side lease also renews a shared lease that has no handle here. */
  async renew(transport: ClientTransport, grant: Grant, attempt: Attempt): Promise<{ readonly ttlMs: number }> {
    const shared = this.unwatchedLease;
    if (shared !== undefined) await transport.call('leases', 'renew', [shared], attempt);
    return this.calls.renew(transport, grant, attempt);
  }

  /**
   * Adds `hold` to, or deletes it from, the locks whose work `close()` of a client or lease ends.
   */
  list(action: 'add' | 'delete', { lease }: Grant, hold: Drainable): void {
    this.#context.holds[action](lease, hold);
    if (this.#leaseId !== undefined) this.#home[action](this.#leaseId, hold);
  }

  /** Throws ERR_CLOSED if this client, or that of the lease, has begun to drain its locks. */
  refuseIfClosing(): void {
    this.#context.holds.refuseIfClosing();
    this.#home.refuseIfClosing();
  }

  /** Takes the entry for a lease id or an idempotency key. Null if another caller has it. */
  #take(source: string, holds = this.#home): GrantEntry | null {
    const registry = (holds.registry ??= new GrantRegistry());
    const { caller, scope } = this.#context;
    return registry.take(caller.environment, `${source} ${scope}${this.calls.name}`);
  }

  #dropOthers(): void {
    for (const entry of this.#others) entry?.drop();
  }

  /** Leaves a grant that may still exist to the sweep, or after `delayMs` to the next caller. */
  #leave(delayMs: number): void {
    // The grant ends when it would have ended with a lease of its own.
    const afterMs = this.#ttlMs + EXPIRY_DELAY_MS + this.calls.delayMs;
    this.#entry?.leave({ afterMs, run: (entry) => this.#sweep(entry) }, delayMs);
    // Such a grant has a lease that was made for it, and so expires by itself. No caller may take
    // it over, and the sweep only frees the entry.
    for (const entry of this.#others) entry?.leave({ afterMs, run: () => Promise.resolve(true) }, Infinity);
  }

  /** Releases the grant that the caller may have left. Resolves with false to be called again. */
  async #sweep(entry: GrantEntry): Promise<boolean> {
    // The lease may outlive the client of the caller, and may belong to another scope.
    const { caller } = isLeaseHandle(this.lease) ? this.lease.context.root : this.#context.root;
    const name = this.#context.scope + this.calls.name;
    if (caller.closing !== null || this.lease?.signal.aborted === true) return true;
    try {
      // Without a handle of the lease, an unknown grant may belong to another process.
      if (entry.spentToken === null && this.lease !== null) {
        const { holders, queue } = await this.#look(caller, name, {});
        if (entry.isDropped) return true;
        if (queue.some(({ lease }) => lease === this.#leaseId)) return false;
        entry.spentToken = this.#tokenIn(holders);
      }
      await this.#releaseSpent(entry, caller, name, {});
      return true;
    } catch (error) {
      // After a refusal, the grant ends with its lease.
      return !KvorumError.is(error) || !isTransient(error);
    }
  }

  #look(caller: Calls, name: string, run: RunOptions): Promise<LockInfo> {
    return caller.run('read', run, (transport, attempt) => transport.call('locks', 'get', [name], attempt));
  }

  #tokenIn(holders: LockInfo['holders']): number | null {
    return holders.find(({ lease }) => lease === this.#leaseId)?.token ?? null;
  }

  async #releaseSpent(entry: GrantEntry, caller: Calls, name: string, run: RunOptions): Promise<void> {
    const token = entry.spentToken;
    if (token === null) return;
    try {
      await caller.run('idempotent', run, (transport, attempt) =>
        this.calls.release(transport, { name, token }, attempt),
      );
    } catch (error) {
      if (!KvorumError.is(error, 'ERR_LOCK_LOST')) throw error;
    }
    entry.spentToken = null;
  }
}
