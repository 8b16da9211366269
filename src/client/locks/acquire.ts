/**
 * Acquisition of locks, semaphores, elections and barriers: a client waits in a queue, and holds
 * the grant by a lease. Each grant has a fencing token.
 */
import { DEFAULT_TTL_MS, MAX_WAIT_MS } from '../../api/call-table/client-limits.ts';
import { invalidOption, KvorumError } from '../../errors.ts';
import type { Attempt, ClientTransport, Grant, GrantRequest } from '../transport/api.ts';
import { Backoff } from '../calls/backoff.ts';
import type { RunOptions } from '../calls/caller.ts';
import type { ClientContext, AddCleanup } from '../client-context.ts';
import { durationMs } from '../duration.ts';
import type { Duration } from '../duration.ts';
import { KeepAlive } from './keep-alive.ts';
import type { Renewal } from './keep-alive.ts';
import { releaseOrExpire, LeaseHandle, openLease, undoUnanswered } from './lease.ts';
import { runOptions } from '../calls/run-options.ts';
import type { Lease } from './lease.ts';
import type { CallOptions } from '../options.ts';
import { isTransient } from '../calls/retry.ts';

/** Options of the calls that wait in a queue: for a lock, a semaphore or an election. */
export interface AcquireOptions extends CallOptions {
  /**
   * TTL of the lease that holds the lock: 1 s to 24 h. The client renews it after a third of the
   * TTL. Default '15s'.
   */
  readonly ttl?: Duration | undefined;
  /**
   * How long to wait in the queue, on top of `timeout`. Default 0: the call does not wait.
   * `Infinity`: until `signal` is aborted.
   *
   * Nodes limit a wait to one minute, so a longer wait consists of several requests. A lease keeps
   * the position in the queue between them. A lease of your own (`lease`) does not, because it
   * could then acquire a lock that nobody waits for any more.
   *
   * A wait of more than a minute also survives an outage of the cluster. If the outage lasts longer
   * than `ttl`, the client loses its position and joins the queue again.
   */
  readonly wait?: Duration | undefined;
  /**
   * Lease (or its id) that holds the lock, instead of one made for it. The lock is lost when the
   * lease ends. Releasing the lock keeps the lease.
   *
   * After an abort, or an error with outcome `unknown`, the lease may hold the lock: acquire again
   * with the same lease, or revoke the lease.
   */
  readonly lease?: Lease | string | undefined;
  /**
   * Description of the holder, shown to all clients: any JSON up to 4 KiB. Default: `owner` of the
   * client.
   */
  readonly owner?: unknown;
}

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
   * to another client. Its `reason` is the error that `guard` throws.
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

/**
 * Part of the TTL that must remain when `acquire` returns. Otherwise the client renews the lease
 * first.
 */
const FRESH = 0.9;

export interface GrantCalls {
  /** Name in messages, such as `lock "orders/42"`. */
  readonly what: string;
  acquire(transport: ClientTransport, request: GrantRequest, attempt: Attempt): Promise<Grant>;
  /** Absent for barriers, which hold nothing after the wait. */
  release?(transport: ClientTransport, grant: Grant, attempt: Attempt): Promise<unknown>;
}

export interface HoldCalls extends GrantCalls {
  renew(transport: ClientTransport, grant: Grant, attempt: Attempt): Promise<{ readonly ttlMs: number }>;
  release(transport: ClientTransport, grant: Grant, attempt: Attempt): Promise<unknown>;
}

/** A grant with the last renewal of its lease. */
interface FreshGrant {
  readonly grant: Grant;
  readonly life: Renewal;
  /** Lease made for this lock because of a long wait. It is revoked with the lock. */
  readonly ownLease: LeaseHandle | null;
}

/**
 * Acquires a lock. Rejects with ERR_LOCK_HELD when the wait is over, with ERR_LOCK_LOST if the lock
 * was lost before it could be returned, and as every write.
 */
export function acquire<H extends HoldHandle>(
  context: ClientContext,
  options: AcquireOptions,
  calls: HoldCalls,
  Handle: new (...parts: ConstructorParameters<typeof HoldHandle>) => H,
): Promise<H> {
  return context.runWithCleanup(async (addCleanup) => {
    const { grant, life, ownLease } = await acquireFresh(context, options, calls, addCleanup);
    const lease = ownLease ?? options.lease ?? null;
    const lostWith = lease !== null && typeof lease === 'object' ? lease : null;
    return new Handle(context, calls, grant, life, lostWith, ownLease);
  });
}

/**
 * Runs `work` while holding a lock, and releases the lock afterwards, also if `work` throws.
 * Resolves with the result of `work`.
 */
