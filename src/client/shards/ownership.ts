/**
 * One ownership of a shard in this process, from the grant to the release:
 *
 * 1. acquiring: an earlier ownership ends here, then `onAcquire` runs until it succeeds.
 * 2. open: calls are accepted.
 * 3. draining: running calls and requests finish (see admissions.ts), then the function returned by
 *    `onAcquire` runs.
 * 4. ended: the shard is released.
 *
 * Work that begins late, because the drain has waited for a stream or admitted a request, has the
 * whole drain timeout too. Otherwise a payment could lose its shard between the charge and its
 * record, although it would have had time at the next owner. The cluster's timer starts with the
 * acknowledgement of the drain, so that is postponed for as long as such work may begin.
 *
 * The loss of the lease leads from each step to the last one. Functions that run by then still
 * finish, with `signal` aborted. Invariant: each successful `onAcquire` has exactly one end.
 */
import { Backoff } from '../../base/backoff.ts';
import { leaseNow, pause } from '../../base/environment.ts';
import { runAt } from '../locks/lease-timer.ts';
import type { ClientEnvironment } from '../../base/environment.ts';
import { KvorumError } from '../../errors.ts';
import type { RateMeter } from '../calls/rate-meter.ts';
import { safePart } from '../locks/keep-alive.ts';
import type { AcquireGate } from './acquire-gate.ts';
import { Admissions, streamWaitMs, type AdmissionOptions, type AdmittedRequest } from './admissions.ts';
import type { ShardOwnership } from './messages.ts';
import { afterEffect } from './not-owner.ts';
import { invalid } from './options.ts';
import type { RecentDurations } from './recent-durations.ts';
import { isStop, MAX_FAILING_MS } from './shard.ts';
import type { EndOfWork, Shard, ShardFunctions, ShardStep } from './shard.ts';

export interface OwnershipOptions extends ShardFunctions, AdmissionOptions {
  readonly environment: ClientEnvironment;
  readonly space: string;
  /** Prefix of the client. */
  readonly scope: string;
  /** The cluster takes the shard away when it has drained for longer than this. */
  readonly drainTimeoutMs: number;
  /** Reads the clock itself. When the lease has ended, the instance calls `lose`. */
  isLeaseAlive(): boolean;
  /** Shared by all ownerships of the instance. */
  readonly gate: AcquireGate;
  /**
   * True once a worker or other code of the instance has read a signal `draining`. It may store its
   * last work at the abort, so the work of a later request would be lost.
   */
  readonly watch: { isWatched: boolean };
  /** Whether the client has called `route` in this space. */
  hasRouted(): boolean;
  /** Timeout of the client: how long a request waits for an owner. */
  readonly timeoutMs: number;
  /** Measures the load of the shards. */
  readonly meter: RateMeter;
  /** Durations of the calls that ran alongside an admitted request. */
  readonly callDurations: RecentDurations;
  /** Keeps the cluster from starting its drain timer, until the returned function is called. */
  postponeTimer(): () => void;
  /** Reports to the cluster that the work on the shard has stopped. Called at most once. */
  release(ownership: ShardOwnership): void;
  /** Called after each error of `onAcquire` once it has failed for long. May release the shard. */
  giveUp(shard: Shard): void;
}

const BACKOFF = { baseMs: 100, maxMs: 10_000 };
/** Part of the drain timeout in which requests are admitted. Most of them end within the rest. */
const ADMITTING_PART = 0.5;
/**
 * Part of the drain timeout for streams, if the function returned by `onAcquire` needs the rest.
 */
const STREAM_PART = 0.25;
/** Time that streams leave to the last calls, unless that is more than 5 % of the drain timeout. */
const LAST_CALLS_MS = 250;
/** Interval at which a drain that has passed its deadline looks whether late work still runs. */
const OVERTIME_POLL_MS = 20;

