/**
 * One ownership of a shard in this process, from the grant to the release. Its phases are:
 *
 * 1. acquiring: an earlier ownership ends here, then `onAcquire` runs until it succeeds.
 * 2. open: calls are accepted.
 * 3. draining: running calls and requests finish (see drain/), then the function returned by
 *    `onAcquire` runs.
 * 4. ended: the shard is released.
 *
 * The loss of the lease leads from each phase to the last one. Functions that run by then still
 * finish, with `signal` aborted. Invariant: each successful `onAcquire` has exactly one end.
 */
import { Backoff } from '../../base/backoff.ts';
import { leaseNow, pause, type ClientEnvironment } from '../../base/environment.ts';
import { runAt } from '../locks/lease-timer.ts';
import { invalidOption, invariant, KvorumError } from '../../errors.ts';
import type { RateMeter } from '../calls/rate-meter.ts';
import { safePart } from '../locks/keep-alive.ts';
import type { AcquireGate } from './acquire-gate.ts';
import { Admissions, type AdmissionOptions, type AdmittedRequest } from './drain/admissions.ts';
import { streamWaitMs, type StreamLimits } from './drain/stream-wait.ts';
import type { ShardOwnership } from './messages.ts';
import { afterEffect } from './not-owner.ts';
import {
  isStop,
  MAX_FAILING_MS,
  RESTART_BACKOFF,
  type EndOfWork,
  type Shard,
  type ShardFunctions,
  type ShardStep,
} from './shard.ts';

export interface OwnershipOptions extends ShardFunctions, AdmissionOptions, StreamLimits {
  readonly environment: ClientEnvironment;
  readonly space: string;
  /** Prefix of the client. */
  readonly scope: string;
  /** The cluster takes the shard away when it has drained for longer than this. */
  readonly drainTimeoutMs: number;
  /** Reads the clock itself. When the lease has ended, the instance calls `end`. */
  isLeaseAlive(): boolean;
  /** Shared by all ownerships of the instance. */
  readonly gate: AcquireGate;
  /** Measures the load of the shards. */
  readonly meter: RateMeter;
  /** Called when a drain begins. */
  onDrain(): void;
  /** Reports to the cluster that the work on the shard has stopped. Called at most once. */
  release(ownership: ShardOwnership): void;
  /** Called after each error of `onAcquire` once it has failed for long. May release the shard. */
  giveUp(shard: Shard): void;
}

