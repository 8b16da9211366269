/**
 * The wait for a grant of a lock, semaphore, election or barrier, until one deadline. Each request
 * asks only for the time that is left, also a retry, so the node ends the wait before the client
 * gives up.
 *
 * A node lets a request wait for a minute at most. So a *long* wait, say of 150 s, takes three
 * *rounds* of 60, 60 and 30 s. It opens a lease first, which keeps its place between the rounds.
 */
import { DEFAULT_TTL_MS, MAX_WAIT_MS } from '../../api/client-limits.ts';
import { durationMs } from '../../base/duration-option.ts';
import { isTransient } from '../../base/retry.ts';
import { warn } from '../../base/warning.ts';
import { KvorumError } from '../../errors.ts';
import type { RunOptions } from '../calls/open-call.ts';
import { runOptions } from '../calls/run-options.ts';
import type { AddCleanup, ClientContext } from '../client-context.ts';
import type { CallOptions } from '../options.ts';
import type { Grant, GrantRequest } from '../transport/api.ts';
import type { AcquireOptions } from './acquire-options.ts';
import type { Acquisition, GrantCalls } from './acquisition.ts';
import { openLease, releaseOrExpire, undoUnanswered, type LeaseHandle } from './lease.ts';
import { ownerOf } from './owner.ts';

/** Rest of its lease with which the grant of a long wait still reaches the caller alive. */
const MIN_LEFT_MS = 50;

export interface WaitFacts {
  readonly isLong: boolean;
  readonly isBarrier: boolean;
  /** Id of the lease that the caller has given. */
  readonly given: string | undefined;
  /** A node may cancel the wait of an earlier caller late, and with it the wait of this one. */
  mayBeCancelled: boolean;
}

interface Wait extends WaitFacts {
  readonly context: ClientContext;
  readonly options: AcquireOptions;
  readonly calls: GrantCalls;
  readonly addCleanup: AddCleanup;
  readonly owner: GrantRequest['owner'];
  readonly ttlMs: number;
  readonly waitMs: number;
  readonly until: number;
  ownLease: LeaseHandle | null;
  /** The cluster has answered this wait, which therefore did not begin during an outage. */
  hasLease: boolean;
}

interface Round {
  readonly number: number;
  readonly began: number;
  readonly ms: number;
  readonly isLast: boolean;
  /** Time of the first attempt, from which the TTL counts: that attempt may have got the grant. */
  sentAt: number;
}

export async function waitForGrant(
  context: ClientContext,
  options: AcquireOptions,
  calls: GrantCalls,
  addCleanup: AddCleanup,
  acquisition?: Acquisition,
): Promise<{ readonly grant: Grant; readonly sentAt: number; readonly ownLease: LeaseHandle | null }> {
  const { caller } = context;
  const isInherited = acquisition?.isInherited ?? false;
  const owner = ownerOf(caller, options);
  const ttlMs = durationMs('ttl', options.ttl ?? DEFAULT_TTL_MS);
  const waitMs = durationMs('wait', options.wait ?? 0, { endless: true });
  const given = typeof options.lease === 'object' ? options.lease.id : options.lease;
  const wait: Wait = {
    context,
    options,
    calls,
    addCleanup,
    owner,
    ttlMs,
    waitMs,
    given,
    mayBeCancelled: isInherited,
    until: context.now() + waitMs,
    isLong: waitMs > MAX_WAIT_MS,
    isBarrier: calls.release === undefined,
    ownLease: null,
    hasLease: given !== undefined,
  };
  const backoff = context.newBackoff();
  try {
    for (let number = 1; ; number++) {
      const began = context.now();
      const ms = Math.round(Math.max(0, Math.min(MAX_WAIT_MS, wait.until - began)));
      const round = { number, began, ms, isLast: wait.until - began <= MAX_WAIT_MS, sentAt: Infinity };
      try {
        if (wait.isLong && given === undefined) {
          const once = onceOf(options, number === 1 ? 'lease' : `lease${number}`);
          wait.ownLease ??= await openLease(context, { ...options, ...once });
          wait.hasLease = true;
        }
        const grant = await ask(wait, round);
        const { ownLease } = wait;
        // A cluster that was down gives each lease a whole TTL, even if its client gave it up.
        if (wait.isBarrier || (ownLease?.remaining() ?? Infinity) >= MIN_LEFT_MS)
          return { grant, sentAt: round.sentAt, ownLease };
        // A lock that ends with its lease would begin its lock delay.
        await release(wait, grant, context.leaseNow() + ttlMs);
        throw new KvorumError('ERR_LEASE_NOT_FOUND', `the lease for ${calls.what} has ended during the wait`);
      } catch (error) {
        const resizing = resizingError(error, calls);
        const isRefused = resizing !== null || (isInherited && KvorumError.is(error, 'ERR_LOCK_HELD'));
        if (isRefused && (await acquisition?.releaseObstacle(options)) === true) continue;
        if (resizing !== null && context.now() >= wait.until) throw resizing;
        if (resizing === null && recover(wait, round, error) === 'askAgain') continue;
        await caller.pause(Math.min(backoff.next(), Math.max(0, wait.until - context.now())), options.signal);
      }
    }
  } catch (error) {
    closeOwnLease(wait);
    throw error;
  }
}

