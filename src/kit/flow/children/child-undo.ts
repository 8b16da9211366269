/**
 * The undo of a call reverses each child that has succeeded. An attempt passes over children whose
 * undo fails, so that `settle` concerns only those.
 */
import { KvorumError } from '../../../errors.ts';
import { currentAttempt } from '../../calls/attempt-calls.ts';
import { currentContext, runInContext, shortKey } from '../../calls/call-context.ts';
import { uuidOfKey } from '../../calls/short-keys.ts';
import { inParallel } from '../../in-parallel.ts';
import type { ChildOutcome } from '../stored/records.ts';
import type { Journal } from '../stored/journal.ts';
import type { RunOwner } from '../run/run-types.ts';
import type { ChildUndoAttempt, StepAttempt } from '../api/types.ts';
import { valueOfChild } from './child-call.ts';
import { CallKeys } from '../stored/child-keys.ts';

/** Number of children whose undos share a commit. A crash repeats at most these. */
const PAGE = 50;

/** One attempt of the undo of the call `name`. Rejects with the first error. */
export async function undoChildren(
  owner: RunOwner,
  run: { readonly journal: Journal; readonly hasLeft: boolean; saveActive(): Promise<boolean> },
  { name, undo }: { readonly name: string; readonly undo: (attempt: ChildUndoAttempt) => unknown },
  given: StepAttempt,
): Promise<void> {
  const { journal } = run;
  const { call, count, isSingle } = journal.entries.get(name)!.children!;
  const keys = new CallKeys(journal.key, call);
  // Not from `given`, which notes that the undo has used its key.
  const { idempotencyKey: key, trace, traceState, signal } = currentContext();
  const errors: unknown[] = [];
  const undoChild = async (outcome: ChildOutcome): Promise<boolean> => {
    const { id } = outcome;
    const ownKey = shortKey(`${key}/child/${encodeURIComponent(id)}`);
    try {
      const attempt = {
        get key(): string {
          void given.key;
          return ownKey;
        },
        get shortKey(): string {
          void given.key;
          return uuidOfKey(ownKey);
        },
        attempt: given.attempt,
        signal: given.signal,
        id,
        result: valueOfChild(outcome),
      };
      await runInContext({ idempotencyKey: ownKey, trace, traceState, signal }, () => undo(attempt));
      return true;
    } catch (thrown) {
      errors.push(thrown);
      return false;
    }
  };
  try {
    for (let first = 0; first < count; first += PAGE) {
      // An operator may have settled the undo.
      if (run.hasLeft || journal.entries.get(name)!.undo === 'done' || (first > 0 && owner.stopping.aborted)) {
        throw new KvorumError('ERR_CLOSED', `this instance has stopped the undo of ${decodeURIComponent(name)}`);
      }
      const span = { start: keys.outcome(first), end: keys.outcome(first + PAGE), limit: PAGE, signal };
      const marks = new Map<string, string>();
      await inParallel((await owner.context.client.list(span)).entries, async (entry) => {
        const outcome = JSON.parse(entry.value) as ChildOutcome;
        if (outcome.error !== undefined || outcome.isUndone === true || !(await undoChild(outcome))) return;
        if (isSingle !== true) marks.set(entry.key, JSON.stringify({ ...outcome, isUndone: true }));
      });
      if (marks.size === 0 || run.hasLeft) continue;
      journal.put(marks);
      await run.saveActive();
    }
  } catch (error) {
    // All undos so far are marked as done, so this error leaves no outcome unknown.
    if (errors.length === 0) currentAttempt()!.waitError = { error };
    errors.push(error);
  }
  if (errors.length > 0) throw errors[0];
}
