/** Error that a repetition cannot repair. */

const BRAND = Symbol.for('kvorum.kit.nonRetryable');

/**
 * Thrown by a step, it is not repeated. Thrown by a flow, it ends the run and undoes its steps.
 * `httpClient` throws it for most answers with status 4xx.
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
