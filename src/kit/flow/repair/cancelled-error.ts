/** Error of a run that an operator or the program has cancelled. */
import { NonRetryableError } from '../non-retryable-error.ts';

/**
 * The step or wait that a cancelled run awaits rejects with it, and so does `execute`. Catching it
 * does not keep the run alive: no further step begins, and the finished steps are undone.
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
