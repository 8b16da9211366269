/**
 * Errors as a flow gets them. It gets a copy of the stored error even if it has not crashed:
 * otherwise a replay could take another path.
 */
import { ERRORS, KvorumError, type ErrorCode } from '../../../errors.ts';
import { ownCopy } from '../../own-copy.ts';
import type { StoredError } from '../../calls/error-json.ts';
import { NonRetryableError, withResponse } from '../../calls/non-retryable-error.ts';
import { CancelledError } from '../api/cancelled-error.ts';

export { storedError, storedMessage, type StoredError } from '../../calls/error-json.ts';

/** The call that has failed had no effect, but an earlier one may still have one. */
export function withUnknownOutcome(error: StoredError): StoredError {
  return error.fields?.['outcome'] === 'none' ? { ...error, fields: { ...error.fields, outcome: 'unknown' } } : error;
}

/** `original`: the error that was stored, if it was thrown in this process. Gives its stack. */
export function restoredError(error: StoredError, original?: unknown): Error {
  const { cause = causeOf(error) } = error;
  const isKnown = original instanceof Error;
  const options = cause === undefined ? {} : { cause: restoredError(cause, isKnown ? original.cause : undefined) };
  const restored = errorOf(error, options);
  if (isKnown) Object.defineProperty(restored, 'stack', { value: original.stack, writable: true, configurable: true });
  return restored;
}

/**
 * Older versions have stored the status of an HTTP response only in the message. Today it is in the
 * `details` of the stored cause, which takes precedence.
 */
function causeOf({ type, message }: StoredError): StoredError | undefined {
  const status = /^the answer to \S+ \S+ has status (\d{3})\b/u.exec(message)?.[1];
  if (type !== 'nonRetryable' || status === undefined) return undefined;
  const fields = { code: 'ERR_HTTP_RESPONSE', outcome: 'unknown', details: { status: Number(status) } };
  return { name: 'KvorumError', message, type: 'kvorum', fields };
}

function errorOf({ name, message, type, fields: kept = {} }: StoredError, options: ErrorOptions): Error {
  const fields = ownCopy(kept);
  if (type === 'kvorum') {
    const { code, outcome, details } = fields as Partial<KvorumError>;
    // Older versions have not stored the code beside long details. Newer ones may have other codes.
    const known: ErrorCode = code !== undefined && code in ERRORS ? code : 'ERR_INTERNAL';
    return new KvorumError(known, message, { ...options, outcome, details });
  }
  const Type = type !== 'nonRetryable' ? Error : name === 'CancelledError' ? CancelledError : NonRetryableError;
  const error = new Type(message, options);
  error.name = name;
  Object.assign(error, fields);
  return type === 'nonRetryable' ? withResponse(error) : error;
}
