/** RunConclusion decides how a run ends: with its result, as new, after its undos, or stuck. */
import { KvorumError } from '../../../../errors.ts';
import { storedValue } from '../../records.ts';
import type { RunRepairs } from '../../repair/run-repairs.ts';
import { messageOf, restoredError, storedError } from '../../stored-error.ts';
import type { JournalWriter } from '../journal-writer.ts';
import { REPLAY_MS } from '../replay/replay.ts';
import type { Replay } from '../replay/replay.ts';
import type { RunHold } from '../replay/run-hold.ts';
import type { RunCalls } from '../run-calls.ts';
import type { RunHandle } from '../run-handle.ts';
import type { FailedRun, RunOwner } from '../run-types.ts';
import type { RunWaits } from '../waits/run-waits.ts';
import { RunEnd } from './run-end.ts';
import type { EndingRun, RunOutcome } from './run-end.ts';
import { missingUndo, undoneSteps, undoSteps } from './undo.ts';

type Outcome = { readonly result: unknown } | { readonly error: unknown };

interface ConcludedRun extends EndingRun, FailedRun {
  readonly replay: Replay;
  readonly repairs: RunRepairs;
  /** Writes the journal, and keeps a timer of the run due. */
  saveActive(): Promise<boolean>;
}

interface ConclusionParts {
  readonly calls: RunCalls;
  readonly waits: RunWaits;
  readonly hold: RunHold;
  readonly writer: JournalWriter;
  /** Called when the function has returned before its replay is complete. */
  readonly onEarlyReturn: () => void;
}

/** Time that the replay of a failed run may take to reach all steps that have an undo. */
const FAILED_REPLAY_MS = 2 * REPLAY_MS;

export class RunConclusion {
  /** The function has returned or thrown. */
  hasReturned = false;
  /** The function and its replay have ended. */
  hasOutcome = false;
  /** The run has decided how it ends, and a cancel comes too late. */
  isEnding = false;
  readonly #owner: RunOwner;
  readonly #run: ConcludedRun;
  readonly #calls: RunCalls;
  readonly #waits: RunWaits;
  readonly #hold: RunHold;
  readonly #ending: RunEnd;
  readonly #onEarlyReturn: () => void;
  /** Error with which the function has failed. Null if an earlier owner had it. */
  #failure: unknown = null;
  #isUndoing = false;

  constructor(owner: RunOwner, run: ConcludedRun, { calls, waits, hold, writer, onEarlyReturn }: ConclusionParts) {
    this.#owner = owner;
    this.#run = run;
    this.#calls = calls;
    this.#waits = waits;
    this.#hold = hold;
    this.#ending = new RunEnd(owner, run, waits, writer);
    this.#onEarlyReturn = onEarlyReturn;
  }

  get runsForward(): boolean {
    return !this.hasOutcome && !this.#isUndoing;
  }

  /** The function of the flow has returned or thrown. Never rejects. */
  returned(outcome: Outcome, handle: RunHandle): Promise<void> {
    return this.#contain(this.#end(outcome, handle));
  }