type Phase = 'acquiring' | 'open' | 'draining' | 'ended';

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
  #phase: Phase = 'acquiring';
  /** Thrown by `guard` in the phase `ended`. */
  #error: KvorumError | null = null;
  /** Start and deadline of the drain, as times of `leaseNow`. */
  #drainedAt = Infinity;
  #deadline = Infinity;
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
    this.#admissions = new Admissions(options, (method) => this.#awaitsStream(method));
    this.space = options.space;
    this.scope = options.scope;
    this.number = shard;
    this.token = token;
    this.ended = this.#run(earlier);
  }

  get draining(): AbortSignal {
    return this.#draining.signal;
  }

  /** True from the start of the drain on, and after a loss. */
  get isStopping(): boolean {
    return this.#phase === 'draining' || this.#phase === 'ended';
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

  /** True while the shard is on its way to this instance. */
  get isAcquiring(): boolean {
    this.#checkDeadline();
    return this.#phase === 'acquiring';
  }

  /** True while new requests are admitted. */
  get isOpen(): boolean {
    this.#checkDeadline();
    return this.#phase === 'open';
  }

  /** Whether calls are accepted: also while a drain waits for a handler, which may make them. */
  get isServing(): boolean {
    return this.isOpen || (this.#phase === 'draining' && this.#admissions.isAwaited && !this.#isDistrusted);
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
    return this.isOwned ? Math.max(0, 1 - (this.#deadline - leaseNow(environment)) / drainTimeoutMs) : 0;
  }

  /** Whether a request that `forward` has admitted may be using the shard. */
  get hasRequests(): boolean {
    return !this.#admissions.isEmpty;
  }

  /** Whether a drain may wait for the handler of a request until its deadline. */
  get hasHandlers(): boolean {
    return this.#admissions.hasHandlers;
  }

  /** Makes a drain wait for the handler of a request. Only while `isOpen`. */
  admit(request: AdmittedRequest, admitting: Set<object>): void {
    invariant(this.#phase === 'open', 'only an open shard admits a request');
    request.ended.throwIfAborted();
    const end = this.#beginWork();
    admitting.add(this);
    this.#admissions.add(request, () => {
      if (!this.#admissions.isAwaited) admitting.delete(this);
      end();
    });
  }

  /** Resolves when calls are accepted, or never will be. */
  get acquired(): Promise<void> {
    return this.#acquired.promise;
  }

  /** True until the cluster is informed that the work on the shard has stopped. */
  get isOwned(): boolean {
    return this.#phase !== 'ended';
  }

  /** Runs `call`, which a drain waits for. In a drain, only while other work still runs. */
  async run<T>(call: (shard: Ownership) => T | Promise<T>): Promise<T> {
    const isNested = this.#phase === 'draining' && this.#calls > 0;
    invariant(this.#phase === 'open' || isNested, 'no call begins after the last call of a drain');
    const end = this.#beginWork();
    this.#options.meter.count(this.number, 1);
    try {
      return await call(this);
    } catch (error) {
      throw afterEffect(error);
    } finally {
      end();
    }
  }

  /**
   * Starts the drain and its timer. No further request is admitted; for calls, see `isServing`.
   * `#run` releases the shard when the last handler and call have ended.
   */
  drain(): void {
    if (this.isStopping) return;
    this.#phase = 'draining';
    const { environment, drainTimeoutMs } = this.#options;
    this.#drainedAt = leaseNow(environment);
    this.#deadline = this.#drainedAt + safePart(drainTimeoutMs);
    this.#options.onDrain();
    this.#cancelDeadline = runAt(environment, this.#deadline, () => this.#checkDeadline());
    this.#stopWork();
  }

  /** Ends the ownership in this process: at its release, or if the cluster may have ended it. */
  end(reason: string): void {
    if (this.#phase === 'ended') return;
    this.#phase = 'ended';
    this.#error = new KvorumError('ERR_SHARD_LOST', `shard ${this.number} of ${JSON.stringify(this.space)} ${reason}`);
    this.#cancelDeadline();
    this.#admissions.lose();
    // First, so that a listener of `draining` can tell a handoff from a loss.
    this.#lost.abort(this.#error);
    this.#stopWork();
  }

  /** Counts a request or a call. Returns the function that ends it. */
  #beginWork(): () => void {
    this.#calls++;
    return () => {
      if (--this.#calls === 0) this.#onIdle?.();
    };
  }

  /** An owner that cannot go on, for example after `release`, waits for no stream. */
  #awaitsStream(method: string): boolean {
    if (this.#isUnwanted || this.#isDistrusted) return false;
    const waitMs = streamWaitMs(method, this.#options, this.#hasUsersEnd);
    return leaseNow(this.#options.environment) < this.#drainedAt + waitMs;
  }

  #stopWork(): void {
    this.#acquired.resolve();
    this.#drainBegan.resolve();
    this.#draining.abort();
    this.#admissions.drain();
  }

  #checkDeadline(): void {
    if (this.#phase === 'ended') return;
    if (leaseNow(this.#options.environment) >= this.#deadline)
      this.#release('was not released within its drain timeout');
    else if (!this.#options.isLeaseAlive()) this.end('was lost with the lease of the instance');
  }

  #release(reason: string): void {
    if (this.#phase === 'ended') return;
    this.end(reason);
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
    const backoff = new Backoff(environment, RESTART_BACKOFF);
    let failingSince: number | null = null;
    const call = async (): Promise<EndOfWork | null> => {
      // The wait may have been longer than the lease.
      this.#checkDeadline();
      return this.isStopping ? null : await onAcquire(this);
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
    if (this.#phase !== 'acquiring') return;
    invariant(this.#calls === 0, 'no call runs before its shard is open');
    this.#phase = 'open';
    this.#acquired.resolve();
  }

  #report(error: unknown, step: ShardStep): void {
    if (!isStop(error, this)) this.#options.onError(error, { space: this.space, step, shard: this });
  }
}

/** The limit keeps every sum finite: a node refuses a sync with another load. */
function checkUnits(units: unknown): number {
  if (typeof units === 'number' && units >= 0 && units <= Number.MAX_SAFE_INTEGER) return units;
  throw invalidOption('units', `must be a number from 0 to ${Number.MAX_SAFE_INTEGER}`);
}