export class Ownership implements Shard {
  readonly space: string;
  readonly scope: string;
  readonly number: number;
  readonly token: number;
  /** Resolves when no function of this or an earlier ownership of the shard runs any more. */
  readonly ended: Promise<void>;
  readonly #options: OwnershipOptions;
  readonly #draining = new AbortController();
  readonly #lost = new AbortController();
  readonly #drainBegan = Promise.withResolvers<void>();
  readonly #acquired = Promise.withResolvers<void>();
  readonly #released = Promise.withResolvers<void>();
  #isOpen = false;
  /** Thrown by `guard`. */
  #error: KvorumError | null = null;
  /** Deadline of the work that ran when the drain began. */
  #deadline = Infinity;
  /** Deadline of work that begins now. Grows only while the cluster's timer is postponed. */
  #lateDeadline = Infinity;
  readonly #lateWork = new Set<{ readonly deadline: number }>();
  #startClusterTimer: (() => void) | null = null;
  #cancelDeadline: () => void = () => undefined;
  #isDistrusted = false;
  /** True after `release`: the owner itself wants to stop. */
  #isUnwanted = false;
  #hasUsersEnd = false;
  readonly #admissions: Admissions;
  #calls = 0;
  #onIdle: (() => void) | null = null;

  /** `earlier`: end of the previous ownership of the shard in this instance, null for none. */
  constructor(options: OwnershipOptions, { shard, token }: ShardOwnership, earlier: Promise<void> | null) {
    this.#options = options;
    this.#admissions = new Admissions(options, {
      admitMs: () => (this.#mayAdmit ? this.#until(ADMITTING_PART * options.drainTimeoutMs) : 0),
      leftMs: () => this.#timeForRequests(),
      streamMs: (method) => this.#timeForStream(method),
      prolong: () => this.#prolong(),
    });
    this.space = options.space;
    this.scope = options.scope;
    this.number = shard;
    this.token = token;
    this.ended = this.#run(earlier);
  }

  get draining(): AbortSignal {
    this.#options.watch.isWatched = true;
    return this.#draining.signal;
  }

  get isDraining(): boolean {
    return this.#draining.signal.aborted;
  }

  get signal(): AbortSignal {
    this.#checkDeadline();
    return this.#lost.signal;
  }

  guard(): void {
    this.#checkDeadline();
    if (this.#error !== null) throw this.#error;
  }

  release(): void {
    this.#isUnwanted = true;
    this.drain();
  }

  countWork(units = 1): void {
    this.#options.meter.count(this.number, checkUnits(units));
  }

  /** True while calls are accepted. */
  get isOpen(): boolean {
    this.#checkDeadline();
    return this.#isOpen;
  }

  /** Like `isOpen`, but also while a handler runs that the drain has admitted. */
  get isListed(): boolean {
    return this.isOpen || this.#admissions.hasLate;
  }

  /** Like `isOpen`, but also during a drain that waits for an admitted request. */
  get isServing(): boolean {
    return this.isOpen || (this.#admissions.isAwaited && !this.#isDistrusted);
  }

  /** The memory of this owner may differ from its database. */
  get isDistrusted(): boolean {
    return this.#isDistrusted;
  }

  /** Called after a failure of the database. The caller then releases the shard. */
  distrust(): void {
    this.#isDistrusted = true;
  }

  /** Part of the drain timeout that has passed. 0 unless the shard drains. */
  get drainedPart(): number {
    const { environment, drainTimeoutMs } = this.#options;
    return this.isHeld ? Math.max(0, 1 - (this.#deadline - leaseNow(environment)) / drainTimeoutMs) : 0;
  }

  /** Whether a request that `forward` has admitted may be using the shard. */
  get hasRequests(): boolean {
    return !this.#admissions.isEmpty;
  }

  /** Whether a drain may wait for the handler of a request until its deadline. */
  get hasHandlers(): boolean {
    return this.#admissions.hasHandlers;
  }

  /** Whether a request with this method, or with any method, is admitted now. */
  admits(method?: string): boolean {
    return this.isOpen || this.#admissions.admitsInDrain(method);
  }

  /** Like `admits`. A drain admits no stream, which it would have to cut off or to wait for. */
  admitsRequest({ method, asksForStream }: AdmittedRequest): boolean {
    return asksForStream ? this.isOpen : this.admits(method);
  }

  /** Makes a drain wait for the handler of a request. Only while `admits` is true. */
  admit(request: AdmittedRequest, admitting: Set<object>): void {
    request.ended.throwIfAborted();
    this.#prolong();
    const end = this.#beginWork();
    admitting.add(this);
    this.#admissions.add(request, () => {
      if (!this.#admissions.isAwaited) {
        admitting.delete(this);
        this.#endPostponement();
      }
      end();
    });
  }

  /** Resolves when calls are accepted, or never will be. */
  get acquired(): Promise<void> {
    return this.#acquired.promise;
  }

  /** Resolves when `isHeld` becomes false. */
  get released(): Promise<void> {
    return this.#released.promise;
  }

  /** True until the cluster is informed that the work on the shard has stopped. */
  get isHeld(): boolean {
    return this.#error === null;
  }

  /** Runs `call`, which a drain waits for. Only while `isServing`. */
  async run<T>(call: (shard: Ownership) => T | Promise<T>): Promise<T> {
    const end = this.#beginWork();
    const { environment, meter, callDurations } = this.#options;
    meter.count(this.number, 1);
    const since = this.hasRequests ? environment.now() : null;
    try {
      return await call(this);
    } catch (error) {
      throw afterEffect(error);
    } finally {
      if (since !== null) callDurations.add('call', environment.now() - since);
      end();
    }
  }

  /** Stops new calls, and releases the shard when the running ones have ended. Starts the timer. */
  drain(): void {
    if (this.#draining.signal.aborted) return;
    const { environment, drainTimeoutMs } = this.#options;
    this.#deadline = leaseNow(environment) + safePart(drainTimeoutMs);
    this.#lateDeadline = this.#deadline;
    if (this.#admissions.isAwaited) this.#startClusterTimer = this.#options.postponeTimer();
    this.#checkDeadlineAt(this.#deadline);
    this.#stopWork();
  }

  /** Ends the ownership, which the cluster has ended or may have ended. */
  lose(reason: string): void {
    if (this.#error !== null) return;
    this.#error = new KvorumError('ERR_SHARD_LOST', `shard ${this.number} of ${JSON.stringify(this.space)} ${reason}`);
    this.#cancelDeadline();
    this.#released.resolve();
    this.#isOpen = false;
    this.#admissions.lose();
    // First, so that a listener of `draining` can tell a handoff from a loss.
    this.#lost.abort(this.#error);
    this.#stopWork();
  }

  /** Counts a call or a request. Returns the function that ends it. */
  #beginWork(): () => void {
    const work = { deadline: this.#lateDeadline };
    const isLate = work.deadline > this.#deadline;
    if (isLate) this.#lateWork.add(work);
    this.#calls++;
    return () => {
      if (isLate) this.#lateWork.delete(work);
      if (--this.#calls === 0) this.#onIdle?.();
    };
  }

  #prolong(): void {
    if (this.#startClusterTimer === null) return;
    const { environment, drainTimeoutMs } = this.#options;
    this.#lateDeadline = Math.min(leaseNow(environment), this.#deadline) + safePart(drainTimeoutMs);
  }

  #endPostponement(): void {
    this.#startClusterTimer?.();
    this.#startClusterTimer = null;
  }

  /** The user's code finishes work in a drain, which a late request would put off or miss. */
  get #hasOwnWork(): boolean {
    return this.#hasUsersEnd || this.#options.watch.isWatched;
  }

  /** An admitted request that calls another owner could wait for a drain that waits for it. */
  get #mayAdmit(): boolean {
    return !this.#hasOwnWork && !this.#options.hasRouted();
  }

  /** Returns the time until the drain has lasted `ms`. */
  #until(ms: number): number {
    const { environment, drainTimeoutMs } = this.#options;
    return this.#deadline - safePart(drainTimeoutMs) + ms - leaseNow(environment);
  }

  /** Returns the time that the drain has left for streams and new requests. */
  #timeForRequests(): number {
    if (this.#isUnwanted || this.#isDistrusted) return -Infinity;
    const { environment, drainTimeoutMs, callDurations } = this.#options;
    // Calls are accepted for as long as the drain waits for a stream.
    const callsMs = Math.min(LAST_CALLS_MS, drainTimeoutMs / 20) + 2 * callDurations.longest();
    return this.#deadline - leaseNow(environment) - Math.min(callsMs, drainTimeoutMs / 4);
  }

  #timeForStream(method: string): number {
    const { drainTimeoutMs, timeoutMs } = this.#options;
    const leftMs = this.#timeForRequests();
    // The stream of a GET is usually endless, so it must not use up the time of the user's work.
    if (method === 'GET')
      return this.#mayAdmit ? Math.min(leftMs, this.#until(streamWaitMs(drainTimeoutMs, timeoutMs))) : 0;
    if (this.#mayAdmit) return leftMs;
    // Nothing is admitted meanwhile, and the waiting requests must not time out.
    return Math.min(
      leftMs,
      this.#until(Math.min(timeoutMs / 2, this.#hasUsersEnd ? STREAM_PART * drainTimeoutMs : Infinity)),
    );
  }

  #stopWork(): void {
    this.#isOpen = false;
    this.#acquired.resolve();
    this.#drainBegan.resolve();
    this.#draining.abort();
    this.#admissions.drain();
  }

  #checkDeadlineAt(time: number): void {
    const { environment } = this.#options;
    this.#cancelDeadline = runAt(environment, time, () => {
      this.#endPostponement();
      this.#checkDeadline();
      if (this.isHeld) this.#checkDeadlineAt(Math.min(this.#lateDeadline, leaseNow(environment) + OVERTIME_POLL_MS));
    });
  }

  /** Whether all running work has passed its deadline. Without calls, the work is being ended. */
  #isOverdue(now: number): boolean {
    if (now < this.#deadline) return false;
    if (this.#calls === 0) return now >= this.#lateDeadline;
    for (const { deadline } of this.#lateWork) if (now < deadline) return false;
    return true;
  }

  #checkDeadline(): void {
    if (this.#error !== null) return;
    if (this.#isOverdue(leaseNow(this.#options.environment)))
      this.#release('was not released within its drain timeout');
    else if (!this.#options.isLeaseAlive()) this.lose('was lost with the lease of the instance');
  }

  #release(reason: string): void {
    if (this.#error !== null) return;
    this.lose(reason);
    this.#options.release({ shard: this.number, token: this.token });
  }

  /** Never rejects. */
  async #run(earlier: Promise<void> | null): Promise<void> {
    // The shard may drain from the start. Then nothing begins.
    await Promise.resolve();
    if (earlier !== null) await this.#waitFor(earlier);
    const end = await this.#acquire();
    if (end !== null) {
      this.#hasUsersEnd = end.isUsers === true;
      this.#open();
      await this.#drainBegan.promise;
      if (this.#calls > 0) {
        await new Promise<void>((resolve) => {
          this.#onIdle = resolve;
        });
      }
      try {
        await end();
      } catch (error) {
        this.#report(error, 'end');
      }
    }
    this.#release('was released');
    await earlier;
  }

  /** If the earlier ownership does not end, the shard is released: another instance can start. */
  async #waitFor(earlier: Promise<void>): Promise<void> {
    const cancel = this.#options.environment.after(MAX_FAILING_MS, () => {
      const what = `shard ${this.number} of ${JSON.stringify(this.space)}`;
      const seconds = MAX_FAILING_MS / 1000;
      this.#report(
        new KvorumError('ERR_TIMEOUT', `calls for an earlier ownership of ${what} run for ${seconds} s`),
        'end',
      );
      this.drain();
    });
    await Promise.race([earlier, this.#drainBegan.promise]);
    cancel();
  }

  /** Returns the function that ends the work, or null if the drain began before. */
  async #acquire(): Promise<EndOfWork | null> {
    const { environment, gate, onAcquire } = this.#options;
    const backoff = new Backoff(environment, BACKOFF);
    let failingSince: number | null = null;
    const call = async (): Promise<EndOfWork | null> => {
      // The wait may have been longer than the lease.
      this.#checkDeadline();
      return this.#draining.signal.aborted ? null : await onAcquire(this);
    };
    for (;;) {
      try {
        return await gate.run(this.#draining.signal, call);
      } catch (error) {
        this.#report(error, 'onAcquire');
      }
      failingSince ??= environment.now();
      if (environment.now() - failingSince >= MAX_FAILING_MS) this.#options.giveUp(this);
      await pause(environment, backoff.next(), this.#draining.signal);
    }
  }

  #open(): void {
    this.#checkDeadline();
    if (this.#draining.signal.aborted) return;
    this.#isOpen = true;
    this.#acquired.resolve();
  }

  #report(error: unknown, step: ShardStep): void {
    if (!isStop(error, this)) this.#options.onError(error, { space: this.space, step, shard: this });
  }
}

/** The limit keeps every sum finite: a node refuses a sync with another load. */
function checkUnits(units: unknown): number {
  if (typeof units === 'number' && units >= 0 && units <= Number.MAX_SAFE_INTEGER) return units;
  throw invalid('units', `a number from 0 to ${Number.MAX_SAFE_INTEGER}`);
}