export async function whileHeld<H extends Hold, T>(
  hold: () => Promise<H>,
  work: (held: H) => T | Promise<T>,
): Promise<T> {
  if (typeof work !== 'function') {
    throw invalidOption('work', 'must be a function');
  }
  const held = await hold();
  let result: T;
  try {
    result = await work(held);
  } catch (error) {
    // The error of `work` matters more than that of the release: the lock ends with its lease.
    await held.close().catch(() => undefined);
    throw error;
  }
  await held.close();
  return result;
}

/** Waits for a grant that is not held afterwards: enters a barrier. */
export function passBarrier(context: ClientContext, options: AcquireOptions, calls: GrantCalls): Promise<Grant> {
  return context.runWithCleanup(async (addCleanup) => {
    const { grant, ownLease } = await waitForGrant(context, options, calls, addCleanup);
    await ownLease?.close();
    return grant;
  });
}

async function acquireFresh(
  context: ClientContext,
  options: AcquireOptions,
  calls: HoldCalls,
  addCleanup: AddCleanup,
): Promise<FreshGrant> {
  const { grant, sentAt, ownLease } = await waitForGrant(context, options, calls, addCleanup);
  const { ttlMs } = grant;
  const { lease, once } = options;
  const holder = ownLease ?? (lease instanceof LeaseHandle ? lease : null);
  // The TTL of an existing lease counts from its own last renewal. That time is unknown if the
  // caller passed an id, or if an earlier request with the same idempotency key may have made the
  // lease.
  const isNew = lease === undefined && typeof once !== 'object';
  const since = holder?.sentAt ?? (isNew ? sentAt : -Infinity);
  // A lease handle renews itself, and the lock is held no longer than its deadline.
  if (holder !== null || context.leaseNow() - since < ttlMs * (1 - FRESH))
    return { grant, life: { ttlMs, sentAt: since }, ownLease };
  try {
    const life = await context.renew(ttlMs, context.leaseNow() + ttlMs, options.signal, (transport, attempt) =>
      calls.renew(transport, grant, attempt),
    );
    return { grant, life, ownLease };
  } catch (error) {
    addCleanup(
      releaseOrExpire(context, context.leaseNow() + ttlMs, (transport, attempt) =>
        calls.release(transport, grant, attempt),
      ),
    );
    if (!KvorumError.is(error)) throw error;
    throw new KvorumError(
      'ERR_LOCK_LOST',
      `${calls.what} was lost before the client could return it: ${error.message}`,
      {
        cause: error,
      },
    );
  }
}

interface WaitResult {
  readonly grant: Grant;
  readonly sentAt: number;
  readonly ownLease: LeaseHandle | null;
}

async function waitForGrant(
  context: ClientContext,
  options: AcquireOptions,
  calls: GrantCalls,
  addCleanup: AddCleanup,
): Promise<WaitResult> {
  const { caller } = context;
  const { owner = caller.options.owner, signal } = options;
  const ttlMs = durationMs('ttl', options.ttl ?? DEFAULT_TTL_MS);
  const waitMs = durationMs('wait', options.wait ?? 0, { endless: true });
  const until = context.now() + waitMs;
  const given = typeof options.lease === 'object' ? options.lease.id : options.lease;
  const isLong = waitMs > MAX_WAIT_MS;
  const backoff = new Backoff(caller.environment, caller.options.backoff);
  let ownLease: LeaseHandle | null = null;
  /** The cluster has answered once. Only then does a long wait survive an outage. */
  let hasAnswered = given !== undefined;
  try {
    for (let turn = 1; ; turn++) {
      const began = context.now();
      const turnMs = Math.round(Math.max(0, Math.min(MAX_WAIT_MS, until - began)));
      try {
        if (isLong && given === undefined) {
          const once = onceOf(options, turn === 1 ? 'lease' : `lease${turn}`);
          ownLease ??= await openLease(context, { ...options, ...once });
          hasAnswered = true;
        }
        const lease = given ?? ownLease?.id;
        const request: GrantRequest = {
          ...(lease === undefined ? { ttlMs } : { lease }),
          ...(turnMs > 0 && { waitMs: turnMs }),
          ...(ownLease !== null && { keepPlace: true }),
          owner,
        };
        const run = { ...runOptions({ ...options, ...onceOf(options, turn) }), waitMs: turnMs };
        let sentAt = Infinity;
        const undoing = lease === undefined ? releaseUnanswered(context, addCleanup, request, ttlMs, calls) : {};
        const grant = await caller.run('write', { ...run, ...undoing }, (transport, attempt) => {
          // An earlier attempt may have been granted the lock, so the TTL counts from the first
          // one.
          sentAt = Math.min(sentAt, context.leaseNow());
          return calls.acquire(transport, request, attempt);
        });
        return { grant, sentAt, ownLease };
      } catch (error) {
        if (!KvorumError.is(error) || context.now() >= until) throw error;
        if (error.code === 'ERR_LOCK_HELD') {
          // Waits once more, unless the time is over or the node answered without waiting.
          if (turnMs < MAX_WAIT_MS || context.now() - began < turnMs / 2) throw error;
          continue;
        }
        const isLeaseLost = error.code === 'ERR_LEASE_NOT_FOUND' && given === undefined;
        const isOutage = isLong && hasAnswered && (isTransient(error) || error.code === 'ERR_SESSION_EXPIRED');
        // A repeated request with the same lease gets the same position or token. A barrier has no
        // such record: a party may have passed it already.
        const isRepeatable = calls.release !== undefined || error.outcome === 'none';
        if (!isRepeatable || !(isLeaseLost || isOutage)) throw error;
        if (ownLease !== null && (isLeaseLost || ownLease.signal.aborted)) {
          addCleanup(ownLease.close());
          ownLease = null;
        }
        await caller.pause(backoff.next(), signal);
      }
    }
  } catch (error) {
    // Revoking the lease removes the waiter from the queue.
    if (ownLease !== null) addCleanup(ownLease.close());
    throw error;
  }
}

