/** The handle of a held lock, permit or leadership, and the drain of the work under it. */
import { within } from '../../base/environment.ts';
import { invariant, KvorumError } from '../../errors.ts';
import type { Grant } from '../transport/api.ts';
import type { ClientContext } from '../client-context.ts';
import type { Acquisition } from './acquisition.ts';
import type { Drainable, LockLease } from './holds.ts';
import { KeepAlive, type Renewal } from './keep-alive.ts';
import type { LeaseHandle } from './lease.ts';

/** A held lock, permit or leadership. The client renews it until it is released or lost. */
export interface Hold extends AsyncDisposable {
  readonly name: string;
  /**
   * Prefix of the client that holds the lock (`Client.scoped`), empty for none. It is part of the
   * key of a fence in a database.
   */
  readonly scope?: string;
  /**
   * Fencing token: larger than that of every earlier holder of the name. Pass it to the protected
   * resource, which must refuse smaller tokens. A process that was paused does not notice that its
   * lock has expired.
   */
  readonly token: number;
  /** Id of the lease that holds the lock. */
  readonly lease: string;
  /**
   * Aborts when the lock may be lost, or was released; always before the cluster can grant the lock
   * to another client. Also aborts when its client or lease is closed. Its `reason` is the error
   * that `guard` throws.
   *
   * The TTL counts from when the last acknowledged renewal was sent. Sleep of the machine counts
   * too, and aborts the signal within 2 s of waking. A wall clock that is set forward looks like
   * sleep. A lost lock stays lost, even if the cluster has kept its lease.
   */
  readonly signal: AbortSignal;
  /**
   * Throws ERR_LOCK_LOST if the lock may be lost, or was released. It reads the clock itself, since
   * a stalled event loop delays timers and `signal`.
   */
  guard(): void;
  /**
   * Returns the milliseconds until the lock counts as lost unless a renewal succeeds; 0 once it is
   * lost.
   */
  remaining(): number;
  /**
   * Releases the lock. Retries until the cluster answers or the lease must have expired, and
   * resolves after `closeTimeout` of the client at the latest. May be repeated, also after the lock
   * was lost.
   */
  close(): Promise<void>;
}

export interface HoldParts {
  readonly grant: Grant;
  /** Last renewal of the lease. */
  readonly life: Renewal;
  /** Lease made for this lock because of a long wait. It is revoked with the lock. */
  readonly ownLease: LeaseHandle | null;
  readonly acquisition: Acquisition;
}

export class HoldHandle implements Hold {
  readonly name: string;
  readonly scope: string;
  readonly token: number;
  readonly lease: string;
  readonly #context: ClientContext;
  readonly #acquisition: Acquisition;
  readonly #grant: Grant;
  readonly #life: KeepAlive;
  readonly #ownLease: LeaseHandle | null;
  /** The lock is lost when one of these leases ends. */
  readonly #leases: readonly LockLease[];
  readonly #onLeaseLost = (): void => this.#life.end(this.#life.lostError('its lease has ended'));
  readonly #drainable: Drainable;
  /** Resolves when the function under the lock has ended. Null while none runs. */
  #work: Promise<void> | null = null;
  /** All locks of its set, itself included. */
  #set: readonly HoldHandle[] = [];
  #draining: Promise<boolean> | null = null;
  #closing: Promise<void> | null = null;
  #isReleased = false;

