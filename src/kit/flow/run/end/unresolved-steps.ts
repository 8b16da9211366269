/**
 * Finds out the outcomes of the steps that were open when their run failed.
 *
 * Suppose that the request of the step `charge` has timed out, and the bank executes it a minute
 * later. A refund before that would find nothing to reverse. So no undo runs while any outcome is
 * unknown: the step is repeated with its key as far as step-rules.ts permits, or an operator
 * decides. After a cancel, a step without an undo is not repeated, since nothing could reverse it.
 */
import { isUnresolved, type JournalEntry, type StepEntry } from '../../stored/journal-entry.ts';
import type { StoredValue } from '../../stored/records.ts';
import { forever } from '../calls/call-results.ts';
import type { Journal } from '../../stored/journal.ts';
import type { DeclaredStep, FailedRun } from '../run-types.ts';
import { startOfStep } from '../steps/step-guard.ts';
import { DEFAULT_ATTEMPTS, KEY_MS, storedEvidence } from '../steps/step-rules.ts';
import { undoOptions } from './undo-options.ts';

/** Placeholder for a step that the code has not reached. Only an operator can resolve it. */
const UNREACHED: DeclaredStep = {
  work: () => Promise.reject(new Error('the code has not reached this step')),
  undo: undefined,
  rules: { effect: 'declared', attempts: undefined, retryForMs: undefined },
};

/** `unstored`: see `resolveSteps`. */
export function hasUnresolvedStep({ entries }: Journal, unstored: ReadonlyMap<string, unknown>): boolean {
  return [...entries].some(([name, entry]) => (isUnresolved(entry) && !unstored.has(name)) || needsCancel(entry));
}

/**
 * Resolves with true when all outcomes are known, and with false if another owner has to continue.
 * `unstored` gets the results for which the journal has no room.
 */
export async function resolveSteps(run: FailedRun, unstored: Map<string, unknown>): Promise<boolean> {
  const { journal } = run;
  const steps = [...journal.entries].toSorted(([, a], [, b]) => (b.started ?? 0) - (a.started ?? 0));
  for (const [name] of steps)
    if (needsCancel(journal.entries.get(name)!) && !(await passCancel(run, name))) return false;
  for (const [name] of steps) {
    // An operator may have settled the step meanwhile.
    if (!isUnresolved(journal.entries.get(name)!) || unstored.has(name)) continue;
    if (!(await repeat(run, name, unstored)) || !(await run.save())) return false;
  }
  return true;
}

async function repeat(run: FailedRun, name: string, unstored: Map<string, unknown>): Promise<boolean> {
  const { journal } = run;
  const entry = journal.step(name)!;
  const step = run.steps.get(name) ?? UNREACHED;
  const hasUndo = entry.undo !== undefined;
  const { hasUsedKey, error } = entry;
  // Advice to pass a key would not help a step that the cancel has cut short.
  const isCutShort = error?.name === 'CancelledError' && hasUsedKey !== true && step.rules.retryForMs === undefined;
  const startedAt = startOfStep(journal, name, run.now());
  const guard = run.guards.add({
    name,
    of: hasUndo ? 'before undo' : 'step',
    // The step stays guarded, even if a deploy has made it optional.
    rules: step.rules.effect === 'none' ? { ...step.rules, effect: 'possible' } : step.rules,
    evidence: storedEvidence(entry, true),
    startedAt: () => startedAt,
    isEnded: step === UNREACHED || isCutShort || (!hasUndo && journal.record.isCancelled === true),
  });
  const outcome = await run.attempt(name, step.work, undoOptions(run, name, step, 'repetition', guard));
  if (outcome === null) return false;
  if (journal.entries.get(name)!.undo !== 'done') {
    // The outcome of such a step stays unknown in the journal, so the next owner gets its result
    // too.
    if (outcome.unstored !== undefined && hasUndo) unstored.set(name, outcome.unstored.result);
    else resolveStep(journal, name, 'value' in outcome ? outcome.value : outcome.unstored === undefined ? null : {});
  }
  outcome.onSettled?.();
  guard.end();
  journal.resume();
  return true;
}

/** Stores the outcome of an unresolved step: its result, or null if it has had no effect. */
export function resolveStep(journal: Journal, name: string, late: StoredValue | null): void {
  const { isUnresolved: _open, isIrreversible, hangsSince: _hangs, ...stored } = journal.step(name)!;
  const { undoAt: _at, undoAttempts: _count, undoError: _error, undoBackOff: _pause, ...entry } = stored;
  // A step that has caught the error of a request keeps its result, unless it gets a new one.
  const hasResult = entry.order !== undefined && entry.error === undefined;
  const resolved: StepEntry = {
    ...entry,
    ...(entry.undo !== undefined && { undo: 'open' }),
    ...(late !== null && isIrreversible && { isIrreversible }),
    ...(late !== null && (!hasResult || late.result !== undefined) && { late }),
  };
  journal.set(name, resolved);
}

/** Only a step that waits for its child run passes a cancel on. With an undo, `repeat` does so. */
function needsCancel({ hasChild, undo, order }: JournalEntry): boolean {
  return hasChild === true && undo === undefined && order === undefined;
}

/** Repeats an open step of an earlier owner up to its wait, unless that might repeat an effect. */
async function passCancel(run: FailedRun, name: string): Promise<boolean> {
  const { journal } = run;
  const fields = journal.step(name)!;
  const { work = forever, rules, limits } = run.steps.get(name) ?? {};
  // The step may have used its key before its wait, although the journal does not say so.
  const isKeyKnown = run.now() - startOfStep(journal, name, run.now()) < (rules?.retryForMs ?? KEY_MS);
  const isSafe =
    rules?.effect === 'none' ||
    (rules?.effect === 'possible' && rules.attempts !== 1 && !fields.hasUsedKey && isKeyKnown);
  if (isSafe) {
    // The undos must not wait for the hours of `retryFor`.
    const attempts = Math.min(rules.attempts ?? Infinity, DEFAULT_ATTEMPTS);
    const outcome = await run.attempt(name, work, {
      purpose: 'repetition',
      attempts,
      limits,
      fields,
      storeFailure: null,
    });
    if (outcome === null) return false;
    if ('value' in outcome && isUnresolved(fields)) resolveStep(journal, name, {});
    outcome.onSettled?.();
  }
  const { hasChild: _, ...entry } = journal.step(name)!;
  journal.set(name, entry);
  return true;
}
