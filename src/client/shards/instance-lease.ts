/**
 * Lease of an instance in a shard space. Syncs renew it, acknowledge versions and release shards.
 *
 * Invariant: a sync acknowledges a version only after the drain timers of all its draining shards
 * have started. The cluster starts its own timer when the sync arrives, so this side ends first.
 *
 * Invariant: no request that can end the lease is sent while a function works under a lock on it.
 */
import { KvorumError } from '../../errors.ts';
import type { Attempt, ClientTransport } from '../transport/api.ts';
import type { Rates } from '../calls/rate-meter.ts';
import type { ClientContext } from '../client-context.ts';
import { drainAll, type LockLease } from '../locks/holds.ts';
import { KeepAlive, safePart } from '../locks/keep-alive.ts';
import { releaseOrExpire } from '../locks/lease.ts';
import type { Holding } from './local-map.ts';
import type {
  ClockReading,
  ShardInstanceRequest,
  ShardOwnership,
  ShardsJoinAnswer,
  ShardSyncAnswer,
} from './messages.ts';

export interface InstanceLeaseOptions {
  readonly space: string;
  readonly name: string;
  /** Time at which the join was first sent (`leaseNow`). */
  readonly sentAt: number;
  /** Starts and drains shards. Returns whether a drain timer has started. */
  update(holding: Holding): boolean;
  /** Returns the loads to report; null if they are unknown, or as last reported. */
  takeLoads(): Rates | null;
  /** Gets the times of each answer that arrives within the TTL. */
  onClock(reading: ClockReading): void;
  /** The lease was lost, or has ended because the instance left. Called once. */
  onEnd(): void;
}

/** Maximum number of releases in one sync. 16,384 of them would be a request of a megabyte. */
const MAX_RELEASES = 2048;
/**
 * Delay of a sync that only acknowledges drains, or that the instance leaves. Most shards are
 * released within this time, and their sync reports both.
 */
const ACKNOWLEDGE_AFTER_MS = 50;
/** Pause between syncs of an instance that has left and waits for the end of its lease. */
const CONFIRM_AFTER_MS = 10;

export class InstanceLease {
  readonly id: string;
  readonly drainTimeoutMs: number;
  /** Resolves when the lease has ended, whatever the reason. */
  readonly ended: Promise<void>;
  readonly #context: ClientContext;
  readonly #options: InstanceLeaseOptions;
  readonly #instance: ShardInstanceRequest;
  readonly #life: KeepAlive;
  /** Aborts when the lease has ended, or is about to: it then bears no new lock. */
  readonly #ending = new AbortController();
  readonly #forLocks: LockLease;
  #mayEnd = Promise.resolve(true);
  /** True while locks keep the instance from leaving. Its releases wait, too. */
  #isHeldBack = false;
  /** Newest version whose changes have been processed. */
  #version: number;
  /** Token by shard, until the cluster has acknowledged the release. */
  readonly #releases = new Map<number, number>();
  /** True while a sync runs in addition to the regular renewal. */
  #isSyncing = false;
  /** True if there are changes that the running sync may not contain. */
  #isSyncDue = false;
  #syncAt = Infinity;
  #cancelSync: () => void = () => undefined;
  /**
   * Once true, every sync says that the instance leaves. Otherwise the cluster might grant the
   * released shards to this instance again.
   */
  #isLeaving = false;
  /** Difference of the clock of the cluster to `leaseNow`. Null until an answer arrives in time. */
  #clusterLeadMs: number | null = null;

  constructor(context: ClientContext, answer: ShardsJoinAnswer, options: InstanceLeaseOptions) {
    const { space, name, sentAt } = options;
    const { lease, ttlMs, version, drainTimeoutMs } = answer;
    this.id = lease;
    this.drainTimeoutMs = drainTimeoutMs;
    this.#context = context;
    this.#options = options;
    this.#instance = { space, name, lease };
    this.#version = version;
    const { promise, resolve } = Promise.withResolvers<void>();
    this.ended = promise;
    this.#life = new KeepAlive({
      environment: context.caller.environment,
      what: `lease ${lease} of instance ${JSON.stringify(name)}`,
      lostCode: 'ERR_LEASE_NOT_FOUND',
      ttlMs,
      sentAt,
      renew: (deadline, signal) =>
        context.renew(this.#life.ttlMs, deadline, signal, (transport, attempt) => this.#sync(transport, attempt)),
      onEnd: () => {
        this.#cancelSync();
        this.#endLocks();
        this.#unlist();
        resolve();
        options.onEnd();
      },
    });
    const { signal } = this.#ending;
    const remaining = (): number => (signal.aborted ? 0 : this.remaining());
    this.#forLocks = { ttlMs, signal, remaining, guard: () => signal.throwIfAborted() };
    context.holds.leases.set(lease, this.#forLocks);
    this.#readClock(answer, sentAt);
  }

  get ttlMs(): number {
    return this.#life.ttlMs;
  }

  get clusterTime(): number | null {
    return this.#clusterLeadMs === null ? null : this.#context.leaseNow() + this.#clusterLeadMs;
  }

  get version(): number {
    return this.#version;
  }

  /** Reads the clock itself. */
  get isAlive(): boolean {
    return this.remaining() > 0;
  }

  /** A renewal is sent after a third of the TTL, and is late from its half on. */
  get isRenewalLate(): boolean {
    return this.remaining() < safePart(this.ttlMs) / 2;
  }

  /** After `leave`: resolves with false if work under a lock goes on, so the lease must expire. */
  get mayEnd(): Promise<boolean> {
    return this.#mayEnd;
  }

  /** Returns the milliseconds until the lease counts as lost unless a renewal succeeds. */
  remaining(): number {
    return this.#life.remaining();
  }

