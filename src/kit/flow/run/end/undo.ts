/**
 * Undoes the steps of a failed run in reverse order: the compensation of a saga.
 *
 * The field `undo` of a step's entry says what is left to do, so that any owner can continue:
 *
 * - `open`: the undo has to run. It is repeated until it succeeds.
 * - `unknown`: an attempt of the step may still take effect, for example a request that has timed
 *   out. An undo now could come before that effect. So the step is first repeated with its
 *   idempotency key, until its outcome is settled (attempt-loop.ts).
 * - `done`: the undo has succeeded, or an operator has settled it.
 */
import { KvorumError } from '../../../../errors.ts';
import type { FailedAttempt, StepFailure, StepOutcome } from '../attempts/attempt-types.ts';
import type { JournalEntry, StoredValue } from '../../records.ts';
import { storedMessage } from '../../stored-error.ts';
import type { StepAttempt, UndoAttempt } from '../../types.ts';
import { valueOf } from '../calls/call-results.ts';
import type { Journal } from '../journal/journal.ts';
import type { DeclaredStep, FailedRun } from '../run-types.ts';
import { StepGuard } from '../steps/step-guard.ts';

type Entries = ReadonlyMap<string, JournalEntry>;

/** Number of failed attempts after which a run is shown as stuck. */
const STUCK_AFTER = 20;
/** Number of attempts with which a step that has `retryFor` passes a cancel on. */
const CANCEL_ATTEMPTS = 10;

/** Begins the reason of a run that is stuck because of `missingUndo`. */
export const NO_UNDO = 'the run has failed, and the code has no undo for its step';

/** The run has failed. The code may have undos that it lacked when the steps ended. */
export function adoptUndos(journal: Journal, steps: ReadonlyMap<string, DeclaredStep>): void {
  for (const [name, { undo }] of steps) {
    const entry = journal.entries.get(name);
    if (entry?.isUndoAssumed === true) {
      const { isUndoAssumed: _, undo: assumed, ...known } = entry;
      const isKept = undo !== undefined || assumed === 'done';
      journal.set(name, { ...known, ...(isKept && assumed !== undefined && { undo: assumed }) });
    }
    // A skipped step has not started.
    if (undo === undefined || entry?.started === undefined || entry.undo !== undefined) continue;
    if (entry.children !== undefined) {
      if (entry.children.succeeded !== 0) journal.set(name, { ...entry, undo: 'open' });
      continue;
    }
    const hasSucceeded = entry.order !== undefined && entry.error === undefined;
    // A transaction that has failed was rolled back.
    if (entry.type === 'tx' && entry.error !== undefined && entry.error.fields?.['outcome'] !== 'unknown') continue;
    journal.set(name, { ...entry, undo: hasSucceeded || entry.type === 'tx' ? 'open' : 'unknown' });
  }
}

/** Steps whose undo has not succeeded, the last one first. */
export function stepsToUndo(entries: Entries): readonly (readonly [name: string, entry: JournalEntry])[] {
  return [...entries]
    .filter(([, { undo }]) => undo !== undefined && undo !== 'done')
    .toSorted(([, a], [, b]) => (b.started ?? 0) - (a.started ?? 0));
}

/** Whether the run is stuck with an undo that fails, and continues the back-off of that undo. */
export function isStuckInBackOff(entries: Entries): boolean {
  return (stepsToUndo(entries)[0]?.[1].undoBackOff?.attempts ?? 0) >= STUCK_AFTER;
}

/** Returns the reason why a failed run cannot be undone with these steps. Null if it can. */
export function missingUndo(entries: Entries, steps: ReadonlyMap<string, DeclaredStep>): string | null {
  const [name] = stepsToUndo(entries).find(([each]) => steps.get(each)?.undo === undefined) ?? [];
  if (name === undefined) return null;
  return `${NO_UNDO} ${decodeURIComponent(name)} any more`;
}

/**
 * Resolves with true if all is undone, and with false if another owner has to continue. An owner
 * that stops tries each undo once, because the code of the next one may not reach the same steps.
 */
