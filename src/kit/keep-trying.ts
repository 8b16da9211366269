/** Retry loop of the kit's background work, such as watches, for which no caller waits. */
import { Backoff } from '../base/backoff.ts';
import { pause } from '../base/environment.ts';
import { isTransient } from '../base/retry.ts';
import { KvorumError } from '../errors.ts';
import type { KitContext } from './types.ts';

interface RetryOptions {
  readonly part: string;
  readonly key?: string;
  readonly signal: AbortSignal;
  readonly isExpected?: (error: unknown) => boolean;
}

/**
 * Calls `attempt` with back-off until it resolves with true, or the signal aborts. Reports its
 * errors as those of `part`, unless they are expected or come after the abort.
 */
export async function keepTrying(
  context: Pick<KitContext, 'environment' | 'report'>,
  { signal, isExpected, ...origin }: RetryOptions,
  attempt: (backoff: Backoff) => Promise<boolean | void>,
): Promise<void> {
  const backoff = new Backoff(context.environment);
  while (!signal.aborted) {
    try {
      if ((await attempt(backoff)) === true) return;
    } catch (error) {
      if (signal.aborted) return;
      if (isExpected?.(error) !== true) context.report(error, origin);
    }
    await pause(context.environment, backoff.next(), signal);
  }
}

/** True for an error that ends by itself when the cluster is back. */
export function isOutage(error: unknown): boolean {
  return KvorumError.is(error) && isTransient(error);
}
