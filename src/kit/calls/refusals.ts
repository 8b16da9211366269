/**
 * Errors of limits and circuit breakers on this side. A step or handler that gets one has not had
 * its turn, so this does not count as an attempt.
 */
import { KvorumError, type ErrorCode } from '../../errors.ts';

const REFUSALS: ReadonlySet<ErrorCode> = new Set<ErrorCode>(['ERR_BREAKER_OPEN', 'ERR_OVERLOADED', 'ERR_RATE_LIMITED']);

/**
 * Name of the breaker or limit that has refused a call: `details.refusedBy` of the error. Without
 * it, the code of the error. Undefined for any other error.
 */
export function refuserOf(error: unknown): string | undefined {
  if (!isRefusal(error)) return undefined;
  const { refusedBy } = error.details;
  return typeof refusedBy === 'string' ? refusedBy : error.code;
}

/** Whether a breaker or limit on this side has refused a call. */
export function isRefusal(error: unknown): error is KvorumError {
  return KvorumError.is(error) && REFUSALS.has(error.code);
}
