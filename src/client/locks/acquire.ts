/**
 * Acquisition of locks, semaphores, elections and barriers: a client waits in a queue, and holds
 * the grant by a lease. Each grant has a fencing token.
 */
import { DEFAULT_TTL_MS, MAX_WAIT_MS } from '../../api/call-table/client-limits.ts';
import { Backoff } from '../../base/backoff.ts';
import { durationMs } from '../../base/duration-option.ts';
import { isTransient } from '../../base/retry.ts';
import { warn } from '../../base/warning.ts';
import { invalidOption, KvorumError } from '../../errors.ts';
import type { Grant, GrantRequest } from '../transport/api.ts';
import type { RunOptions } from '../calls/caller.ts';
import type { ClientContext, AddCleanup } from '../client-context.ts';
import type { AcquireOptions } from './acquire-options.ts';
import { Acquisition } from './acquisition.ts';
import type { GrantCalls, HoldCalls } from './acquisition.ts';
import { HoldHandle } from './hold.ts';
import type { Hold, HoldParts } from './hold.ts';
import { isLeaseHandle, openLease, releaseOrExpire, undoUnanswered, type LeaseHandle } from './lease.ts';
import { runOptions } from '../calls/run-options.ts';
import type { LockLease } from './holds.ts';
import type { CallOptions } from '../options.ts';
import type { LockSet } from './lock.ts';
import { LockSetHandle } from './lock-set.ts';
import { ownerOf } from './owner.ts';

/**
 * Part of the TTL that must remain when `acquire` returns. Otherwise the client renews the lease
 * first.
 */
const FRESH = 0.9;
/** Rest of its lease with which the grant of a long wait still reaches the caller alive. */
const MIN_LEFT_MS = 50;

/** A grant with the last renewal of its lease. */
type FreshGrant = Pick<HoldParts, 'grant' | 'life' | 'ownLease'>;

/**
 * Acquires a lock. Rejects with ERR_LOCK_HELD when the wait is over, with ERR_LOCK_LOST if the lock
 * was lost before it could be returned, and as every write.
 */
export function acquire<H extends HoldHandle>(
  context: ClientContext,
  options: AcquireOptions,
  calls: HoldCalls,
  Handle: new (context: ClientContext, parts: HoldParts) => H,
): Promise<H> {
  return context.runWithCleanup(async (addCleanup) => {
    const acquisition = new Acquisition(context, options, calls);
    try {
      const fresh = await whileOpen(context, acquisition.options, acquisition.sideOf, async (stoppable) => {
        if (acquisition.hasSpentGrant) await acquisition.releaseSpent(stoppable);
        return acquireFresh(context, stoppable, acquisition, addCleanup);
      });
      return new Handle(context, { ...fresh, acquisition });
    } catch (error) {
      acquisition.fail(error);
      throw error;
    }
  });
}

/** Runs an acquisition. Its wait also ends when the client drains its locks, or `lease` ends. */
async function whileOpen<T>(
  { holds }: ClientContext,
  options: AcquireOptions,
  lease: LockLease | null,
  run: (options: AcquireOptions) => Promise<T>,
): Promise<T> {
  holds.refuseIfClosing();
  lease?.guard();
  options.signal?.throwIfAborted();
  if ((options.wait ?? 0) === 0) return run(options);
  const wait = new AbortController();
  const signals = [options.signal, lease?.signal];
  const onAbort = (): void => wait.abort(signals.find((signal) => signal?.aborted)?.reason);
  for (const signal of signals) signal?.addEventListener('abort', onAbort);
  holds.waits.add(wait);
  try {
    return await run({ ...options, signal: wait.signal });
  } finally {
    holds.waits.delete(wait);
    for (const signal of signals) signal?.removeEventListener('abort', onAbort);
  }
}

/**
 * Runs `work` while holding a lock, and releases the lock afterwards, also if `work` throws.
 * Resolves with the result of `work`.
 */
export async function whileHeld<H extends Hold | LockSet, T>(
  hold: () => Promise<H>,
  work: (held: H) => T | Promise<T>,
): Promise<T> {
  if (typeof work !== 'function') {
    throw invalidOption('work', 'must be a function');
  }
  const held = await hold();
  let result: T;
  try {
    result = await HoldHandle.run(held instanceof LockSetHandle ? new Set(held.locks) : [held], () => work(held));
  } catch (error) {
    // The error of `work` matters more than that of the release: the lock ends with its lease.
    await held.close().catch(() => undefined);
    throw error;
  }
  await held.close();
  return result;
}

