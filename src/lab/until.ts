/** Waits for a condition instead of a fixed time. */
import { setTimeout as delay } from 'node:timers/promises';

/** Ends a wait without an end. It says nothing about speed: a busy machine may need most of it. */
const TIMEOUT_MS = 60_000;
const POLL_MS = 20;

export interface UntilOptions {
  /** Default: a minute. Less only if the product promises to be faster. */
  readonly timeoutMs?: number;
  /** Description of the condition, for the message. */
  readonly what: string;
  readonly pollMs?: number;
  /** Additional text for the message, such as the logs. */
  readonly explain?: () => string;
}

/**
 * Repeats the condition until its result is neither null nor false, and returns it. A condition
 * that throws counts as unmet; its error is reported after the time limit.
 */
export async function until<T>(condition: () => T | Promise<T>, options: UntilOptions): Promise<NonNullable<T>> {
  const { timeoutMs = TIMEOUT_MS } = options;
  const deadline = performance.now() + timeoutMs;
  let lastError: unknown;
  for (;;) {
    try {
      const answer = await condition();
      if (answer !== null && answer !== undefined && answer !== false) return answer;
      lastError = undefined;
    } catch (error) {
      lastError = error;
    }
    if (performance.now() > deadline) {
      const why =
        lastError === undefined
          ? ''
          : `; the last error was ${lastError instanceof Error ? lastError.message : JSON.stringify(lastError)}`;
      throw new Error(`${options.what}: not within ${timeoutMs} ms${why}\n${options.explain?.() ?? ''}`);
    }
    await delay(options.pollMs ?? POLL_MS);
  }
}

/** Returns whether the condition came to hold before the time was over or the signal aborted. */
export async function holdsWithin(
  timeoutMs: number,
  signal: AbortSignal,
  condition: () => boolean | Promise<boolean>,
): Promise<boolean> {
  const deadline = performance.now() + timeoutMs;
  while (!signal.aborted) {
    if (await condition()) return true;
    if (performance.now() > deadline) break;
    await delay(POLL_MS);
  }
  return false;
}

/** Settles as the work does, but rejects when the signal aborts. The work itself goes on. */
export async function unlessAborted<T>(work: T | Promise<T>, signal: AbortSignal): Promise<T> {
  const { promise: aborted, reject } = Promise.withResolvers<never>();
  const abort = (): void => reject(signal.reason);
  if (signal.aborted) abort();
  signal.addEventListener('abort', abort);
  try {
    return await Promise.race([aborted, work]);
  } finally {
    signal.removeEventListener('abort', abort);
  }
}
