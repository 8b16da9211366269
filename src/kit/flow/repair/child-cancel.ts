/**
 * A step that waits in `execute` must not keep its cancelled run open for days. If the step has
 * started the other run, the cancel reaches that run, and the step gets its outcome: were the step
 * only to stop waiting, the other run could take money after the undo. If another caller has
 * started the run, the step stops waiting.
 */
import { KvorumError } from '../../../errors.ts';
import { currentContext } from '../../calls/call-context.ts';
import { currentStep } from '../../calls/attempt-calls.ts';
import { keepTrying } from '../../keep-trying.ts';
import type { KitContext } from '../../types.ts';
import type { RunName, RunRecord } from '../stored/records.ts';
import { newRunId, originOf } from '../stored/run-id.ts';
import { repairRun } from './repair-calls.ts';

export interface AwaitedChild {
  /** Ends the wait for the result. */
  readonly signal: AbortSignal;
  /** The run exists. Before that, a cancel would not find it. */
  readonly started: () => void;
  /** The step does not wait any more. */
  readonly end: () => void;
}

/** Returns null outside of a step. `signal`: the option of `execute`. */
export function followCancel(context: KitContext, run: RunName, signal: AbortSignal | undefined): AwaitedChild | null {
  const cancelled = currentStep()?.childSignal;
  if (cancelled === undefined) return null;
  const { environment, keys, service } = context;
  const key = keys.run(run.flow, run.id);
  const ownId = currentContext().idempotencyKey === undefined ? null : newRunId(environment, key);
  const wait = new AbortController();
  const ended = new AbortController();
  const cancel = (): Promise<void> =>
    keepTrying(context, { part: `flow ${run.flow}`, key: run.id, signal: ended.signal }, async () => {
      try {
        const entry = await context.client.get(key);
        if (entry === null) return true;
        if (originOf(JSON.parse(entry.value) as RunRecord) !== ownId) {
          wait.abort(cancelled.reason);
          return true;
        }
        const repair = { action: 'cancel', reason: 'the run that has started it was cancelled' } as const;
        await repairRun(context.client, { service, ...run }, repair, { author: service, environment, waitMs: 0 });
      } catch (error) {
        // The run has ended or is being undone, so its outcome follows.
        if (!KvorumError.is(error, 'ERR_RUN_FINISHED') && !KvorumError.is(error, 'ERR_CAS_FAILED')) throw error;
      }
      return true;
    });
  return {
    signal: signal === undefined ? wait.signal : AbortSignal.any([signal, wait.signal]),
    started: () => {
      if (cancelled.aborted) void cancel();
      else cancelled.addEventListener('abort', () => void cancel(), { once: true, signal: ended.signal });
    },
    end: () => ended.abort(),
  };
}

/**
 * A repeated step has found no trace of its run, and the run that it started instead was cancelled.
 * The first one may have finished long ago. Its result is gone, so no undo can reverse it.
 */
export function reportForgotten(context: KitContext, caller: RunName, { flow, id }: RunName): void {
  const message =
    `a step may have executed the run ${id} of ${flow} before, but no result of it is kept, so nothing undoes it. ` +
    'Check whether it has had an effect. With run.child, the result is kept';
  const error = new KvorumError('ERR_NOT_FOUND', message, { outcome: 'unknown', details: { flow, id } });
  context.report(error, { part: `flow ${caller.flow}`, key: caller.id });
}
