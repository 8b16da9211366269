/**
 * LostWrites holds a run whose transactions a restore has taken back, and performs its repairs.
 *
 * Suppose that the step `debit` has changed a wallet with `service.transact`, and the cluster is
 * restored to before that. The database brings back the finished step, so the run would pay out
 * money that the wallet still has. find-lost-writes.ts marks such a write in the journal.
 *
 * A run that is loaded with a mark only replays: it begins no step, child or undo, and ends no
 * wait. It is loaded again when no mark is left. An operator removes the marks in two ways:
 *
 * - `retry` executes each marked step again under its key, at the point where the replay asks for
 *   it. Later steps have relied on the stored outcome, so the mark stays unless the step makes
 *   all its transactions again and has the same outcome. A marked undo is simply opened again.
 * - `settle` accepts the keys as they are. A step that is still open then runs again.
 *
 * Invariant: any number of retries makes each lost transaction at most once, and no other. The
 * journal has the keys of `once` under which the step has changed keys, and service-transaction.ts
 * lets a repetition commit only these. If the journal lacks them, only `settle` is offered.
 *
 * A cancel is stored, but its undos wait too: they would refund a debit that does not exist.
 */
import { isDeepStrictEqual } from 'node:util';

import type { StepWrite } from '../../../calls/step-scope.ts';
import type { JournalEntry } from '../../stored/journal-entry.ts';
import type { RunWrite } from '../../stored/records.ts';
import type { LostWritesStop } from '../../stop/run-stop.ts';
import { storedMessage } from '../../stored/stored-error.ts';
import type { StepOutcome } from '../attempts/attempt-types.ts';
import type { Replay } from '../replay/replay.ts';
import type { LossFacts } from '../run-machine.ts';
import type { DeclaredStep, FailedRun } from '../run-types.ts';

interface HeldRun extends Pick<FailedRun, 'attempt' | 'journal' | 'save'> {
  readonly replay: Pick<Replay, 'isFree' | 'isStill' | 'mismatch'>;
  readonly hasLeft: boolean;
  check(): void;
}

/** Longest description of the outcome of a repetition, in characters. */
const MAX_PROBLEM = 200;
/** Number of writes that a stop names. */
const MAX_NAMED = 5;

export class LostWrites implements LossFacts {
  /** The end of the run is recorded, so its function is not called. */
  readonly hasEnded: boolean;
  readonly #run: HeldRun;
  /** A retry has been applied at this load, and no repetition has failed since. */
  #isRetried = false;
  #repetitions = 0;

  constructor(run: HeldRun, hasEnded: boolean) {
    this.#run = run;
    this.hasEnded = hasEnded;
  }

  get stop(): LostWritesStop | null {
    const { hasEnded, canRetry } = this;
    const marked = this.#marked.map((write) => ({ ...write, sequel: this.#sequelOf(write) }));
    if (marked.length === 0) return null;
    const open = marked.filter(({ sequel }) => sequel === 'next attempt');
    const caveats = new Set<LostWritesStop['caveats'][number]>(marked.flatMap(({ sequel }) => sequel ?? []));
    if (open.some(({ onceHashes }) => onceHashes === undefined)) caveats.add('starts');
    const writes = marked.slice(0, MAX_NAMED).map(({ step, isUndo, isCarried, problem, sequel }) => ({
      step: decodeURIComponent(step),
      ...(isUndo && { isUndo }),
      ...(isCarried && { isCarried }),
      ...(sequel === 'next attempt' && { isOpen: true }),
      ...(problem !== undefined && { problem }),
    }));
    const areAllOpen = open.length === marked.length;
    return { kind: 'lostWrites', writes, count: marked.length, caveats: [...caveats], areAllOpen, hasEnded, canRetry };
  }

