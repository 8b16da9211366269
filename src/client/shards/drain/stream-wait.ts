/**
 * The time for which a drain waits for an open event stream or WebSocket, before it closes it.
 *
 * A stream is either a response that ends after some seconds, or a subscription that never ends.
 * Browsers subscribe with GET, and reconnect, so by default a drain does not wait for the stream of
 * a GET. Other streams get half of the client's timeout, because routed calls wait for the next
 * owner meanwhile, and need the other half. The option `waitForStreams` replaces both times.
 */
import { safePart } from '../../locks/keep-alive.ts';

export interface StreamLimits {
  readonly waitForStreamsMs: number | undefined;
  /** Timeout of the client. */
  readonly timeoutMs: number;
  readonly drainTimeoutMs: number;
}

/**
 * Returns the wait for a stream with this method, from the start of the drain. `hasEnd`: the user's
 * `onAcquire` has returned a function, which runs after the wait.
 */
export function streamWaitMs(method: string, limits: StreamLimits, hasEnd = false): number {
  const { waitForStreamsMs, timeoutMs, drainTimeoutMs } = limits;
  // The last calls need some time after the wait, so that the drain ends before its deadline.
  const longestMs = safePart(drainTimeoutMs) - Math.min(250, drainTimeoutMs / 20);
  if (waitForStreamsMs !== undefined) return Math.min(waitForStreamsMs, longestMs);
  return method === 'GET' ? 0 : Math.min(timeoutMs / 2, hasEnd ? drainTimeoutMs / 2 : longestMs);
}