  async #end(outcome: Outcome, handle: RunHandle): Promise<void> {
    this.hasReturned = true;
    if (!this.#run.replay.isComplete) {
      if (this.#run.hasLeft) this.#owner.resume(this.#run);
      this.#onEarlyReturn();
      await this.#run.replay.beforeEnd();
    }
    this.hasOutcome = true;
    if (this.#run.hasLeft) this.#owner.resume(this.#run);
    if (this.#run.hasLeft) return;
    if (this.#calls.hasOpenStep) await this.#calls.stepsEnded();
    if (this.#run.hasLeft) return;
    if (this.#calls.isInterrupted) {
      if (await this.#run.save()) this.#run.leave();
      return;
    }
    this.#run.repairs.beforeEnd();
    this.isEnding = true;
    if (this.#run.journal.record.failure !== undefined) {
      this.beginUndo(true);
      return;
    }
    const { next } = this.#calls;
    const isComplete = next !== null || 'result' in outcome;
    const ignored = isComplete && handle.ignored.length > 0 ? await this.#ignoredFailure(handle) : null;
    if (ignored === null && next !== null) {
      await this.#ending.continueAsNew(next.state);
      return;
    }
    const end = ignored ?? ('error' in outcome ? outcome : resultOfRun(outcome.result));
    if (!('error' in end) || undoneSteps(this.#run.journal.entries).length === 0) await this.#ending.finish(end);
    else if (this.#owner.stopping.aborted) {
      if (await this.#run.save()) this.#run.leave();
    } else {
      this.#failure = end.error;
      this.#run.journal.record = { ...this.#run.journal.record, failure: storedError(end.error) };
      if (await this.#run.saveActive()) this.beginUndo(true);
    }
  }

  /**
   * Makes the cancel the failure of the run, so that a replay begins no further step. The function
   * stops where it is, as in a handoff: a rejection in a branch that nothing awaits would end the
   * process. `isStill`: the function asks for no further step.
   */
  cancel(error: Error, isStill: boolean): void {
    void this.#contain(this.#cancel(error, isStill));
  }

  async #cancel(error: Error, isStill: boolean): Promise<void> {
    this.#calls.cancel(error);
    this.#hold.release();
    this.#failure = error;
    this.#run.journal.record = { ...this.#run.journal.record, failure: storedError(error), isCancelled: true };
    if (!(await this.#run.saveActive())) return;
    this.#waits.cancel(error, (key) => this.#run.repairs.isAttempting(key));
    if (this.#calls.hasOpenStep) await this.#calls.stepsEnded();
    if (!isStill) this.limitReplay();
    this.beginUndo(isStill);
  }

  /** Failure of a step without `await`, which would be lost. Null if there is none. */
  async #ignoredFailure({ ignored }: RunHandle): Promise<{ readonly error: unknown } | null> {
    // The outcome of the last step arrives in this turn of the event loop.
    await new Promise<void>((resolve) => this.#owner.context.environment.after(0, resolve));
    return ignored.find(({ failure }) => failure !== null)?.failure ?? null;
  }

  /** Begins the undos after `FAILED_REPLAY_MS`, also if the function still lacks steps. */
  limitReplay(): void {
    this.#owner.context.environment.after(FAILED_REPLAY_MS, () => this.beginUndo(true), true);
  }

  /** `isComplete`: the function has no more steps to begin. */
  beginUndo(isComplete: boolean): void {
    if (isComplete && missingUndo(this.#run.journal.entries, this.#run.steps) !== null)
      this.#run.repairs.beforeMissingUndo();
    if (this.#isUndoing || this.#run.hasLeft || this.#calls.hasOpenStep || this.#calls.isInterrupted) return;
    const reason = missingUndo(this.#run.journal.entries, this.#run.steps);
    if (reason !== null) {
      this.#isUndoing = isComplete;
      if (isComplete) void this.#contain(this.halt(reason));
      return;
    }
    this.#isUndoing = true;
    void this.#contain(this.#undo());
  }

  async #undo(): Promise<void> {
    // The cancel may not be stored yet.
    if (this.#run.journal.record.isCancelled === true && !(await this.#run.save())) return;
    const isDone = await undoSteps(this.#run);
    const { failure } = this.#run.journal.record;
    if (isDone) await this.#ending.finish({ error: restoredError(failure!, this.#failure) });
    else if (await this.#run.save()) this.#run.leave();
  }

  /** The run waits for another version of the code, on another instance. */
  async halt(reason: string, cause?: unknown): Promise<void> {
    this.#run.journal.record = { ...this.#run.journal.record, stuck: reason };
    this.#run.repairs.refuseAll(reason);
    this.#run.report(new KvorumError('ERR_RUN_STUCK', `the run is stuck: ${reason}`, { cause }));
    await this.#run.save();
    this.#run.leave();
  }

  /** An unexpected error of `work` halts only this run. Never rejects. */
  async #contain(work: Promise<void>): Promise<void> {
    try {
      await work;
    } catch (error) {
      await this.halt(`unexpected error: ${messageOf(error)}`, error);
    }
  }
}

function resultOfRun(result: unknown): RunOutcome {
  try {
    return storedValue('the result of the run', result);
  } catch (error) {
    return { error };
  }
}
