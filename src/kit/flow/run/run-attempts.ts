/** RunAttempts calls the steps and undos of one run, each until it has an outcome. */
import { KvorumError } from '../../../errors.ts';
import { NonRetryableError } from '../non-retryable-error.ts';
import { resultName, storedValue } from '../records.ts';
import type { AttemptControl } from '../repair/attempt-control.ts';
import type { RunRepairs } from '../repair/run-repairs.ts';
import { storedError } from '../stored-error.ts';
import { attempt } from './attempts.ts';
import type { AttemptResult, StepOutcome } from './attempts.ts';
import { pauseAfterLosses } from './lost-owners.ts';
import type { DeclaredStep, RunAttemptOptions, RunOwner } from './run-types.ts';
import type { Stall } from './stall-watch.ts';
import { stepKey } from './step-key.ts';
import type { KeyedRun } from './step-key.ts';

interface AttemptedRun extends KeyedRun {
  readonly repairs: RunRepairs;
  readonly hasLeft: boolean;
  /** An earlier owner may have begun the same step or undo. */
  readonly isTakenOver: boolean;
  /** The function of the flow has read `run.signal`. */
  readonly isSignalUsed: boolean;
  save(): Promise<boolean>;
  report(error: unknown): void;
}

export class RunAttempts {
  readonly #owner: RunOwner;
  readonly #run: AttemptedRun;
  readonly #onEnd: () => void;
  /** Number of functions of the user that run. */
  #running = 0;
  /** See `pauseAfterLosses`, which is called before the first repetition. */
  #mayRepeat: Promise<boolean> | null = null;

  /** `onEnd` is called when the last function that runs has ended. */
  constructor(owner: RunOwner, run: AttemptedRun, onEnd: () => void) {
    this.#owner = owner;
    this.#run = run;
    this.#onEnd = onEnd;
  }

  get isRunning(): boolean {
    return this.#running > 0;
  }

  /** Resolves with null if the owner has to stop before the outcome. */
  call(name: string, work: DeclaredStep['work'], given: RunAttemptOptions): Promise<StepOutcome | null> {
    const { repairs } = this.#run;
    const control = repairs.control(name, given);
    const outcome = this.#call(control, work, given);
    const release = (): void => repairs.release(control);
    // Before the caller gets the outcome, and without a further turn of the event queue.
    outcome.then(release, release);
    return outcome;
  }

  async #call(
    control: AttemptControl,
    work: DeclaredStep['work'],
    given: RunAttemptOptions,
  ): Promise<StepOutcome | null> {
    const { name } = control;
    const { purpose, fields, isRepetition = true, onFailure, storeFailure } = given;
    const { context, stopping, shard, failingSteps, stalls, kept } = this.#owner;
    const run = this.#run;
    const key = stepKey(context.service, run, name, fields, purpose === 'undo');
    const id = `${run.journal.createRevision} ${purpose} ${key}`;
    const earlier = kept.get(id) ?? { outcome: null, failures: 0 };
    if (earlier.outcome !== null) {
      if (!this.isRunning) run.journal.survived();
      return control.settle === null ? earlier.outcome : await run.repairs.settled(control, earlier.outcome, key);
    }
    if (run.isTakenOver && !(await (this.#mayRepeat ??= pauseAfterLosses(this.#owner, run, control)))) return null;
    if (run.hasLeft) return null;
    this.#running++;
    control.key = key;
    const observed = failingSteps.observe(run.flow.name, ({ error, attempts }) => {
      if (run.hasLeft) return;
      const { name: type, message } = storedError(error);
      storeFailure({ attempts, error: { name: type, message } });
      void run.save();
    });
    let { failures } = earlier;
    const stallOf = stalls.begin();
    // Without a spread: this code runs for each step.
    const attempts = attempt(work, {
      context,
      shard,
      control,
      isRepetition,
      stop: stopping,
      trace: run.journal.record.trace,
      untilSuccess: given.untilSuccess,
      untilSettled: given.untilSettled,
      beginsAfterStop: given.beginsAfterStop,
      attempt: { key, signal: shard.signal },
      attempts: Math.max(1, given.attempts - earlier.failures),
      isSignalUsed: () => run.isSignalUsed,
      onFailure: (failure) => {
        if (control.isAbandoned) return;
        failures = earlier.failures + failure.attempts;
        this.#survived();
        observed.failed(failure);
        failingSteps.reports.failed({ flow: run.flow.name, id: run.id, name, purpose, key }, failure, failures);
        onFailure?.(failure);
      },
    });
    const result = await control.watch(attempts, () => run.repairs.reportLateSuccess(control));
    observed.end();
    let outcome = result === null ? null : outcomeOf(result, purpose === 'undo' ? null : name);
    const stall = stallOf();
    if (stall !== null) {
      // The database knows the outcome of a transaction, also of one that another owner has made.
      const isValid = result?.isAborted === false && fields.type !== 'tx' && !control.isEnded;
      kept.set(id, { outcome: isValid && outcome !== null ? asRepetition(outcome) : null, failures });
      this.#reportStall(stall, `${purpose === 'undo' ? 'the undo of' : 'the step'} ${decodeURIComponent(name)}`);
    }
    if (result !== null) this.#survived();
    if (outcome !== null && control.settle !== null) outcome = await run.repairs.settled(control, outcome, key);
    if (--this.#running === 0) this.#onEnd();
    return outcome;
  }

  /** An attempt has ended. Another one may still end the process. */
  #survived(): void {
    if (this.#running === 1) this.#run.journal.survived();
  }

  #reportStall(stall: Stall, what: string): void {
    const { shard, stalls } = this.#owner;
    if (!shard.signal.aborted || !stalls.takeReport(stall)) return;
    const message =
      `the event loop was blocked for ${Math.round(stall.ms / 1000)} s during ${what}, or the process was paused. ` +
      'So the instance has lost its shards: move long computations to a worker thread';
    this.#run.report(new KvorumError('ERR_SHARD_LOST', message));
  }
}

/** Copies the result at once: the user may still change it. `step`: null if nothing reads it. */
function outcomeOf(result: AttemptResult, step: string | null): StepOutcome {
  const { isSettled } = result;
  if ('error' in result) return { error: result.error, isSettled };
  try {
    return { value: step === null ? {} : storedValue(resultName(step), result.result), isSettled };
  } catch (error) {
    return { error, isSettled, unstored: { result: result.result } };
  }
}

/** Another owner may repeat the step before the outcome is used. Only a refusal holds then. */
function asRepetition(outcome: StepOutcome): StepOutcome {
  return 'error' in outcome && !NonRetryableError.is(outcome.error) ? { ...outcome, isSettled: false } : outcome;
}
