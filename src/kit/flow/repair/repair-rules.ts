/** Tells which repairs the state of a run allows. The owner of the run has the last word. */
import type { RunDescription, StepDescription } from '../stored/run-description.ts';
import { blockedStep, isStopOfAttempts } from '../stop/run-stop.ts';
import type { Repair, RepairAction, RepairRefusal } from '../stored/repair-request.ts';

/** Returns null if the run allows the action. `step`: that of `settle`, if it is known. */
export function refusalOf(run: RunDescription, action: RepairAction, step?: string): RepairRefusal | null {
  const { state, stop } = run;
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
  if (stop?.kind === 'pointOfNoReturn')
    return action === 'retry' && stop.isFinal ? conflict(`it is held: ${run.reason}`) : null;
  if (action === 'undo') return conflict(NOT_PAST_RETURN);
  if (stop?.kind === 'lostWrites' || (action === 'retry' && stop?.kind === 'invalidMessage')) return null;
  if (stop?.kind === 'uncaughtDoubt' && stop.step === (step ?? stop.step)) return null;
  if (state === 'held' && blockedStep(stop) === null)
    return conflict('it is held. Deploy code that fits it, or use kvorum kit continue');
  return step === undefined ? null : stepRefusal(run, step);
}

/** Refuses a restart that would repeat an effect, unless the operator has named its step. */
export function restartRefusal({ lastingSteps = [] }: RunDescription, repeat: readonly string[]): RepairRefusal | null {
  const unnamed = lastingSteps.filter((name) => !repeat.includes(name));
  if (unnamed.length === 0) return null;
  return conflict(
    `these steps have taken effect, and would do so again: ${unnamed.map((name) => JSON.stringify(name)).join(', ')}. ` +
      'If that is right, name each of them with --repeat, or in the option repeat',
  );
}

/** Whether a settle concerns the undo of its step. Otherwise it decides the outcome of the step. */
export function concernsUndo(run: RunDescription, repair: Repair & { readonly action: 'settle' }): boolean {
  const { error, stop, steps } = run;
  const { step, result, withoutEffect } = repair;
  if (stop?.kind === 'lostWrites') return error !== null;
  if (result !== undefined || withoutEffect === true) return false;
  // An operator who waives the undo of a declined charge must not declare it as paid.
  if (stop?.kind === 'pointOfNoReturn')
    return stop.step !== step || steps.some(({ name, hasUndo }) => name === step && hasUndo);
  return error !== null && !(isStopOfAttempts(stop) && stop.step === step && stop.of === 'step');
}

export const IS_UNDONE = 'it is being undone already. If an undo cannot succeed, settle it';

export const HAS_FAILED =
  'it has failed or was cancelled, so only undos can be settled, without a result, and steps whose outcome is unknown';

export const NOT_PAST_RETURN = 'it is not held after an irreversible step. To undo an open run, cancel it';

export function hasOpenChildren(step: string): string {
  return `${step} waits for child runs. Repair those`;
}

export function conflict(message: string): RepairRefusal {
  return { code: 'ERR_CAS_FAILED', message };
}

/** Steps that `settle` is likely to concern: those that are open, or whose undo is not done. */
export function unsettledSteps({ steps, error, stop }: RunDescription): readonly string[] {
  if (stop?.kind === 'lostWrites') return [...new Set(stop.writes.map(({ step }) => step))];
  const stopped = stop !== undefined && 'step' in stop ? stop.step : undefined;
  const isWaivable = stop?.kind === 'pointOfNoReturn';
  const isOpen = ({ name, state, undo, hasUndo }: StepDescription): boolean =>
    name === stopped || (isWaivable ? hasUndo === true : error === null ? state === 'open' : undo?.state === 'open');
  return steps.filter((step) => (isStep(step) || error !== null || isWaivable) && isOpen(step)).map(({ name }) => name);
}

function stepRefusal({ steps, error }: RunDescription, name: string): RepairRefusal | null {
  const step = steps.find((each) => each.name === name);
  if (step === undefined) {
    // A journal of 0.3.0 may lack a step that has begun, unless the run has failed.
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
