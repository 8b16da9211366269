/** Options for the attempts of a failed run: its undos, and the repetitions that precede them. */
import type { EffectEntry } from '../../stored/journal-entry.ts';
import { shortProblem } from '../../stop/run-stop.ts';
import { storedMessage } from '../../stored/stored-error.ts';
import type { AttemptOptions } from '../attempts/attempt-types.ts';
import type { DeclaredStep, FailedRun } from '../run-types.ts';
import type { StepGuard } from '../steps/step-guard.ts';

/** Number of failed attempts after which a run is shown as stuck. */
export const STUCK_AFTER = 20;

/** An owner that stops still makes one attempt, because the next may lack the code of the step. */
export function undoOptions(
  run: FailedRun,
  name: string,
  { limits }: DeclaredStep,
  purpose: 'repetition' | 'undo',
  guard: StepGuard,
): AttemptOptions {
  const { journal } = run;
  const fields = journal.effect(name)!;
  const calledAt = run.now();
  const { undoAttempts: earlier = 0, undoBackOff } = fields;
  return {
    purpose,
    fields,
    guard,
    attempts: Infinity,
    beginsAfterStop: true,
    limits: limits && { ...limits, retryForMs: undefined },
    progress: undoBackOff && { backOff: undoBackOff },
    storeFailure: ({ attempts, error, progress: { backOff } }) => {
      const { undoBackOff: _, ...entry } = journal.effect(name)!;
      const failed = { undoAt: entry.undoAt ?? calledAt, undoAttempts: earlier + attempts, undoError: error };
      const evidence = purpose === 'undo' ? { undoEvidence: guard.evidence } : guard.evidence;
      journal.set(name, { ...entry, ...failed, ...evidence, ...(backOff && { undoBackOff: backOff }) } as EffectEntry);
    },
    onFailure: ({ error, countedAttempts, isAttempt, isLast }) => {
      if (countedAttempts !== STUCK_AFTER || !isAttempt || isLast || guard.isBlocked) return;
      const [step, problem] = [decodeURIComponent(name), shortProblem(storedMessage(error))];
      journal.stop({ kind: 'failingUndo', step, problem, ...(purpose === 'repetition' && { isRepetition: true }) });
      run.report(error);
      void run.save();
    },
  };
}
