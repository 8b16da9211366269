/** Error of a run that an operator or the program has cancelled. */
import { NonRetryableError } from '../../calls/non-retryable-error.ts';

/**
 * Error with which a cancelled run ends: `execute` rejects with it. The function of the flow does
 * not get it, but stops at its step or wait. Clean up in the undos of the steps.
 *
 * @example
 * if (CancelledError.is(error)) return reply.code(409).send({ state: 'cancelled' });
 */
export class CancelledError extends NonRetryableError {
  constructor(message: string, options?: ErrorOptions) {
    super(message, options);
    this.name = 'CancelledError';
  }

  /** Whether `error` is a CancelledError, even of another copy of this package. */
  static override is(error: unknown): error is CancelledError {
    return NonRetryableError.is(error) && error.name === 'CancelledError';
  }
}