/** Sends the request of a round. */
function ask(wait: Wait, round: Round): Promise<Grant> {
  const { context, options, calls, owner, ttlMs, waitMs, isBarrier, ownLease } = wait;
  // Never 0 for a wait: a retry must be the same command.
  const leftMs = (): number => (waitMs === 0 ? 0 : Math.max(1, round.ms - Math.floor(context.now() - round.began)));
  const lease = wait.given ?? ownLease?.id;
  const request: GrantRequest = {
    ...(lease === undefined ? { ttlMs } : { lease }),
    ...(waitMs > 0 && { waitMs: leftMs() }),
    // A party that has run out of time must not count until its lease is revoked.
    ...(ownLease !== null && !(isBarrier && round.isLast) && { keepPlace: true }),
    owner,
  };
  // A barrier keeps no holders, and may open between two rounds. With one key for all rounds, the
  // next round learns that, instead of entering again.
  const once =
    isBarrier && ownLease !== null ? { once: { key: `kvorum-barrier-${ownLease.id}` } } : onceOf(options, round.number);
  const run = { ...runOptions({ ...options, ...once }), waitMs: leftMs() };
  const undoing = lease === undefined && !isBarrier ? releaseUnanswered(wait, request) : {};
  return context.caller.run('write', { ...run, ...undoing }, (transport, attempt) => {
    round.sentAt = Math.min(round.sentAt, context.leaseNow());
    return calls.acquire(transport, waitMs > 0 ? { ...request, waitMs: leftMs() } : request, attempt);
  });
}

/** Prepares the next round after an error, or throws the error. */
function recover(wait: Wait, round: Round, error: unknown): Verdict {
  const { context, until } = wait;
  wait.options.signal?.throwIfAborted();
  if (!KvorumError.is(error) || round.began >= until) throw error;
  const verdict = verdictOf(error, wait, {
    hasWaited: !round.isLast && context.now() - round.began >= round.ms / 2,
    hasTimeLeft: context.now() < until,
    hasAnswered: context.root.caller.hasAnswered === true,
  });
  if (verdict === 'fail') throw error;
  if (error.code === 'ERR_LEASE_NOT_FOUND') wait.mayBeCancelled = false;
  if (verdict === 'askAgain') return verdict;
  if (!wait.hasLease) warnOfOutage(context, wait.calls.what, error);
  if (verdict === 'newLease' || (wait.ownLease?.signal.aborted === true && !wait.isBarrier)) closeOwnLease(wait);
  return verdict;
}

/** The wait backs off before it asks with a `newLease`, too. */
export type Verdict = 'fail' | 'askAgain' | 'backOff' | 'newLease';

export interface RoundFacts {
  /** The node has let the request wait, and the round was not the last. */
  readonly hasWaited: boolean;
  readonly hasTimeLeft: boolean;
  /** Some call of the client has got an answer. */
  readonly hasAnswered: boolean;
}

/** Decides how a wait goes on after the error of a round. */
export function verdictOf(error: KvorumError, wait: WaitFacts, round: RoundFacts): Verdict {
  if (error.code === 'ERR_LOCK_HELD') return round.hasWaited ? 'askAgain' : 'fail';
  const isOwn = wait.given === undefined;
  // A repeated request with the same lease gets the same position or token. A party may have passed
  // its barrier already, which only a request with the same key, that of its own lease, finds out.
  const isRepeatable = !wait.isBarrier || error.outcome === 'none';
  if (error.code === 'ERR_LEASE_NOT_FOUND') {
    if (wait.mayBeCancelled) return 'askAgain';
    return isOwn && isRepeatable ? 'newLease' : 'fail';
  }
  const isOutage = isTransient(error) || error.code === 'ERR_SESSION_EXPIRED';
  if (!isOutage || !wait.isLong || !round.hasTimeLeft) return 'fail';
  // Without any answer so far, the endpoints may be mistyped, and the caller must learn that.
  return (isOwn ? round.hasAnswered : isRepeatable) ? 'backOff' : 'fail';
}

/** Revoking the lease removes the waiter from the queue. */
function closeOwnLease(wait: Wait): void {
  if (wait.ownLease !== null) wait.addCleanup(wait.ownLease.close());
  wait.ownLease = null;
}

function release({ context, calls }: Wait, grant: Grant, endsBy: number): Promise<void> {
  return releaseOrExpire(context, endsBy, async (transport, attempt) => calls.release?.(transport, grant, attempt));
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
 * permits, otherwise null. The queue belongs to those users, so the caller has to ask again.
 */
function resizingError(error: unknown, { what, permits }: GrantCalls): KvorumError | null {
  if (permits === undefined || !KvorumError.is(error, 'ERR_INVALID_ARGUMENT')) return null;
  const inUse = error.details['permits'] as number | undefined;
  if (inUse === undefined) return null;
  const message = `${what} is in use with ${inUse} permits, not ${permits}: it changes when its holders are done`;
  return new KvorumError('ERR_LOCK_HELD', message, { details: { holder: null }, cause: error });
}

/**
 * Releases a lock that was granted after its caller gave up, for requests that make a lease of
 * their own.
 */
function releaseUnanswered(wait: Wait, request: GrantRequest): RunOptions {
  const { context, addCleanup, ttlMs, calls } = wait;
  // The shortened wait removes the waiter from the queue.
  const shortened = request.waitMs === undefined ? request : { ...request, waitMs: 1 };
  return undoUnanswered<Grant>(context, addCleanup, {
    ttlMs,
    ask: (transport, attempt) => calls.acquire(transport, shortened, attempt),
    undo: (grant, endsBy) => release(wait, grant, endsBy),
  });
}

/**
 * Derives an idempotency key for each request of a long wait, since a key identifies one request.
 */
function onceOf({ once }: CallOptions, part: number | string): Pick<CallOptions, 'once'> {
  if (once === undefined) return {};
  return typeof once === 'object' && part !== 1 ? { once: { key: `${once.key}:${part}` } } : { once };
}
