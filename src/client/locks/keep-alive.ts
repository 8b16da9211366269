/**
 * Renews a lease or lock until it is ended, and determines when its holder must consider it lost.
 *
 * The holder fences itself (docs/coordinate/locks.md). Its deadline counts from the moment at which
 * the last acknowledged renewal was **sent**, on its own monotonic clock. The cluster counts from
 * the arrival of the renewal, so the deadline of the holder comes first.
 *
 * Timers are not sufficient: a stalled event loop delays them, and so does a machine that sleeps.
 * So every method first reads a clock that includes the time asleep (`leaseNow`). No clock can stop
 * code that has already checked it; fencing tokens protect against that.
 */
import { leaseNow, type ClientEnvironment } from '../../base/environment.ts';
import { runAt } from './lease-timer.ts';
import { KvorumError, type ErrorCode } from '../../errors.ts';

export interface KeepAliveOptions {
  readonly environment: ClientEnvironment;
  /** Name in messages, such as `lock "orders/42"`. */
  readonly what: string;
  readonly lostCode: ErrorCode;
  readonly ttlMs: number;
  /** Time at which the last acknowledged grant or renewal was sent (`leaseNow`). */
  readonly sentAt: number;
  /** Sends one renewal. Retries until `deadline` (`leaseNow`), or until `signal` is aborted. */
  renew(deadline: number, signal: AbortSignal): Promise<Renewal>;
  /** Called once, when it is lost or released. */
  readonly onEnd?: () => void;
}

export interface Renewal {
  readonly ttlMs: number;
  /** Time at which the acknowledged attempt was sent (`leaseNow`). */
  readonly sentAt: number;
}

/**
 * Part of the TTL that the holder gives up as a safety margin. Two clocks whose speeds differ by
 * less agree on the order of the deadlines.
 */
const DRIFT = 0.01;
const MIN_MARGIN_MS = 10;
/** Longest delay between the deadline of a lease and its expiry, with a stable leader. */
export const EXPIRY_DELAY_MS = 1000;

/**
 * Returns the part of a period that the holder may rely on if the cluster counts the same period
 * from a later moment. The clocks may differ by 1 %.
 */
export function safePart(periodMs: number): number {
  return periodMs - Math.max(MIN_MARGIN_MS, periodMs * DRIFT);
}

/** Errors by which the cluster reports that the lease or lock has ended. */
const GONE: ReadonlySet<ErrorCode> = new Set<ErrorCode>(['ERR_LOCK_LOST', 'ERR_LEASE_NOT_FOUND']);

export class KeepAlive {
  readonly #options: KeepAliveOptions;
  readonly #controller = new AbortController();
  /** Cancels pending renewals. */
  #renewals = this.#controller;
  #ttlMs = 0;
  #sentAt = -Infinity;
  /** Deadline after which it counts as lost (`leaseNow`). */
  #deadline = 0;
  /** `#clockLead` at the last renewal. */
  #leadMs = 0;
  #error: KvorumError | null = null;
  #isGone = false;
  #cancelRenewal: () => void = () => undefined;
  #cancelDeadline: () => void = () => undefined;

  constructor(options: KeepAliveOptions) {
    this.#options = options;
    this.#setRenewed(options);
  }

  get ttlMs(): number {
    return this.#ttlMs;
  }

  get sentAt(): number {
    return this.#sentAt;
  }

  /** Aborts with the error that `guard` throws. */
  get signal(): AbortSignal {
    this.#checkDeadline();
    return this.#controller.signal;
  }

  /** Throws if it is lost or released, even if the timers are late. */
  guard(): void {
    this.#checkDeadline();
    this.#controller.signal.throwIfAborted();
  }

  /**
   * Returns the milliseconds until it counts as lost unless a renewal succeeds; 0 once it is lost.
   */
  remaining(): number {
    this.#checkDeadline();
    return this.#controller.signal.aborted ? 0 : this.#deadline - this.#now();
  }

  /** True if the cluster reported that it has ended, so that there is nothing to release. */
  get isGone(): boolean {
    return this.#isGone;
  }

  /**
   * Returns the time (`leaseNow`) by which it must have expired, whatever became of the renewals.
   */
  endsBy(): number {
    return this.#now() + this.#ttlMs + EXPIRY_DELAY_MS;
  }

  /** Ends it for its holder, but goes on renewing until `end`: the holder needs time to stop. */
  interrupt(error: KvorumError): void {
    if (this.#controller.signal.aborted) return;
    this.#renewals = new AbortController();
    this.#controller.abort(error);
    // The abort may have cancelled a renewal.
    void this.renew();
  }

  /** Ends the renewals: it was lost, or released by its holder. */
  end(error: KvorumError): void {
    if (this.#error !== null) return;
    this.#error = error;
    this.#cancelRenewal();
    this.#cancelDeadline();
    this.#controller.abort(error);
    this.#renewals.abort(error);
    this.#options.onEnd?.();
  }

  lostError(reason: string): KvorumError {
    const { lostCode, what } = this.#options;
    return new KvorumError(lostCode, `${what} was lost: ${reason}`);
  }

  #now(): number {
    return leaseNow(this.#options.environment);
  }

  #checkDeadline(): void {
    if (this.#error !== null || this.#now() < this.#deadline) return;
    const jumpMs = Math.round(this.#clockLead() - this.#leadMs);
    const jump = `, because the clock jumped ${jumpMs} ms ahead: the machine slept, its time was set, or a test fakes timers`;
    this.end(this.lostError(`it could not be renewed within ${this.#ttlMs} ms${jumpMs > this.#ttlMs / 3 ? jump : ''}`));
  }

  /** Returns how far the lease clock is ahead of the time for which the process has really run. */
  #clockLead(): number {
    const { environment } = this.#options;
    return this.#now() - (environment.realNow?.() ?? environment.now());
  }

  #setRenewed({ ttlMs, sentAt }: Renewal): void {
    // A renewal that was sent later was acknowledged first.
    if (sentAt < this.#sentAt) return;
    this.#ttlMs = ttlMs;
    this.#sentAt = sentAt;
    this.#leadMs = this.#clockLead();
    this.#deadline = sentAt + safePart(ttlMs);
    this.#cancelDeadline();
    this.#cancelDeadline = runAt(this.#options.environment, this.#deadline, () => this.#checkDeadline());
    this.#renewAfter(sentAt + ttlMs / 3 - this.#now());
  }

  #renewAfter(delayMs: number): void {
    this.#cancelRenewal();
    this.#cancelRenewal = this.#options.environment.after(Math.max(0, delayMs), () => void this.renew(), true);
  }

  /** Renews at once. Never rejects. Several renewals may be pending at the same time. */
  async renew(): Promise<void> {
    this.#checkDeadline();
    if (this.#error !== null) return;
    const { signal } = this.#renewals;
    try {
      const renewal = await this.#options.renew(this.#deadline, signal);
      // An acknowledgement after the deadline proves that the cluster has kept the lease, but it
      // does not revive the handle. `guard` throws and `signal` is aborted from the deadline on,
      // and code that has seen either has stopped for good. A handle must not be lost for one part
      // of a program and held for another.
      this.#checkDeadline();
      if (this.#error === null) this.#setRenewed(renewal);
    } catch (error) {
      // The reason of an abort is no answer of the cluster.
      if (signal.aborted) return;
      if (KvorumError.is(error) && GONE.has(error.code)) {
        this.#isGone = true;
        this.end(this.lostError(error.message));
        return;
      }
      // No node was reachable, or the answer was invalid. Retries while there is time.
      this.#renewAfter(this.#ttlMs / 10);
    }
  }
}
