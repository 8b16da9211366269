/** Error that a repetition cannot repair. */

const BRAND = Symbol.for('kvorum.kit.nonRetryable');
/** Not 401, 403, 409 or 429: these say nothing about an earlier request with the same key. */
const DECLINED: ReadonlySet<unknown> = new Set([400, 402, 404, 422]);

/** Whether the error of an SDK has the status of a request that was refused, as for a bad card. */
export function isDeclined(error: unknown): boolean {
  try {
    const { status, statusCode } = Object(error) as Readonly<Record<string, unknown>>;
    return DECLINED.has(status) || DECLINED.has(statusCode);
  } catch {
    // A field cannot be read.
    return false;
  }
}

/**
 * If a step throws this error, the step is not repeated. If a flow throws it, the run ends and its
 * steps are undone. `httpClient` throws it for most responses with status 4xx.
 *
 * A strict service makes one exception, and only for the errors of `httpClient`. If an earlier
 * attempt of a payment has lost its response, a status such as 401 or 409 does not say whether that
 * attempt was booked, so the step is repeated. With another client, do not throw this error for
 * such a status.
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
