/**
 * Undoes the steps of a failed run in reverse order: the compensation of a saga.
 *
 * The field `undo` of a step's entry says what is left to do, so that any owner can continue:
 *
 * - `unknown`: the outcome of the step has to be found out first: see unresolved-steps.ts.
 * - `open`: the undo has to run. It is repeated until it succeeds, as far as step-rules.ts permits.
 *   For that, its start is committed before its first attempt.
 * - `done`: the undo has succeeded, or an operator has settled it.
 */
import { KvorumError } from '../../../../errors.ts';
import type { EffectEntry, JournalEntry } from '../../stored/journal-entry.ts';
import type { StepAttempt, UndoAttempt } from '../../api/types.ts';
import { valueOf } from '../calls/call-results.ts';
import type { Journal } from '../../stored/journal.ts';
import type { DeclaredStep, FailedRun } from '../run-types.ts';
import { storedEvidence, type RepeatRules } from '../steps/step-rules.ts';
import { STUCK_AFTER, undoOptions } from './undo-options.ts';

type Entries = ReadonlyMap<string, JournalEntry>;

/** The run has failed. The code may have undos that it lacked when the steps ended. */
export function adoptUndos(journal: Journal, steps: ReadonlyMap<string, DeclaredStep>): void {
  for (const [name, step] of steps) {
    const entry = journal.effect(name);
    if (entry?.isUndoAssumed === true) {
      const { isUndoAssumed: _, undo, ...known } = entry;
      const isKept = undo !== undefined && (step.undo !== undefined || undo === 'done');
      journal.set(name, { ...known, ...(isKept ? { undo } : undo === 'unknown' && unresolvedFields(step)) });
    }
    // A skipped step has not started.
    if (step.undo === undefined || entry?.started === undefined || entry.undo !== undefined) continue;
    if (entry.type === 'child') {
      if (entry.children?.succeeded !== 0) journal.set(name, { ...entry, undo: 'open' });
      continue;
    }
    const hasSucceeded = (entry.order !== undefined && entry.error === undefined) || entry.late !== undefined;
    // A transaction that has failed was rolled back.
    if (entry.type === 'tx' && entry.error !== undefined && entry.error.fields?.['outcome'] !== 'unknown') continue;
    const { isUnresolved: _open, isIrreversible: _final, ...reversible } = entry;
    journal.set(name, { ...reversible, undo: hasSucceeded || entry.type === 'tx' ? 'open' : 'unknown' });
  }
}

/** Returns the fields of an open step without an undo that may have taken effect. */
export function unresolvedFields({ rules, isIrreversible }: DeclaredStep): {
  isUnresolved?: true;
  isIrreversible?: true;
} {
  return rules.effect === 'none' ? {} : { isUnresolved: true, ...(isIrreversible === true && { isIrreversible }) };
}

/** Steps whose undo has not succeeded, the last one first. */
export function stepsToUndo(entries: Entries): readonly (readonly [name: string, entry: JournalEntry])[] {
  return [...entries]
    .filter(([, { undo }]) => undo !== undefined && undo !== 'done')
    .toSorted(([, a], [, b]) => (b.started ?? 0) - (a.started ?? 0));
}

/** Whether the run is stuck with an undo that fails, and continues the back-off of that undo. */
export function isStuckInBackOff(entries: Entries): boolean {
  return [...entries.values()].some(({ undoBackOff }) => (undoBackOff?.attempts ?? 0) >= STUCK_AFTER);
}

/** Returns a step whose undo is left to do, and which these steps lack. Null if there is none. */
export function missingUndo(entries: Entries, steps: ReadonlyMap<string, DeclaredStep>): string | null {
  return stepsToUndo(entries).find(([each]) => steps.get(each)?.undo === undefined)?.[0] ?? null;
}

/**
 * A release up to 0.10.0 has failed the run, and may have begun the next undo without storing that.
 * It has then done so after the last time in the journal.
 */
export function assumeUndoStart(journal: Journal): void {
  const { record, entries, progressAt } = journal;
  if (record.failure === undefined || record.hasUndoStarts === true) return;
  const [name] = stepsToUndo(entries)[0] ?? [];
  const entry = name === undefined ? undefined : journal.effect(name);
  if (entry?.undo === 'open' && entry.undoAt === undefined) {
    const times = [...(record.repairs ?? []), ...entries.values()].map(({ at = 0 }) => at);
    journal.set(name!, { ...entry, undoAt: Math.max(progressAt ?? 0, ...times) });
  }
  journal.fail(record.failure);
}

