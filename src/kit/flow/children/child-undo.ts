/**
 * The undo of a call reverses each child that has succeeded. An attempt passes over children whose
 * undo fails, so that `settle` concerns only those.
 */
import { KvorumError } from '../../../errors.ts';
import { currentContext, runInContext, shortKey } from '../../calls/call-context.ts';
import { inParallel } from '../../in-parallel.ts';
import type { ChildOutcome } from '../records.ts';
import type { Journal } from '../run/journal/journal.ts';
import type { RunOwner } from '../run/run-types.ts';
import type { ChildUndoAttempt, StepAttempt } from '../types.ts';
import { valueOfChild } from './child-call.ts';
import { CallKeys } from './child-keys.ts';

/** Number of children whose undos share a commit. A crash repeats at most these. */
const PAGE = 50;

/** One attempt of the undo of the call `name`. Rejects with the first error. */
export async function undoChildren(
  owner: RunOwner,
  run: { readonly journal: Journal; readonly hasLeft: boolean; saveActive(): Promise<boolean> },
  { name, undo }: { readonly name: string; readonly undo: (attempt: ChildUndoAttempt) => unknown },
  { key, signal }: StepAttempt,
): Promise<void> {
  const { journal } = run;
  const { call, count, isSingle } = journal.entries.get(name)!.children!;
  const keys = new CallKeys(journal.key, call);
  const { trace, traceState } = currentContext();
  const errors: unknown[] = [];
  for (let first = 0; first < count; first += PAGE) {
    // An operator may have settled the undo.
    if (run.hasLeft || journal.entries.get(name)!.undo === 'done' || (first > 0 && owner.stopping.aborted)) {
      throw new KvorumError('ERR_CLOSED', `this instance has stopped the undo of ${decodeURIComponent(name)}`);
    }
    const span = { start: keys.outcome(first), end: keys.outcome(first + PAGE), limit: PAGE, signal };
    const marks = new Map<string, string>();
    await inParallel((await owner.context.client.list(span)).entries, async (entry) => {
      const outcome = JSON.parse(entry.value) as ChildOutcome;
      const { id, error, isUndone } = outcome;
      if (error !== undefined || isUndone === true) return;
      const ownKey = shortKey(`${key}/child/${encodeURIComponent(id)}`);
      try {
        const attempt = { key: ownKey, signal, id, result: valueOfChild(outcome) };
        await runInContext({ idempotencyKey: ownKey, trace, traceState, signal }, () => undo(attempt));
        if (isSingle !== true) marks.set(entry.key, JSON.stringify({ ...outcome, isUndone: true }));
      } catch (thrown) {
        if (errors.length === 0) errors.push(thrown);
      }
    });
    if (marks.size === 0 || run.hasLeft) continue;
    journal.put(marks);
    await run.saveActive();
  }
  if (errors.length > 0) throw errors[0];
}