/**
 * Releases a lock that was granted after its caller gave up, for requests that make a lease of
 * their own.
 */
function releaseUnanswered(
  context: ClientContext,
  addCleanup: AddCleanup,
  request: GrantRequest,
  ttlMs: number,
  calls: GrantCalls,
): RunOptions {
  if (calls.release === undefined) return {};
  // The shortened wait removes the waiter from the queue.
  const shortened = request.waitMs === undefined ? request : { ...request, waitMs: 1 };
  return undoUnanswered<Grant>(context, addCleanup, {
    ttlMs,
    ask: (transport, attempt) => calls.acquire(transport, shortened, attempt),
    undo: (grant, endsBy) =>
      releaseOrExpire(context, endsBy, async (transport, attempt) => calls.release?.(transport, grant, attempt)),
  });
}

/**
 * Derives an idempotency key for each request of a long wait, since a key identifies one request.
 */
function onceOf({ once }: CallOptions, part: number | string): Pick<CallOptions, 'once'> {
  if (once === undefined) return {};
  return typeof once === 'object' && part !== 1 ? { once: { key: `${once.key}:${part}` } } : { once };
}

export class HoldHandle implements Hold {
  readonly name: string;
  readonly scope: string;
  readonly token: number;
  readonly lease: string;
  readonly #context: ClientContext;
  readonly #calls: HoldCalls;
  readonly #grant: Grant;
  readonly #life: KeepAlive;
  readonly #ownLease: LeaseHandle | null;
  #closing: Promise<void> | null = null;

  /** The lock is lost when `lease` ends. `ownLease` is revoked when the lock is released. */
  constructor(
    context: ClientContext,
    calls: HoldCalls,
    grant: Grant,
    life: Renewal,
    lease: Lease | null,
    ownLease: LeaseHandle | null,
  ) {
    this.name = grant.name;
    this.scope = context.scope;
    this.token = grant.token;
    this.lease = grant.lease;
    this.#context = context;
    this.#calls = calls;
    this.#grant = grant;
    this.#ownLease = ownLease;
    const onLeaseLost = (): void => this.#life.end(this.#life.lostError('its lease has ended'));
    this.#life = new KeepAlive({
      environment: context.caller.environment,
      what: calls.what,
      lostCode: 'ERR_LOCK_LOST',
      ...life,
      renew: (deadline, signal) =>
        context.renew(this.#life.ttlMs, deadline, signal, (transport, attempt) =>
          calls.renew(transport, grant, attempt),
        ),
      onEnd: () => {
        lease?.signal.removeEventListener('abort', onLeaseLost);
        if (this.#closing === null) context.untrack(this);
      },
    });
    context.track(this);
    lease?.signal.addEventListener('abort', onLeaseLost, { once: true });
    if (lease?.signal.aborted === true) onLeaseLost();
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
    return this.#life.remaining();
  }

  close(): Promise<void> {
    return (this.#closing ??= this.#close());
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  async #close(): Promise<void> {
    const endsBy = this.#life.endsBy();
    this.#life.end(new KvorumError('ERR_LOCK_LOST', `${this.#calls.what} was released`));
    try {
      // Releases the lock before its lease: a lock that ends with its lease counts as lost, and its
      // lock delay applies.
      if (!this.#life.isGone) {
        await releaseOrExpire(this.#context, endsBy, (transport, attempt) =>
          this.#calls.release(transport, this.#grant, attempt),
        );
      }
      await this.#ownLease?.close();
    } finally {
      this.#context.untrack(this);
    }
  }
}
