/**
 * Classification of errors: whether a call may be repeated, at which node, and whether a write may
 * have been applied.
 */
import { KvorumError, type ErrorCode, type Outcome } from '../errors.ts';
import { isDefinite } from './race.ts';

/**
 * - `read`: changes nothing.
 * - `idempotent`: changes something, and a repetition has no further effect (renewing a lease).
 * - `write`: changes something. After an unknown outcome, it is repeated only with a sequence
 *   number or an idempotency key.
 */
export type CallKind = 'read' | 'idempotent' | 'write';

/** Errors after which another attempt may succeed, at the same or another node. */
const TRANSIENT: ReadonlySet<ErrorCode> = new Set<ErrorCode>([
  'ERR_UNAVAILABLE',
  'ERR_NO_LEADER',
  'ERR_OVERLOADED',
  'ERR_CLOSED',
  'ERR_TIMEOUT',
  'ERR_RATE_LIMITED',
  'ERR_REQUEST_TIMEOUT',
  // The node is about to stop, and reports it to its last callers.
  'ERR_STORE_POISONED',
  'ERR_CORRUPT',
]);

/** Errors of one endpoint only: the client may call another one without a delay. */
const ENDPOINT_FAULTS: ReadonlySet<ErrorCode> = new Set<ErrorCode>([
  'ERR_UNAVAILABLE',
  'ERR_CLOSED',
  'ERR_STORE_POISONED',
  'ERR_CORRUPT',
]);

export function isTransient(error: KvorumError): boolean {
  return TRANSIENT.has(error.code);
}

export function isEndpointFault(error: KvorumError): boolean {
  return ENDPOINT_FAULTS.has(error.code);
}

/**
 * The node has ended a write because it follows a new leader. So it is the best place for the
 * retry: the next endpoint may be the sick leader that has just handed over.
 */
export function hasNewLeader({ details }: KvorumError): boolean {
  return details['hasNewLeader'] === true;
}

/** Returns whether a call may be sent again after `error`. */
export function mayRepeat(error: KvorumError, kind: CallKind, keyed: boolean): boolean {
  return isTransient(error) && (kind !== 'write' || keyed || error.outcome === 'none');
}

/**
 * Returns the outcome of a call that ended with `error`. `uncertain`: an earlier attempt may have
 * been applied.
 */
export function finalOutcome(error: KvorumError, kind: CallKind, uncertain: boolean): Outcome {
  if (kind === 'read') return 'none';
  if (error.outcome === 'unknown') return 'unknown';
  return uncertain && !isDefinite(error) ? 'unknown' : 'none';
}

/** Returns the same error with another outcome, and with `addition` appended to its message. */
export function withOutcome(error: KvorumError, outcome: Outcome, addition = ''): KvorumError {
  if (error.outcome === outcome && addition === '') return error;
  return new KvorumError(error.code, error.message + addition, { outcome, cause: error, details: error.details });
}

/** Passes on a result. Gives an error another outcome. */
export async function withErrorOutcome<T>(outcome: Outcome, result: Promise<T>): Promise<T> {
  try {
    return await result;
  } catch (error) {
    throw KvorumError.is(error) ? withOutcome(error, outcome) : error;
  }
}

/** Returns how long the node asked the client to wait, in milliseconds. */
export function retryAfterMs({ details }: KvorumError): number {
  const ms = details['retryAfterMs'];
  return typeof ms === 'number' && ms > 0 ? ms : 0;
}