/** Waits for a grant that is not held afterwards: enters a barrier. */
export function passBarrier(
  context: ClientContext,
  { name, parties }: { readonly name: string; readonly parties: number },
  options: AcquireOptions,
): Promise<{ readonly token: number }> {
  const calls: GrantCalls = {
    what: `barrier ${JSON.stringify(name)}`,
    acquire: (transport, request, attempt) =>
      transport.call('barriers', 'enter', [name, { ...request, parties }], attempt),
  };
  return context.runWithCleanup(async (addCleanup) => {
    const { grant, ownLease } = await whileOpen(context, options, null, (stoppable) =>
      waitForGrant(context, stoppable, calls, addCleanup),
    );
    await ownLease?.close();
    return { token: grant.token };
  });
}

async function acquireFresh(
  context: ClientContext,
  options: AcquireOptions,
  acquisition: Acquisition,
  addCleanup: AddCleanup,
): Promise<FreshGrant> {
  const { calls } = acquisition;
  const { grant, sentAt, ownLease } = await waitForGrant(context, options, calls, addCleanup, acquisition);
  acquisition.granted(grant);
  const { ttlMs } = grant;
  const { lease, once } = options;
  const holder = ownLease ?? (isLeaseHandle(lease) ? lease : null);
  // The TTL of an existing lease counts from its own last renewal. That time is unknown if the
  // caller passed an id, or if an earlier request with the same idempotency key may have made the
  // lease.
  const isNew = lease === undefined && typeof once !== 'object';
  const since = holder === null ? (isNew ? sentAt : -Infinity) : context.leaseNow() - holder.ageMs;
  // A lease handle renews itself, and the lock is held no longer than its deadline.
  const isFresh = holder !== null || context.leaseNow() - since < ttlMs * (1 - FRESH);
  // The answer to an idempotency key may name a grant that has ended long ago, and a side lease
  // gets its grant even if the shared lease has ended.
  const isCertain = typeof once !== 'object' && acquisition.unwatchedLease === undefined;
  if (isFresh && isCertain) return { grant, life: { ttlMs, sentAt: since }, ownLease };
  try {
    const life = await context.renew(ttlMs, context.leaseNow() + ttlMs, options.signal, (transport, attempt) =>
      acquisition.renew(transport, grant, attempt),
    );
    return { grant, life, ownLease };
  } catch (error) {
    const released = acquisition.release(grant, context.leaseNow() + ttlMs);
    addCleanup(Promise.allSettled([released]).then(() => ownLease?.close()));
    if (!KvorumError.is(error) || error === acquisition.options.signal?.reason) throw error;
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

/**
 * Waits until one deadline. Each request asks only for the time that is left, also a retry, so the
 * node ends the wait before the client gives up. A long wait takes several turns of a minute.
 */
async function waitForGrant(
  context: ClientContext,
  options: AcquireOptions,
  calls: GrantCalls,
  addCleanup: AddCleanup,
  acquisition?: Acquisition,
): Promise<WaitResult> {
  const { caller } = context;
  const { signal } = options;
  const owner = ownerOf(caller, options);
  const ttlMs = durationMs('ttl', options.ttl ?? DEFAULT_TTL_MS);
  const waitMs = durationMs('wait', options.wait ?? 0, { endless: true });
  const until = context.now() + waitMs;
  const given = typeof options.lease === 'object' ? options.lease.id : options.lease;
  const isLong = waitMs > MAX_WAIT_MS;
  const isBarrier = calls.release === undefined;
  const backoff = new Backoff(caller.environment, caller.options.backoff);
  let ownLease: LeaseHandle | null = null;
  const isInherited = acquisition?.isInherited ?? false;
  /** A node may cancel the wait of an earlier caller late, and with it the wait of this one. */
  let mayBeCancelled = isInherited;
  /** The cluster has answered this wait, which therefore did not begin during an outage. */
  let hasLease = given !== undefined;
  try {
    for (let turn = 1; ; turn++) {
      const began = context.now();
      const turnMs = Math.round(Math.max(0, Math.min(MAX_WAIT_MS, until - began)));
      const isLast = until - began <= MAX_WAIT_MS;
      // Never 0 for a wait: a retry must be the same command.
      const leftMs = (): number => (waitMs === 0 ? 0 : Math.max(1, turnMs - Math.floor(context.now() - began)));
      try {
        if (isLong && given === undefined) {
          const once = onceOf(options, turn === 1 ? 'lease' : `lease${turn}`);
          ownLease ??= await openLease(context, { ...options, ...once });
          hasLease = true;
        }
        const lease = given ?? ownLease?.id;
        const request: GrantRequest = {
          ...(lease === undefined ? { ttlMs } : { lease }),
          ...(waitMs > 0 && { waitMs: leftMs() }),
          // A party that has run out of time must not count until its lease is revoked.
          ...(ownLease !== null && !(isBarrier && isLast) && { keepPlace: true }),
          owner,
        };
        // A barrier keeps no holders, and may open between two turns. With one key for all turns,
        // the next turn learns that, instead of entering again.
        const once =
          isBarrier && ownLease !== null ? { once: { key: `kvorum-barrier-${ownLease.id}` } } : onceOf(options, turn);
        const run = { ...runOptions({ ...options, ...once }), waitMs: leftMs() };
        let sentAt = Infinity;
        const undoing = lease === undefined ? releaseUnanswered(context, addCleanup, request, ttlMs, calls) : {};
        const grant = await caller.run('write', { ...run, ...undoing }, (transport, attempt) => {
          // An earlier attempt may have been granted the lock, so the TTL counts from the first
          // one.
          sentAt = Math.min(sentAt, context.leaseNow());
          return calls.acquire(transport, waitMs > 0 ? { ...request, waitMs: leftMs() } : request, attempt);
        });
        // A cluster that was down gives each lease a whole TTL, even if its client gave it up.
        if (!isBarrier && ownLease !== null && ownLease.remaining() < MIN_LEFT_MS) {
          // A lock that ends with its lease would begin its lock delay.
          await releaseOrExpire(context, context.leaseNow() + ttlMs, async (transport, attempt) =>
            calls.release?.(transport, grant, attempt),
          );
          throw new KvorumError('ERR_LEASE_NOT_FOUND', `the lease for ${calls.what} has ended during the wait`);
        }
        return { grant, sentAt, ownLease };
      } catch (error) {
        const resizing = resizingError(error, calls);
        const isRefused = resizing !== null || (isInherited && KvorumError.is(error, 'ERR_LOCK_HELD'));
        if (isRefused && (await acquisition?.releaseObstacle(options)) === true) continue;
        if (resizing !== null) {
          if (context.now() >= until) throw resizing;
          await caller.pause(Math.min(backoff.next(), until - context.now()), signal);
          continue;
        }
        signal?.throwIfAborted();
        if (!KvorumError.is(error) || began >= until) throw error;
        if (error.code === 'ERR_LEASE_NOT_FOUND' && mayBeCancelled) {
          mayBeCancelled = false;
          continue;
        }
        if (error.code === 'ERR_LOCK_HELD') {
          // Waits once more, unless the time is over or the node answered without waiting.
          if (isLast || context.now() - began < turnMs / 2) throw error;
          continue;
        }
        const isLeaseLost = error.code === 'ERR_LEASE_NOT_FOUND' && given === undefined;
        const isFailure = isTransient(error) || error.code === 'ERR_SESSION_EXPIRED';
        // Without any answer so far, the endpoints may be mistyped, and the caller must learn that.
        const hasAnswered = given !== undefined || context.root.caller.hasAnswered === true;
        const isOutage = isLong && hasAnswered && isFailure && context.now() < until;
        // A repeated request with the same lease gets the same position or token. A party may have
        // passed its barrier already, which only a request with the same key finds out.
        const isRepeatable = !isBarrier || error.outcome === 'none' || (isOutage && given === undefined);
        if (!isRepeatable || !(isLeaseLost || isOutage)) throw error;
        if (!hasLease) warnOfOutage(context, calls.what, error);
        if (ownLease !== null && (isLeaseLost || (ownLease.signal.aborted && !isBarrier))) {
          addCleanup(ownLease.close());
          ownLease = null;
        }
        await caller.pause(Math.min(backoff.next(), Math.max(0, until - context.now())), signal);
      }
    }
  } catch (error) {
    // Revoking the lease removes the waiter from the queue.
    if (ownLease !== null) addCleanup(ownLease.close());
    throw error;
  }
}

/** Clients that have warned. A warning for each wait would flood the log during an outage. */
const warnedClients = new WeakSet<object>();

function warnOfOutage({ root }: ClientContext, what: string, { message }: KvorumError): void {
  if (warnedClients.has(root)) return;
  warnedClients.add(root);
  warn(
    `the wait for ${what} has begun during an outage, and goes on until the cluster is back: ${message}. ` +
      'To fail instead, give the call a wait of at most a minute, or a signal',
  );
}

/**
 * Returns ERR_LOCK_HELD if a semaphore was refused because its users have another number of
 * permits, otherwise null. The queue belongs to those users, so the caller has to ask again. Nodes
 * of 0.8.0 and earlier give this reason in the message only.
 */
function resizingError(error: unknown, { what, permits }: GrantCalls): KvorumError | null {
  if (permits === undefined || !KvorumError.is(error, 'ERR_INVALID_ARGUMENT')) return null;
  const inUse =
    (error.details['permits'] as number | undefined) ??
    / is in use as a semaphore of (\d+)(?: \(attempt [^)]*\))?$/u.exec(error.message)?.[1];
  if (inUse === undefined) return null;
  const message = `${what} is in use with ${inUse} permits, not ${permits}: it changes when its holders are done`;
  return new KvorumError('ERR_LOCK_HELD', message, { details: { holder: null }, cause: error });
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