export async function undoSteps(run: FailedRun): Promise<boolean> {
  const { journal } = run;
  if (!(await cancelChildren(run))) return false;
  const steps = stepsToUndo(journal.entries);
  for (const [i, [name]] of steps.entries()) {
    const isSettledByHand = (): boolean => journal.entries.get(name)!.undo === 'done';
    if (isSettledByHand()) continue;
    const {
      undoAttempts: earlier = 0,
      undoError: _undoError,
      undoBackOff,
      hangsSince: _hangsSince,
      ...first
    } = journal.entries.get(name)!;
    const step = run.steps.get(name)!;
    const { work, undo, limits } = step;
    const common = {
      attempts: Infinity,
      beginsAfterStop: true,
      limits: limits && { ...limits, retryForMs: undefined },
    };
    let progress = undoBackOff && { backOff: undoBackOff };
    const undoAt = first.undoAt ?? run.now();
    const isStrict = run.isStrict || journal.record.isStrict === true;
    const doubt = isStrict && first.undo === 'unknown' ? new StepGuard('outcome', run, name, step) : undefined;
    const storeFailure = ({ attempts, error, progress: { backOff } }: StepFailure): void => {
      const { undoBackOff: _, ...before } = journal.entries.get(name)!;
      const failed = { undoAt, undoAttempts: earlier + attempts, undoError: error };
      journal.set(name, { ...before, ...failed, ...doubt?.keyUse, ...(backOff && { undoBackOff: backOff }) });
    };
    const title = decodeURIComponent(name);
    let entry: JournalEntry = { ...first, undoAt };
    let result = (): unknown => valueOf(name, { type: entry.type, ...(entry.late ?? resultOf(entry)) });
    if (entry.undo === 'unknown') {
      // An earlier attempt may still take effect. After the undo, nothing would reverse it.
      const onFailure = stuckAfter(run, `the outcome of ${title} is unknown`);
      const options = { ...common, untilSettled: true, fields: entry, onFailure, storeFailure, progress };
      const outcome = await run.attempt(name, work, { ...options, guard: doubt, purpose: 'repetition' });
      if (outcome === null) return false;
      progress = undefined;
      if (!isSettledByHand()) {
        const unstored = storeLate(run, name, { ...entry, ...doubt?.keyUse }, outcome);
        if (unstored !== undefined) result = () => unstored.result;
        entry = journal.entries.get(name)!;
      }
      journal.resume();
      if (!(await run.save())) return false;
      if (isSettledByHand()) continue;
    }
    // Part of the next commit. An undo that continues its back-off keeps its last error.
    if (progress === undefined) journal.set(name, entry);
    const markStuck = stuckAfter(run, `the undo of ${title} fails`);
    let failures = earlier;
    const onFailure = (failure: FailedAttempt): void => {
      failures = earlier + failure.attempts;
      markStuck(failure);
    };
    const call = (attempt: StepAttempt): unknown => undo!(undoAttempt(attempt, result()), name);
    // The undo may find a mark of its own outside the cluster, and return without its refund.
    const callForLost = async (attempt: StepAttempt): Promise<void> => {
      await call(attempt);
      if (journal.entries.get(name)!.dueUndoHashes!.length === 0) return;
      const message =
        'the undo has skipped a transaction that may be lost: check the keys, correct only what is missing, and settle the undo';
      throw new KvorumError('ERR_CAS_FAILED', message);
    };
    const reverse = entry.dueUndoHashes === undefined ? call : callForLost;
    const options = { ...common, untilSuccess: true, fields: entry, onFailure, storeFailure, progress };
    if ((await run.attempt(name, reverse, { ...options, purpose: 'undo' })) === null) return false;
    journal.set(name, { ...entry, undo: 'done', undoEnd: run.now(), ...(failures > 0 && { undoAttempts: failures }) });
    journal.resume();
    // The end of the run contains the last one.
    if (i < steps.length - 1 && !(await run.save())) return false;
  }
  return true;
}

/**
 * Only a step that waits for its child run passes a cancel on. So an open step of an earlier owner
 * is repeated for that, also if it has no undo. Resolves like `undoSteps`.
 */
async function cancelChildren(run: FailedRun): Promise<boolean> {
  const { journal } = run;
  for (const [name, { hasChild, ...fields }] of journal.entries) {
    const step = run.steps.get(name);
    if (hasChild !== true || fields.undo !== undefined || step === undefined) continue;
    // The undos must not wait for the hours of `retryFor`.
    const attempts = step.limits?.retryForMs === undefined ? step.attempts : Math.min(step.attempts, CANCEL_ATTEMPTS);
    const options = { attempts, limits: step.limits, fields, storeFailure: null };
    if ((await run.attempt(name, step.work, { ...options, purpose: 'repetition' })) === null) return false;
    journal.set(name, fields);
  }
  return true;
}

function resultOf({ result, lost }: JournalEntry): StoredValue {
  return lost === undefined ? { result } : { result, lost };
}

/**
 * Stores the outcome of a repetition. Returns a result for which the journal has no room: the
 * outcome then stays unknown, so that the next owner repeats the step and gets the result, too.
 */
function storeLate(
  { journal }: FailedRun,
  name: string,
  entry: JournalEntry,
  outcome: StepOutcome,
): StepOutcome['unstored'] {
  const late = 'value' in outcome && outcome.value.result !== undefined ? outcome.value : undefined;
  try {
    journal.set(name, outcome.unstored === undefined ? { ...entry, undo: 'open', ...(late && { late }) } : entry);
    return outcome.unstored;
  } catch (error) {
    if (!KvorumError.is(error, 'ERR_TOO_LARGE')) throw error;
    journal.set(name, entry);
    return { result: late?.result };
  }
}

/** Has getters, since the attempts note whether the undo reads its key and its signal. */
function undoAttempt(attempt: StepAttempt, result: unknown): UndoAttempt {
  return {
    get key() {
      return attempt.key;
    },
    get signal() {
      return attempt.signal;
    },
    result,
  };
}

function stuckAfter(run: FailedRun, what: string): (failure: FailedAttempt) => void {
  return ({ error, countedAttempts, isAttempt, isLast }) => {
    if (countedAttempts !== STUCK_AFTER || !isAttempt || isLast) return;
    run.journal.stick(`${what}: ${storedMessage(error)}`);
    run.report(error);
    void run.save();
  };
}
