/** One attempt of a parked event, by the owner of its shard or by a delegate. */
import type { Shard } from '../../../client/index.ts';
import { KvorumError } from '../../../errors.ts';
import { retryAfterMs } from '../../http/http-exchange.ts';
import { refuserOf } from '../../calls/refusals.ts';
import type { KitContext } from '../../types.ts';
import type { TopicHandlers } from '../handler.ts';
import { isFinal, isInterruption, isNotTried, storedMessage } from './attempts.ts';
import type { ParkedEvent } from './progress.ts';
import type { ProgressStore } from './progress-store.ts';

/** JSON, since a delegate sends it to the owner. */
export type AttemptOutcome =
  /** The event is not parked any more. */
  | { readonly type: 'removed' }
  /** The cluster or the database has failed, so the attempt does not count. */
  | { readonly type: 'interrupted' }
  /** `postponed`: the handler has not had its turn, so the attempt does not count. */
  | {
      readonly type: 'failed' | 'postponed';
      readonly error: string;
      readonly refusedBy?: string | undefined;
      /** Time for which the receiver of a call has asked to wait. */
      readonly askedMs: number;
      /** See `isFinal`. */
      readonly isFinal?: boolean;
    };

export interface AttemptOptions {
  readonly context: KitContext;
  readonly shard: Shard;
  readonly topic: string;
  readonly handlers: TopicHandlers;
  readonly store: ProgressStore;
}

/** Runs the handler, and removes the event from the store. Reports errors, and never rejects. */
export async function attemptParked(options: AttemptOptions, event: ParkedEvent): Promise<AttemptOutcome> {
  const { context, shard, store, handlers, topic } = options;
  let failure: { readonly error: unknown } | null = null;
  try {
    shard.guard();
    await store.remove(event, async (tx) => {
      failure = null;
      try {
        // The handler may change its event, and the next attempt needs the original.
        await handlers.run(context.service, structuredClone(event), shard, tx);
      } catch (error) {
        failure = { error };
        throw error;
      }
    });
    context.metrics.events.inc({ topic, result: 'handled' });
    return { type: 'removed' };
  } catch (error) {
    const thrown = failure as { readonly error: unknown } | null;
    const isThrown = thrown !== null && thrown.error === error;
    // An earlier transaction, whose outcome was unknown, has removed the event.
    if (KvorumError.is(error, 'ERR_CAS_FAILED') && !isThrown) return { type: 'removed' };
    if (isInterruption(error, isThrown, options)) {
      const isLost = shard.signal.aborted || KvorumError.is(error, 'ERR_SHARD_LOST');
      if (!isLost) context.report(error, { part: `parked events of ${topic}` });
      return { type: 'interrupted' };
    }
    const outcome = {
      error: storedMessage(error),
      refusedBy: isThrown ? refuserOf(error) : undefined,
      askedMs: retryAfterMs(error, context.environment.wallNow()),
    };
    // The event was reported when it was parked.
    if (isThrown && isNotTried(error)) return { type: 'postponed', ...outcome };
    context.metrics.events.inc({ topic, result: 'failed' });
    context.report(error, { part: `on ${topic}.${event.event.event}`, key: event.event.key });
    return { type: 'failed', ...outcome, isFinal: isFinal(error) };
  }
}