  /**
   * Processes the shards of this instance as the cluster reports them, unless a newer report was
   * processed.
   */
  update(holding: Holding): void {
    if (holding.version < this.#version || !this.isAlive) return;
    const hasNews = this.#options.update(holding);
    // Not before: a sync may take the version at any time from now on.
    this.#version = holding.version;
    if (hasNews) this.#syncWithin(ACKNOWLEDGE_AFTER_MS);
  }

  /** Reports a release, which `ShardTable.sync` applies. Releases of one turn share one sync. */
  release({ shard, token }: ShardOwnership): void {
    this.#releases.set(shard, token);
    this.#syncWithin(0);
  }

  isReleasing({ shard, token }: ShardOwnership): boolean {
    return this.#releases.get(shard) === token;
  }

  /**
   * Drains the locks, and then reports to the cluster that the instance leaves, together with the
   * next releases. The lease ends when all shards are released.
   */
  leave(hasShards: boolean): void {
    const report = (): boolean => {
      this.#isHeldBack = false;
      this.#isLeaving = true;
      this.#syncWithin(hasShards ? ACKNOWLEDGE_AFTER_MS : 0);
      return true;
    };
    this.#isHeldBack = true;
    this.#mayEnd = this.#drainLocks()?.then((isIdle) => isIdle && report()) ?? Promise.resolve(report());
  }

  /**
   * Ends the lease with all its ownerships, as soon as its locks have drained. If they do not, it
   * expires. Retries until the cluster answers or the lease must have ended.
   */
  async revoke(reason: string): Promise<void> {
    const drained = this.#drainLocks();
    this.#life.end(new KvorumError('ERR_LEASE_NOT_FOUND', `lease ${this.id} was revoked: ${reason}`));
    if (this.#life.isGone) return;
    const request = { ...this.#instance, abandon: true };
    const { leases } = this.#context.holds;
    // A lock that is granted on this id before the revocation must count as lost.
    if (!leases.has(this.id)) leases.set(this.id, this.#forLocks);
    try {
      if (drained !== null && !(await drained)) return this.#unlist();
      await releaseOrExpire(
        this.#context,
        this.#life.endsBy(),
        (transport, attempt) => transport.shardsLeave(request, attempt),
        () => this.#unlist(),
      );
    } catch (error) {
      // The space was deleted, so the instance had left.
      if (!KvorumError.is(error, 'ERR_NOT_FOUND')) throw error;
    }
  }

  /** Resolves with whether all work under the locks has ended. Null if there is none. */
  #drainLocks(): Promise<boolean> | null {
    const holds = this.#context.holds.of(this.id);
    // First, so that these locks are renewed while they drain.
    const drained = holds.length === 0 ? null : drainAll(holds, 'its instance leaves the shard space');
    this.#endLocks();
    return drained;
  }

  #endLocks(): void {
    this.#ending.abort(new KvorumError('ERR_LEASE_NOT_FOUND', `lease ${this.id} ends with its instance`));
  }

  #unlist(): void {
    const { leases } = this.#context.holds;
    if (leases.get(this.id) === this.#forLocks) leases.delete(this.id);
  }

  #syncWithin(delayMs: number): void {
    const { environment } = this.#context.caller;
    const at = environment.now() + delayMs;
    if (at >= this.#syncAt || !this.isAlive) return;
    this.#cancelSync();
    this.#syncAt = at;
    this.#cancelSync = environment.after(delayMs, () => {
      this.#syncAt = Infinity;
      void this.#syncNow();
    });
  }

  async #syncNow(): Promise<void> {
    if (this.#isSyncing) {
      this.#isSyncDue = true;
      return;
    }
    this.#isSyncDue = false;
    this.#isSyncing = true;
    // If it fails, the releases go with the next renewal.
    await this.#life.renew();
    this.#isSyncing = false;
    if (this.#isSyncDue) this.#syncWithin(0);
  }

  async #sync(transport: ClientTransport, attempt: Attempt): Promise<ShardSyncAnswer> {
    const isLeaving = this.#isLeaving;
    const released = this.#isHeldBack ? [] : this.#someReleases();
    const loads = this.#options.takeLoads();
    const request = {
      ...this.#instance,
      seenVersion: this.#version,
      released,
      ...(isLeaving && { leaving: true }),
      ...(loads !== null && { loads }),
    };
    const sentAt = this.#context.leaseNow();
    const answer = await transport.shardsSync(request, attempt).catch((error: unknown) => {
      // The space was deleted, so the instance had left.
      if (!KvorumError.is(error, 'ERR_NOT_FOUND')) throw error;
      throw new KvorumError('ERR_LEASE_NOT_FOUND', error.message, { cause: error });
    });
    this.#readClock(answer, sentAt);
    for (const { shard, token } of released) if (this.#releases.get(shard) === token) this.#releases.delete(shard);
    if (released.length === MAX_RELEASES) this.#syncWithin(0);
    this.update(answer);
    // The responding node may lag. Only a refused sync proves that the instance is gone.
    const isEmpty = answer.owned.length === 0 && answer.draining.length === 0;
    if (isLeaving && isEmpty) this.#syncWithin(CONFIRM_AFTER_MS);
    return answer;
  }

  /** Ignores an answer that is older than the TTL, for example after a pause of the process. */
  #readClock(reading: ClockReading, sentAt: number): void {
    if (this.#context.leaseNow() - sentAt > this.ttlMs) return;
    this.#clusterLeadMs = reading.clockMs - sentAt;
    this.#options.onClock(reading);
  }

  #someReleases(): readonly ShardOwnership[] {
    const releases: ShardOwnership[] = [];
    for (const [shard, token] of this.#releases) {
      if (releases.push({ shard, token }) === MAX_RELEASES) break;
    }
    return releases;
  }
}
