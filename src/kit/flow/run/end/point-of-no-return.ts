/**
 * An irreversible step is a point of no return. Suppose that an order is charged and shipped, and
 * the flow then throws or is cancelled. Its undos would refund a parcel that is on its way. So once
 * such a step has taken effect, no undo runs and no child is cancelled until an operator says so.
 *
 * A run without undos ends as usual, except if a step has used up its attempts: the only repair of
 * a failed run is a restart, which would pay again.
 */
import { passedStep } from '../../stored/journal-entry.ts';
import { shortProblem, type RunStop } from '../../stop/run-stop.ts';
import { storedMessage } from '../../stored/stored-error.ts';
import type { Journal } from '../../stored/journal.ts';
import { hasLaterSteps } from '../steps/uncaught-errors.ts';

/** The code calls an irreversible step. Other code or an older release may have finished it. */
export function adoptIrreversible(journal: Journal, name: string): void {
  const entry = journal.step(name);
  // A skipped step has not started.
  const hasSucceeded = entry?.order !== undefined && entry.error === undefined && entry.started !== undefined;
  if (hasSucceeded && entry.isIrreversible !== true) journal.set(name, { ...entry, isIrreversible: true });
}

/**
 * Returns the stop of a run whose function ends with `error`, or null if the run may fail. `step`:
 * the step that has thrown the error. `hasUndos` includes open children.
 */
export function stopAfterError(
  journal: Journal,
  error: unknown,
  step: string | null,
  hasUndos: boolean,
): RunStop | null {
  const entry = step === null ? undefined : journal.step(step);
  const isCaught = step === null || hasLaterSteps(journal, step);
  if (entry?.isInDoubt === true)
    return { kind: 'uncaughtDoubt', step: decodeURIComponent(step!), hasLaterSteps: isCaught };
  const after = passedStep(journal.entries);
  if (after === null || (!hasUndos && (isCaught || entry?.isExhausted !== true))) return null;
  const problem = shortProblem(storedMessage(error));
  const failed = isCaught ? {} : { step: decodeURIComponent(step) };
  return { kind: 'pointOfNoReturn', after: decodeURIComponent(after), problem, ...failed };
}

/** Returns the stop of a failed run that has undos or open children, or null if they may go on. */
export function stopBeforeUndos({ record, entries }: Journal): RunStop | null {
  const after = record.areUndosReleased === true ? null : passedStep(entries);
  if (after === null) return null;
  const problem = shortProblem(record.failure!.message);
  return { kind: 'pointOfNoReturn', after: decodeURIComponent(after), problem, isFinal: true };
}
