/** Tells what an operator has settled, and what a failed run waits for. Also runs in a browser. */
import type { RunDescription, RunRepair, StepDescription } from '../stored/run-description.ts';

/** The repairs by which an operator has declared a step or its undo as done. */
export interface Settlements {
  readonly ofStep: RunRepair | undefined;
  readonly ofUndo: RunRepair | undefined;
}

/** A repair of 0.10.0 lacks `isUndo`. It concerns the undo if that had begun at its time. */
export function settlementsOf(repairs: readonly RunRepair[], { name, undo }: StepDescription): Settlements {
  // A restarted run may keep the repairs of its predecessor.
  const current = repairs.slice(repairs.findLastIndex(({ action }) => action === 'restart') + 1);
  const own = current.filter(({ action, step }) => action === 'settle' && step === name);
  const isOfUndo = ({ isUndo, at }: RunRepair): boolean => isUndo ?? at >= (undo?.startedAt ?? Infinity);
  return {
    ofStep: own.findLast((repair) => !isOfUndo(repair)),
    ofUndo: undo?.state === 'finished' ? own.findLast(isOfUndo) : undefined,
  };
}

/** Returns the steps whose undo has run, in the order of the undos. */
export function undoneStepsOf(steps: readonly StepDescription[], repairs: readonly RunRepair[]): readonly string[] {
  const isUndone = (step: StepDescription): boolean =>
    step.undo?.state === 'finished' && settlementsOf(repairs, step).ofUndo === undefined;
  return steps.flatMap((step) => (isUndone(step) ? step.name : [])).toReversed();
}

/** Names what keeps a failed or cancelled run open. Null for any other run. */
export function awaitedBeforeEnd({ error, endedAt, state, steps }: RunDescription): string | null {
  if (error === null || endedAt !== null) return null;
  if (state === 'held') return 'your decision';
  const undoing = steps.findLast(({ undo }) => undo?.state === 'open');
  if (undoing !== undefined && undoing.undo?.isRepeatingStep !== true) return `the undo of ${undoing.name}`;
  const open = undoing ?? steps.find((step) => step.state === 'open');
  if (open === undefined) return 'its undos';
  return open.type === 'child' ? 'the end of its children' : `the outcome of its step ${open.name}`;
}
