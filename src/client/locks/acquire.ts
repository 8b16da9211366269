/**
 * Acquisition of locks, semaphores, elections and barriers: a client waits in a queue, and holds
 * the grant by a lease. Each grant has a fencing token.
 */
import { checkFunction, KvorumError } from '../../errors.ts';
import type { ClientContext, AddCleanup } from '../client-context.ts';
import type { AcquireOptions } from './acquire-options.ts';
import { Acquisition, type GrantCalls, type HoldCalls } from './acquisition.ts';
import { waitForGrant } from './grant-wait.ts';
import { HoldHandle, type Hold, type HoldParts } from './hold.ts';
import { isLeaseHandle } from './lease.ts';
import type { LockLease } from './holds.ts';
import type { LockSet } from './lock.ts';
import { LockSetHandle } from './lock-set.ts';

/**
 * Part of the TTL that must remain when `acquire` returns. Otherwise the client renews the lease
 * first.
 */
const FRESH = 0.9;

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
  checkFunction('work', work);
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
