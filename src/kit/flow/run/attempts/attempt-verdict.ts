/**
 * Decides what the error of an attempt says about the outcome of its step. Pure: attempt-loop.ts
 * has the facts, and acts.
 *
 * A wrong verdict costs money. If the flow gets the error of a charge that was booked, it may
 * charge another card. So every error leaves the outcome unknown, unless it is a refusal. And a
 * status speaks only for its own request: a bank may answer the duplicate of a booked charge with
 * 422, or with 401 because a token has expired.
 */
import { statusOf, type AttemptCalls } from '../../../calls/attempt-calls.ts';
import { NonRetryableError } from '../../../calls/non-retryable-error.ts';
import { isTransientResponse } from '../../../http/http-exchange.ts';
import { CancelledError } from '../../api/cancelled-error.ts';

/**
 * - `waited`: the attempt has only waited for a permit.
 * - `rolled back`: a transaction with the key of the step has shown that the step had no effect.
 * - `refused`: the step has failed permanently.
 * - `rejected`: this attempt had no effect, but that says nothing about earlier ones.
 * - `lost`: this attempt may have taken effect.
 */
export type Verdict = 'waited' | 'rolled back' | 'refused' | 'rejected' | 'lost';

export type AttemptFacts = Pick<
  AttemptCalls,
  'isKeyRead' | 'hasSent' | 'hasWritten' | 'hasOpenWrite' | 'waitError' | 'rollback' | 'requestOf'
>;

/** Statuses with which a receiver refuses a request that it sees for the first time. */
const DECLINED: ReadonlySet<unknown> = new Set([400, 402, 404, 422]);
/** Statuses below 500 after which the request, or an earlier one, may still be executed. */
const UNDECIDED: ReadonlySet<unknown> = new Set([408, 409]);

/**
 * `followsLoss`: an earlier attempt may have taken effect. `isDeclared`: the code says that the
 * step has an effect.
 */
export function verdictOn(error: unknown, attempt: AttemptFacts, followsLoss: boolean, isDeclared = false): Verdict {
  const { isKeyRead, hasSent, hasWritten, hasOpenWrite, waitError, rollback } = attempt;
  // The function may have sent its key just before the wait, without awaiting the response.
  if (waitError !== null && waitError.error === error) return isKeyRead ? 'rejected' : 'waited';
  if (rollback !== null && rollback.error === error && !hasSent && !hasWritten) return 'rolled back';
  if (!hasOpenWrite && isRefusal(error, attempt, followsLoss || hasWritten)) return 'refused';
  if (hasWritten || hasOpenWrite) return 'lost';
  const request = attempt.requestOf(error);
  // A read may have failed after another client has made the payment.
  if (request !== undefined) return request.id === null && (isKeyRead || isDeclared) ? 'lost' : 'rejected';
  const status = foreignStatusOf(error);
  return status !== null && status >= 400 && status < 500 && !UNDECIDED.has(status) ? 'rejected' : 'lost';
}

function isRefusal(error: unknown, attempt: AttemptFacts, mayBeBooked: boolean): boolean {
  if (CancelledError.is(error)) return false;
  if (!NonRetryableError.is(error)) {
    const status = foreignStatusOf(error);
    return mayBeBooked ? status === 402 : DECLINED.has(status);
  }
  const status = statusOf(error);
  // The error of `httpClient` repeats the message of its cause. Any other comes from the user.
  if (status === undefined || error.message !== (error.cause as Error).message) return true;
  // Without a request, the error comes from an inner step or another run.
  const request = attempt.requestOf(error);
  if (request === undefined || request.id === null || status < 400) return false;
  return !mayBeBooked || status === 402 || (request.isOwnService && DECLINED.has(status));
}

/**
 * Returns the status in the error of an SDK. Null without one, or if the receiver asks to retry.
 */
function foreignStatusOf(error: unknown): number | null {
  try {
    const { status, statusCode, headers } = Object(error) as Readonly<Record<string, unknown>>;
    const found = [status, statusCode].find((each) => typeof each === 'number');
    return found === undefined || isTransientResponse(headers) ? null : found;
  } catch {
    // A field cannot be read.
    return null;
  }
}
