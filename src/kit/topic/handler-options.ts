/** Options of a handler, and the retry policy that they give. */
import { durationMs } from '../../base/duration-option.ts';
import type { Duration } from '../../client/index.ts';
import { invalidOption } from '../../errors.ts';

/** Options of `service.on`: the retries of an event whose handler throws, and its transaction. */
export interface HandlerOptions {
  /**
   * Largest number of attempts. After the last one, the event is dead: its key waits for
   * `kvorum kit replay` or `drop`. Default 10.
   *
   * An attempt does not count if the handler's call was never sent, for example because a circuit
   * breaker is open. The event is then tried again at most a minute after the outage has ended. A
   * `Retry-After` in a response to `httpClient` prolongs the pause before the next attempt.
   *
   * If the process has crashed three times while it handled an event, the event is parked, and has
   * only one attempt left, whatever this option says. If the process crashes during that attempt
   * too, the event gets up to two more.
   */
  readonly attempts?: number | undefined;
  /**
   * Longest pause between two attempts. The first pause has up to 2 s, and the bound doubles with
   * each attempt. Default '5m'.
   */
  readonly maxPause?: Duration | undefined;
  /**
   * Lets up to 32 waiting events of such handlers use one transaction of PostgreSQL, which is
   * faster. They then share their locks and `set local`, and are repeated together. Only for
   * handlers that cannot deadlock and change no setting, such as an insert into a log. Default
   * false.
   */
  readonly sharesTransaction?: boolean | undefined;
}

/** Checked options of a handler. */
export interface RetryPolicy {
  readonly attempts: number;
  readonly maxPauseMs: number;
}

/** Ten attempts take up to 14 minutes. */
export const DEFAULT_POLICY: RetryPolicy = { attempts: 10, maxPauseMs: 300_000 };

/** Throws ERR_INVALID_ARGUMENT, which names the option. */
export function retryPolicy({ attempts = DEFAULT_POLICY.attempts, maxPause }: HandlerOptions): RetryPolicy {
  if (!Number.isSafeInteger(attempts) || attempts < 1) {
    throw invalidOption('attempts', `must be an integer of at least 1, not ${attempts}`);
  }
  return { attempts, maxPauseMs: durationMs('maxPause', maxPause ?? DEFAULT_POLICY.maxPauseMs) };
}
