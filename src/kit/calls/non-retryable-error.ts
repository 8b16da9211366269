/** Error that a repetition cannot repair. */
import { KvorumError } from '../../errors.ts';

const BRAND = Symbol.for('kvorum.kit.nonRetryable');

/**
 * If a step throws this error, the step is not repeated. If a flow throws it, the run ends and its
 * steps are undone. `httpClient` throws it for most responses with status 4xx.
 *
 * For a payment, this error is a refusal: it says that the step has had no effect. So do not throw
 * it for a status such as 401 or 409, which says nothing about an earlier request. An error that
 * `httpClient` itself has thrown is judged by its request and its status instead.
 *
 * @example
 * if (packed === null) throw new NonRetryableError('order was not packed in time');
 */
export class NonRetryableError extends Error {
  constructor(message: string, options?: ErrorOptions) {
    super(message, options);
    this.name = 'NonRetryableError';
    Object.defineProperty(this, BRAND, { value: true });
  }

  /** Whether `error` is a NonRetryableError, even of another copy of this package. */
  static is(error: unknown): error is NonRetryableError {
    return typeof error === 'object' && error !== null && BRAND in error;
  }
}

/**
 * Gives the error of `httpClient` the `details` of its response, which its cause has. They are not
 * enumerable, so that a journal stores them once. Fields such as `status` would be shorter, but
 * Express and Fastify would answer their own caller with the status and headers of this response.
 */
export function withResponse<Failure extends Error>(error: Failure): Failure {
  const { cause, message } = error;
  if (!KvorumError.is(cause, 'ERR_HTTP_RESPONSE') || cause.message !== message || 'details' in error) return error;
  return Object.defineProperty(error, 'details', { value: cause.details, writable: true, configurable: true });
}
