/** Retry loop of the kit's background work, such as watches, for which no caller waits. */
import { Backoff } from '../client/calls/backoff.ts';
import { pause } from '../client/environment.ts';
import type { KitContext } from './types.ts';

/**
 * Calls `attempt` with back-off until it resolves with true, or the signal aborts. Reports its
 * errors as those of `part`, unless they are expected or come after the abort.
 */
export async function keepTrying(
  context: Pick<KitContext, 'environment' | 'report'>,
  { part, signal, isExpected }: { part: string; signal: AbortSignal; isExpected?: (error: unknown) => boolean },
  attempt: (backoff: Backoff) => Promise<boolean | void>,
): Promise<void> {
  const backoff = new Backoff(context.environment);
  while (!signal.aborted) {
    try {
      if ((await attempt(backoff)) === true) return;
    } catch (error) {
      if (signal.aborted) return;
      if (isExpected?.(error) !== true) context.report(error, { part });
    }
    await pause(context.environment, backoff.next(), signal);
  }
}
