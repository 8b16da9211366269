/** Tells which repairs the state of a run allows. The owner of the run has the last word. */
import type { RunDescription, StepDescription } from '../record/run-description.ts';
import { INVALID_MESSAGE, isDoubtOf, lostSteps } from '../records.ts';
import type { RepairAction, RepairRefusal } from './repair-request.ts';

/** Returns null if the run allows the action. `step`: that of `settle`, if it is known. */
export function refusalOf(run: RunDescription, action: RepairAction, step?: string): RepairRefusal | null {
  const { state } = run;
  const hasEnded = state === 'finished' || state === 'failed' || state === 'cancelled';
  if (action === 'restart') {
    if (state === 'finished') return conflict('it has succeeded, and its steps would take effect twice');
    if (hasEnded) return null;
    const remedy = run.error === null ? 'Cancel it, and wait' : 'Wait';
    return conflict(`it is ${state}. ${remedy} until its steps are undone`);
  }
  if (hasEnded) {
    return { code: 'ERR_RUN_FINISHED', message: `it ${state === 'cancelled' ? 'was' : 'has'} ${state}` };
  }
  if (action === 'cancel') return run.error === null ? null : conflict(IS_UNDONE);
  if (lostSteps(run.reason).length > 0) return null;
  if (action === 'retry' && run.reason?.startsWith(INVALID_MESSAGE) === true) return null;
  if (run.steps.some(({ name }) => isDoubtOf(step ?? name, run.reason))) return null;
  if (state === 'held') return conflict('it is held. Deploy code that fits it, or use kvorum kit continue');
  return step === undefined ? null : stepRefusal(run, step);
}

export const IS_UNDONE = 'it is being undone already. If an undo cannot succeed, settle it';

export const HAS_FAILED = 'it has failed or was cancelled, so only undos can be settled, without a result';

export function hasOpenChildren(step: string): string {
  return `${step} waits for child runs. Repair those`;
}

export function conflict(message: string): RepairRefusal {
  return { code: 'ERR_CAS_FAILED', message };
}

/** Steps that `settle` is likely to concern: those that are open, or whose undo is not done. */
export function unsettledSteps({ steps, error, reason }: RunDescription): readonly string[] {
  const lost = lostSteps(reason);
  if (lost.length > 0) return lost;
  const isOpen = ({ name, state, undo }: StepDescription): boolean =>
    error === null ? state === 'open' || isDoubtOf(name, reason) : undo?.state === 'open';
  return steps.filter((step) => (isStep(step) || error !== null) && isOpen(step)).map(({ name }) => name);
}

function stepRefusal({ steps, error }: RunDescription, name: string): RepairRefusal | null {
  const step = steps.find((each) => each.name === name);
  if (step === undefined) {
    // An owner of 0.3.0 may run a step that the journal lacks, but not in a failed run.
    if (error === null) return null;
    const names = steps.filter(isStep).map((each) => each.name);
    return { code: 'ERR_NOT_FOUND', message: `it has no step ${name}. It has: ${names.join(', ')}` };
  }
  if (step.type === 'child' && step.state === 'open') return conflict(hasOpenChildren(name));
  if (!isStep(step) && step.type !== 'child') return conflict(`${name} is a wait. Send its message, or cancel the run`);
  if (error !== null) return step.undo?.state === 'finished' ? conflict(`${name} is undone already`) : null;
  return step.state === 'open' ? null : conflict(`its step ${name} has ${step.state} already`);
}

function isStep({ type }: StepDescription): boolean {
  return type === 'step' || type === 'tx';
}