  /** Returns what else changes the keys of the write's step, or has changed them. */
  #sequelOf({ step, isCarried }: RunWrite): 'skipped undo' | 'past undo' | 'next attempt' | null {
    const entry = this.hasEnded || isCarried === true ? undefined : this.#run.journal.entries.get(step);
    if (entry === undefined) return null;
    if (this.skipsUndo(step)) return 'skipped undo';
    if (entry.undo === 'done') return 'past undo';
    return entry.order === undefined ? 'next attempt' : null;
  }

  get isRepeating(): boolean {
    return this.#repetitions > 0;
  }

  get expectsRepetition(): boolean {
    const { isFree, isStill, mismatch } = this.#run.replay;
    return this.#isRetried && !isFree && !isStill && mismatch === null;
  }

  get canRetry(): boolean {
    return this.#marked.some((write) => this.#isRepeatable(write));
  }

  /** Whether a settle of this step also settles its undo. Not if a retry has made the write. */
  skipsUndo(name: string): boolean {
    const { record, entries } = this.#run.journal;
    if (record.failure === undefined || (entries.get(name)?.undo ?? 'done') === 'done') return false;
    return this.#marked.some(({ step, isCarried, isRepeated }) => step === name && !isCarried && !isRepeated);
  }

  get #marked(): readonly RunWrite[] {
    return this.#run.journal.writes.filter(({ isLost }) => isLost);
  }

  /** `run.tx` and the undos of children remember their successes, and would not be called again. */
  #isRepeatable({ step, isCarried, onceHashes }: RunWrite): boolean {
    if (this.hasEnded || isCarried === true || onceHashes === undefined) return false;
    const { type, undo, undoWrite } = this.#run.journal.entries.get(step)!;
    // An earlier release does not record the write of an undo, which may be lost too.
    return type === 'step' && (undo !== 'done' || undoWrite !== undefined);
  }

  /** Performs a retry. Called before the function of the flow. */
  retry(): void {
    const { journal } = this.#run;
    this.#isRetried = true;
    for (const write of this.#marked) {
      if (write.isUndo !== true || !this.#isRepeatable(write)) continue;
      const { undoAt: _start, undoEnd: _end, undoEvidence: _evidence, ...entry } = journal.step(write.step)!;
      // An undo that had not ended may still have to make further transactions.
      const lostUndoHashes = entry.undo === 'done' ? write.onceHashes : entry.lostUndoHashes;
      journal.set(write.step, { ...entry, undo: 'open', lostUndoHashes });
      journal.forgetUndoWrite(write.step);
    }
  }

  /** Whether the step has to be repeated before the function gets its stored outcome. */
  isDue(name: string): boolean {
    return this.#isRetried && this.#marked.some((write) => write.step === name && this.#isRepeatable(write));
  }

  /** Resolves with false if the mark stays. Later steps are then not repeated either. */
  async repeat(name: string, { work, limits }: DeclaredStep): Promise<boolean> {
    const run = this.#run;
    const { journal } = run;
    const fields = journal.step(name)!;
    this.#repetitions++;
    const outcome = await run.attempt(name, work, {
      purpose: 'repetition',
      attempts: 1,
      limits,
      fields,
      storeFailure: null,
    });
    const problem = outcome === null ? '' : problemOf(fields, outcome);
    if (outcome !== null && !run.hasLeft) {
      const { hangsSince: _, ...entry } = journal.step(name)!;
      journal.set(name, entry);
      const kept = { ...repeatedWrite(fields, outcome), problem: problem?.slice(0, MAX_PROBLEM).toWellFormed() ?? '' };
      journal.setWrite({ ...(problem === null ? outcome.write! : kept), step: name });
    }
    this.#isRetried &&= problem === null;
    const isSaved = await run.save();
    this.#repetitions--;
    run.check();
    return isSaved && problem === null;
  }

  /**
   * Removes the marks of a step and its undo. Returns false if it has none. `revision`: that of the
   * request.
   */
  settle(name: string, revision: number): boolean {
    const { journal } = this.#run;
    const marked = this.#marked.filter(({ step }) => step === name);
    for (const { isLost: _isLost, problem: _problem, isRepeated: _isRepeated, ...write } of marked) {
      // The write stays, since another restore may take back the operator's correction. A new
      // cluster begins with lower revisions, and its writes must count as later. The correction
      // has no record of `once`, so a retry could make it twice.
      journal.setWrite({ ...write, revision: Math.min(write.revision, revision), onceHashes: undefined });
    }
    const { stop } = this;
    if (stop === null) journal.resume();
    else journal.stop(stop);
    return marked.length > 0;
  }
}

/** Tells how a repetition differs from the stored step. Null if it has restored the write. */
function problemOf(entry: JournalEntry, outcome: StepOutcome): string | null {
  const success = entry.late ?? (entry.order !== undefined && entry.error === undefined ? entry : null);
  const isWritten = hasRepeated(entry, outcome);
  const effect = isWritten
    ? 'has written'
    : `has ${outcome.write ? 'made only some of its transactions' : 'written nothing'}`;
  if ('error' in outcome) {
    // A step that has failed after its last transaction may do so again.
    return success === null && isWritten ? null : `${effect}, and has failed: ${storedMessage(outcome.error)}`;
  }
  // The flow may have reacted to the failure, for example with a refund.
  if (success === null && entry.order !== undefined) return `${effect}, and has succeeded, although it had failed`;
  const { result } = outcome.value;
  if (success !== null && !isDeepStrictEqual(result, success.result))
    return `${effect}, and has returned another result: ${JSON.stringify(result)}`;
  return isWritten ? null : effect;
}

/** Whether the cluster has all transactions of the step again. */
function hasRepeated(entry: JournalEntry, { write }: StepOutcome): boolean {
  return entry.write!.onceHashes!.every((hash) => write?.onceHashes?.includes(hash) === true);
}

/** Returns the mark that a repetition with a problem leaves. */
function repeatedWrite(entry: JournalEntry, outcome: StepOutcome): StepWrite {
  if (!hasRepeated(entry, outcome)) return entry.write!;
  // If the step has succeeded, a further retry would only get the same results from the records.
  const onceHashes = 'error' in outcome ? entry.write!.onceHashes : undefined;
  return { ...outcome.write!, onceHashes, isLost: true, isRepeated: true };
}
