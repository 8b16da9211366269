/**
 * Lets the writes of a step wait for room in a full store, within their attempt (ADR 0106).
 *
 * Suppose that a step pays a seller, and then books the payment with `transact`. If ERR_QUOTA ended
 * the attempt, the run would fail or get stuck, although its end is what makes room. So a refused
 * write is repeated in the name of its run, which gives it that run's share of the reserve.
 */
import { Backoff } from '../../base/backoff.ts';
import { durationMs } from '../../base/duration-option.ts';
import { pause } from '../../base/environment.ts';
import type { CallOptions, Client, Guard } from '../../client/index.ts';
import { onBehalfOf } from '../../client/txn.ts';
import { KvorumError } from '../../errors.ts';
import type { KitContext } from '../types.ts';
import { currentAttempt } from './attempt-calls.ts';

type RoomContext = Pick<KitContext, 'keys' | 'environment'>;

/** Each repetition is an entry of the log, but the run should continue soon after there is room. */
const BACKOFF = { baseMs: 100, maxMs: 5000 };
/**
 * Time that a repetition needs beyond the duration of the last write, at most a quarter of the
 * `timeout`. A write that times out has an unknown outcome, whereas the last refusal is certain.
 */
const MARGIN_MS = 1000;

/**
 * Calls `write`, and in a step or undo repeats it while the store is full. A repetition gets the
 * key of the run. The wait ends with the attempt, because a later write could follow the undo. If
 * the caller has given a `timeout`, a repetition gets the rest of that time as `leftMs`. If too
 * little time is left, the wait ends with the last refusal.
 */
export async function withRoom<T>(
  context: RoomContext,
  write: (run?: string, leftMs?: number) => Promise<T>,
  { signal, timeout }: Pick<CallOptions, 'signal' | 'timeout'> = {},
): Promise<T> {
  const attempt = currentAttempt();
  if (attempt === undefined) return await write();
  const { environment } = context;
  const timeoutMs = timeout === undefined ? Infinity : durationMs('timeout', timeout);
  const endsAt = environment.now() + timeoutMs;
  let run: string | undefined;
  let backoff: Backoff | undefined;
  for (;;) {
    const sentAt = environment.now();
    try {
      return await write(run, run === undefined || timeout === undefined ? undefined : Math.ceil(endsAt - sentAt));
    } catch (error) {
      if (!lacksRoom(error)) throw error;
      const repeatsUntil = endsAt - (environment.now() - sentAt) - Math.min(MARGIN_MS, timeoutMs / 4);
      if (run !== undefined) {
        if (backoff === undefined) attempt.step.report(error);
        backoff ??= new Backoff(environment, BACKOFF);
        const ends = signal === undefined ? attempt.step.signal : AbortSignal.any([attempt.step.signal, signal]);
        await pause(environment, Math.max(0, Math.min(backoff.next(), Math.ceil(endsAt - environment.now()))), ends);
        ends.throwIfAborted();
      }
      if (attempt.hasEnded || attempt.step.isAbandoned() || environment.now() >= repeatsUntil) throw error;
      const { flow, id } = attempt.scope.caller;
      run = context.keys.run(flow, id);
    }
  }
}

/** False for the other causes of ERR_QUOTA, such as a deletion that is too large. */
function lacksRoom(error: unknown): boolean {
  return KvorumError.is(error, 'ERR_QUOTA') && error.outcome === 'none' && 'quotaBytes' in error.details;
}

/** Returns the options of a call for its repetition. */
export function withTimeout<Options extends CallOptions | undefined>(options: Options, leftMs?: number): Options {
  return leftMs === undefined ? options : { ...options, timeout: leftMs };
}

/** Returns the conditions that give a transaction the share of a run. */
export function namingRun(run: string | undefined): readonly Guard<never>[] {
  return run === undefined ? [] : [onBehalfOf(run)];
}

/** Returns the `txn` for a call of the user, which waits for room if a step is the caller. */
export function txnWithRoom(context: RoomContext & Pick<KitContext, 'client'>): Client['txn'] {
  return (transaction, options) =>
    withRoom(
      context,
      (run, leftMs) =>
        context.client.txn(
          { ...transaction, if: [...(transaction.if ?? []), ...namingRun(run)] },
          withTimeout(options, leftMs),
        ),
      options,
    );
}