  constructor(context: ClientContext, { grant, life, ownLease, acquisition }: HoldParts) {
    this.name = grant.name;
    this.scope = context.scope;
    this.token = grant.token;
    this.lease = grant.lease;
    this.#context = context;
    this.#acquisition = acquisition;
    this.#grant = grant;
    this.#ownLease = ownLease;
    this.#leases = [ownLease, acquisition.lease].filter((lease) => lease !== null);
    this.#drainable = {
      isWorking: () => this.#work !== null,
      drain: (reason) => (this.#draining ??= this.#drain(reason)),
      released: (lease) => (lease === this.lease ? null : this.#closing),
    };
    this.#life = new KeepAlive({
      environment: context.caller.environment,
      what: acquisition.calls.what,
      lostCode: 'ERR_LOCK_LOST',
      ...life,
      renew: (deadline, signal) =>
        context.renew(this.#life.ttlMs, deadline, signal, (transport, attempt) =>
          acquisition.renew(transport, grant, attempt),
        ),
      onEnd: () => this.#onEnd(),
    });
    context.track(this);
    // The revocation of the shared lease would not release a side lease.
    if (acquisition.isSide) acquisition.list('add', grant, this.#drainable);
    for (const lease of this.#leases) lease.signal.addEventListener('abort', this.#onLeaseLost, { once: true });
    if (this.#leases.some((lease) => lease.signal.aborted)) this.#onLeaseLost();
  }

  /** Runs the function of `withLock` or `withElection`, unless one of its locks has ended. */
  static async run<T>(held: Iterable<unknown>, work: () => T | Promise<T>): Promise<T> {
    const holds = Array.from(held, (hold) => {
      invariant(hold instanceof HoldHandle, 'the client makes all its handles');
      hold.#acquisition.refuseIfClosing();
      hold.guard();
      return hold;
    });
    const { promise, resolve } = Promise.withResolvers<void>();
    for (const hold of holds) {
      hold.#work = promise;
      hold.#acquisition.list('add', hold.#grant, hold.#drainable);
    }
    try {
      return await work();
    } finally {
      for (const hold of holds) hold.#work = null;
      resolve();
    }
  }

  /** Whether `error` has ended the lock although the cluster has not reported its end. */
  static hasExpiredWith(hold: HoldHandle, error: unknown): boolean {
    return hold.signal.reason === error && !hold.#life.isGone;
  }

  /** Aborts the signal of a lock, but renews the lock until it is closed. */
  static interrupt(hold: Hold, reason: string): void {
    invariant(hold instanceof HoldHandle, 'the client makes all its handles');
    hold.#life.interrupt(new KvorumError('ERR_LOCK_LOST', `${hold.#acquisition.calls.what} ends: ${reason}`));
  }

  /**
   * Makes `holds` a set: when one of them is lost, the others are no longer renewed. They are not
   * released, because their holder may need time to stop.
   */
  static link(holds: readonly HoldHandle[]): void {
    for (const hold of holds) hold.#set = holds;
  }

  protected get context(): ClientContext {
    return this.#context;
  }

  get signal(): AbortSignal {
    return this.#life.signal;
  }

  guard(): void {
    this.#life.guard();
  }

  remaining(): number {
    // A lease that finds its time over ends the lock, so the leases come first.
    return Math.min(...this.#leases.map((lease) => lease.remaining()), this.#life.remaining());
  }

  close(): Promise<void> {
    return (this.#closing ??= this.#close());
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  #ignoreLeases(): void {
    for (const lease of this.#leases) lease.signal.removeEventListener('abort', this.#onLeaseLost);
  }

  #onEnd(): void {
    this.#ignoreLeases();
    if (this.#isReleased) return;
    for (const other of this.#set) other.#life.end(this.#life.signal.reason as KvorumError);
    this.#context.untrack(this);
    // A program need not close a lost handle, so its lease must end by itself.
    this.#ownLease?.expire();
    // A function keeps the entry of its grant until it has ended.
    if (this.#work !== null) return;
    this.#acquisition.list('delete', this.#grant, this.#drainable);
    if (this.#life.isGone) this.#acquisition.drop();
    else this.#acquisition.lose(this.#grant);
  }

  async #drain(reason: string): Promise<boolean> {
    const work = this.#work;
    if (work !== null) {
      const { environment, options } = this.#context.caller;
      // The renewals of the lock also renew a lease whose handle is closed.
      this.#ignoreLeases();
      HoldHandle.interrupt(this, reason);
      await within(environment, options.closeTimeoutMs, work);
      if (this.#work !== null && !this.#isReleased) {
        this.#life.end(this.#life.lostError(reason));
        return false;
      }
    }
    // `withLock` or `close()` of the handle reports the error.
    this.close().catch(() => undefined);
    return true;
  }

  async #close(): Promise<void> {
    if (this.#isReleased) return;
    this.#isReleased = true;
    const endsBy = this.#life.endsBy();
    this.#life.end(new KvorumError('ERR_LOCK_LOST', `${this.#acquisition.calls.what} was released`));
    this.#acquisition.list('delete', this.#grant, this.#drainable);
    try {
      // Releases the lock before its lease: a lock that ends with its lease counts as lost, and its
      // lock delay applies.
      if (this.#life.isGone) this.#acquisition.drop();
      else await this.#acquisition.release(this.#grant, endsBy);
      await this.#ownLease?.close();
    } finally {
      this.#context.untrack(this);
    }
  }
}