/**
 * Resolves with true if all is undone, and with false if another owner has to continue. `unstored`:
 * results that the journal lacks, by step.
 */
export async function undoSteps(run: FailedRun, unstored: ReadonlyMap<string, unknown>): Promise<boolean> {
  const { journal } = run;
  for (const [name] of stepsToUndo(journal.entries)) {
    const { undo: state, undoAt: earlierStart, undoEvidence } = journal.effect(name)!;
    // An operator has settled the undo meanwhile.
    if (state === 'done') continue;
    const step = run.steps.get(name)!;
    const isLeftOpen = state === 'open' && earlierStart !== undefined;
    let undoAt = earlierStart;
    const storeStart = (begins: boolean): void => {
      const { undoAt: _, ...entry } = journal.effect(name)!;
      undoAt = run.now();
      journal.set(name, begins ? { ...entry, undoAt } : entry);
    };
    // See attempt-permits.ts.
    const waitsFirst = !isLeftOpen && step.limits?.rateLimit !== undefined;
    if (!isLeftOpen) storeStart(!waitsFirst);
    const rules = rulesOfUndo(step, journal.effect(name)!);
    const evidence = storedEvidence(undoEvidence, isLeftOpen);
    const guard = run.guards.add({ name, of: 'undo', rules, evidence, startedAt: () => undoAt! });
    // This commit also has the end of the undo before. The end of the run has that of the last.
    if (!(await run.save())) return false;
    const options = { ...undoOptions(run, name, step, 'undo', guard), ...(waitsFirst && { storeStart }) };
    let failures = journal.effect(name)!.undoAttempts ?? 0;
    const earlier = failures;
    const onFailure: typeof options.onFailure = (failure) => {
      failures = earlier + failure.attempts;
      options.onFailure!(failure);
    };
    const work = (attempt: StepAttempt): Promise<void> => callUndo(run, name, attempt, unstored);
    const isSettled = journal.effect(name)!.undo === 'done';
    if (!isSettled && (await run.attempt(name, work, { ...options, onFailure })) === null) return false;
    const { undoError: _error, undoBackOff: _pause, undoEvidence: _evidence, ...entry } = journal.effect(name)!;
    journal.set(name, { ...entry, undo: 'done', undoEnd: run.now(), ...(failures > 0 && { undoAttempts: failures }) });
    guard.end();
    journal.resume();
  }
  return true;
}

/** The undo of a transaction takes effect exactly once. */
function rulesOfUndo({ rules, undoRetryForMs }: DeclaredStep, { type }: EffectEntry): RepeatRules {
  const attempts = rules.attempts === 1 ? 1 : undefined;
  return { effect: type === 'tx' ? 'none' : 'declared', attempts, retryForMs: undoRetryForMs };
}

async function callUndo(
  { journal, steps }: FailedRun,
  name: string,
  attempt: StepAttempt,
  unstored: ReadonlyMap<string, unknown>,
): Promise<void> {
  const { late, result, lost } = journal.effect(name)!;
  const value = unstored.has(name) ? unstored.get(name) : valueOf(name, late ?? { result, ...(lost && { lost }) });
  await steps.get(name)!.undo!(undoAttempt(attempt, value), name);
  // The undo may find a mark of its own outside the cluster, and return without its refund.
  if ((journal.effect(name)!.dueUndoHashes?.length ?? 0) === 0) return;
  const message =
    'the undo has skipped a transaction that may be lost: check the keys, correct only what is missing, and settle the undo';
  throw new KvorumError('ERR_CAS_FAILED', message);
}

/** Has getters, since the attempts note whether the undo reads its key and its signal. */
function undoAttempt(attempt: StepAttempt, result: unknown): UndoAttempt {
  return {
    get key() {
      return attempt.key;
    },
    get shortKey() {
      return attempt.shortKey;
    },
    attempt: attempt.attempt,
    get signal() {
      return attempt.signal;
    },
    result,
  };
}
