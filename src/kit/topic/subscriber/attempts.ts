/** Attempts of parked events: their number, and the time of the next one. */
import { Backoff } from '../../../base/backoff.ts';
import type { Shard } from '../../../client/index.ts';
import { KvorumError } from '../../../errors.ts';
import { storedError } from '../../calls/error-json.ts';
import { withInnermostCause } from '../../calls/error-text.ts';
import { MAX_RETRY_AFTER_MS } from '../../http/http-exchange.ts';
import { NonRetryableError } from '../../calls/non-retryable-error.ts';
import { isRefusal } from '../../calls/refusals.ts';
import type { KitContext, KitEnvironment } from '../../types.ts';
import type { RetryPolicy } from '../handler-options.ts';
import type { ParkedEvent, PlacedEvent } from './progress.ts';

/**
 * Further attempts of an event whose last attempts were interrupted: the process ended, or lost the
 * shard. The event itself may not be the cause.
 */
const MAX_INTERRUPTED = 2;
/** Bound of the first delay. */
const FIRST_DELAY_MS = 2000;
/** Attempts after which the bound of the delays grows no further, whatever the longest one is. */
const MAX_DOUBLINGS = 31;
/** Delay of an attempt after which the event may be dead. */
const LAST_DELAY_MS = 60_000;
/** Delay after a refusal by a breaker or limit, unless the retrier pauses for longer. */
const REFUSED_DELAY_MS = 2000;
/** Longest error text that is stored. */
const MAX_ERROR_LENGTH = 1000;

/** Parks an event after its first attempt. */
export function firstRetry(
  event: PlacedEvent,
  environment: KitEnvironment,
  error: string,
  policy: RetryPolicy,
): ParkedEvent {
  return nextAttempt({ ...event, attempts: 0, due: 0, error: null }, environment, error, policy);
}

/**
 * Whether the handler has not had its turn. As with a step, this does not count as an attempt. An
 * answer with an HTTP status counts, also if it keeps the breaker open: the event may be its cause.
 */
export function isNotTried(error: unknown): boolean {
  if (!isRefusal(error)) return false;
  for (let cause = error.cause; KvorumError.is(cause); cause = cause.cause) {
    if (typeof cause.details['status'] === 'number') return false;
  }
  return true;
}

/**
 * Whether the event is dead at once, because its handler has thrown a NonRetryableError. A response
 * of `httpClient` does not count: a status such as 401 or 404 often ends without an operator.
 */
export function isFinal(error: unknown): boolean {
  if (!NonRetryableError.is(error)) return false;
  return ![error, error.cause].some((each) => KvorumError.is(each) && typeof each.details['status'] === 'number');
}

/** Parks an event whose handler was not tried, without counting an attempt. */
export function postpone(
  event: PlacedEvent & Partial<ParkedEvent>,
  environment: KitEnvironment,
  error: string,
): ParkedEvent {
  const due = Math.round(environment.wallNow() + REFUSED_DELAY_MS);
  return { ...event, attempts: event.attempts ?? 0, due, error };
}

/**
 * Parks an event that was in progress when several owners ended. It gets one more attempt, since
 * another event may have ended them.
 */
export function lastChance(event: PlacedEvent, environment: KitEnvironment, policy: RetryPolicy): ParkedEvent {
  return {
    ...event,
    attempts: policy.attempts - 1,
    due: environment.wallNow() + LAST_DELAY_MS,
    error: 'several processes ended or blocked their event loop while they worked on this event',
  };
}

/**
 * Counts an attempt before it begins. If the attempt is interrupted, the next owner finds this
 * count.
 */
export function beginAttempt(event: ParkedEvent, environment: KitEnvironment, policy: RetryPolicy): ParkedEvent {
  const counted = nextAttempt(
    event,
    environment,
    'the process ended or blocked its event loop during the attempt',
    policy,
  );
  const isLast = counted.attempts >= policy.attempts + MAX_INTERRUPTED;
  if (counted.due !== null || isLast) return counted;
  return { ...counted, due: Math.round(environment.wallNow() + LAST_DELAY_MS) };
}

/** Counts a failed attempt, and sets the time of the next one. */
export function nextAttempt(
  event: ParkedEvent,
  environment: KitEnvironment,
  error: string,
  policy: RetryPolicy,
): ParkedEvent {
  const attempts = event.attempts + 1;
  if (attempts >= policy.attempts) return { ...event, attempts, due: null, error };
  const backoff = new Backoff(environment, { baseMs: FIRST_DELAY_MS, maxMs: policy.maxPauseMs });
  let delayMs = 0;
  for (let i = 0; i < Math.min(attempts, MAX_DOUBLINGS); i++) delayMs = backoff.next();
  return { ...event, attempts, due: Math.round(environment.wallNow() + delayMs), error };
}

/** Delays the next attempt for as long as the receiver of a call has asked. */
export function afterAskedWait(event: ParkedEvent, environment: KitEnvironment, askedMs: number): ParkedEvent {
  const now = environment.wallNow();
  return event.due === null ? event : { ...event, due: Math.max(event.due, Math.floor(now + askedMs)) };
}

/**
 * Returns the time of the next attempt; Infinity for a dead event. A time beyond the longest pause
 * was stored by a clock that was ahead, and the event is due at once.
 */
export function dueOf({ due }: ParkedEvent, now: number, { maxPauseMs }: RetryPolicy): number {
  if (due === null) return Infinity;
  // The last delay is a margin for clocks that differ.
  const longestMs = Math.max(maxPauseMs, MAX_RETRY_AFTER_MS) + LAST_DELAY_MS;
  return due > now + longestMs ? 0 : due;
}

/**
 * Whether the work must wait or begin again, so that the failure does not count as an attempt.
 * `isThrown`: the error comes from the handler. Otherwise it comes from the store, which also fails
 * because of the handler: for example, if a deferred constraint refuses the commit.
 */
export function isInterruption(
  error: unknown,
  isThrown: boolean,
  { context, shard }: { readonly context: KitContext; readonly shard: Shard },
): boolean {
  const { database } = context;
  if (shard.signal.aborted || database?.isUnavailable(error) === true) return true;
  if (isThrown) return false;
  if (database === null || (KvorumError.is(error) && error.outcome === 'unknown')) return true;
  return KvorumError.is(error, 'ERR_SHARD_LOST') || KvorumError.is(error, 'ERR_CAS_FAILED');
}

export function storedMessage(error: unknown): string {
  return withInnermostCause(storedError(error)).slice(0, MAX_ERROR_LENGTH).toWellFormed();
}

/** PostgreSQL refuses texts with the character NUL. */
export function storable(text: string): string {
  return text.replaceAll('\0', '\uFFFD');
}
