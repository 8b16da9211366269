/** Waits for a condition instead of a fixed time. */
import { setTimeout as delay } from 'node:timers/promises';

/** Ends a wait without an end. It says nothing about speed: a busy machine may need most of it. */
const TIMEOUT_MS = 60_000;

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
    await delay(options.pollMs ?? 20);
  }
}
