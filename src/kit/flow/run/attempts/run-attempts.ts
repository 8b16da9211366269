/** RunAttempts calls the steps and undos of one run, each until it has an outcome. */
import { KvorumError } from '../../../../errors.ts';
import type { SpanOptions } from '../../../calls/spans.ts';
import type { KitEnvironment } from '../../../types.ts';
import { NonRetryableError } from '../../../calls/non-retryable-error.ts';
import { resultName, storedValue } from '../../records.ts';
import type { StoredBackOff } from '../../records.ts';
import type { Activity, AttemptControl } from '../../repair/attempt-control.ts';
import type { RunRepairs } from '../../repair/run-repairs.ts';
import { storedError } from '../../stored-error.ts';
import { attempt } from './attempt-loop.ts';
import type { AttemptResult, FailedAttempt, StepOutcome } from './attempt-loop.ts';
import { pauseAfterLosses } from './lost-owners.ts';
import type { DeclaredFlow, DeclaredStep, FailedRun, RunAttemptOptions, Resident, RunOwner } from '../run-types.ts';
import type { Stall } from './stall-watch.ts';
import { keyLifetimeMs, startOfStep } from '../steps/step-guard.ts';
import { stepKey } from '../steps/step-key.ts';
import type { KeyedRun } from '../steps/step-key.ts';

/** Time after which operators see that an attempt is still under way. */
const HANG_MS = 60_000;

interface AttemptedRun extends KeyedRun, Pick<FailedRun, 'isExact' | 'reportDoubt'> {
  readonly flow: DeclaredFlow;
  readonly resident: Pick<Resident, 'wasEvicted'>;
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

  /** Null if no step or undo is being tried. `pausing`: all back off, so the run may be evicted. */
  get activity(): Activity | null {
    const controls = [...this.#run.repairs.controls.values()];
    if (controls.length === 0) return null;
    if (controls.some(({ activity }) => activity === 'working')) return 'working';
    return controls.every(({ activity, backOff }) => activity === 'pausing' && backOff !== null)
      ? 'pausing'
      : 'waiting';
  }

  /** See `OwnedRun`. */
  get retryAt(): number | null {
    if (this.activity !== 'pausing') return null;
    const { environment } = this.#owner.context;
    const ends = [...this.#run.repairs.controls.values()].map(({ backOff }) => backOff!.endsAt);
    return environment.wallNow() + Math.min(...ends) - environment.now();
  }

  /** Stores the back-offs of a run that is evicted. `isRunning` holds until they are written. */
  storeBackOffs(): void {
    for (const { backOff } of this.#run.repairs.controls.values()) backOff!.store();
    this.#run.journal.survived();
    this.#running++;
    void this.#run.save().then(() => this.#ended());
  }

  /**
   * Stores which attempts hang. Without the option `concurrency`, they give up the slot of their
   * run: they may wait for a queued run in a way that the kit cannot see, as for a lock.
   */
  lookForHangs(): void {
    const { flow, journal, repairs } = this.#run;
    for (const control of repairs.controls.values()) {
      const ms = control.workMs;
      if (ms < HANG_MS || control.isHanging || control.activity !== 'working') continue;
      control.isHanging = true;
      if (flow.concurrency === undefined) control.yieldSlot();
      const hangsSince = Math.floor(this.#owner.context.environment.wallNow() - ms);
      const entry = journal.entries.get(control.name) ?? { ...control.fields, at: hangsSince };
      journal.set(control.name, { ...entry, hangsSince });
      void this.#run.save();
    }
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
    const { purpose, fields, isRepetition = true, onFailure, storeFailure, doubt } = given;
    const { context, stopping, shard, failingSteps, stalls, kept, overruns } = this.#owner;
    const run = this.#run;
    const key = stepKey(context.service, run, name, fields, purpose === 'undo');
    const id = `${run.journal.createRevision} ${purpose} ${key}`;
    const earlier = kept.get(id) ?? { outcome: null, failures: 0 };
    if (earlier.outcome !== null && (doubt === undefined || earlier.outcome.isSettled || 'value' in earlier.outcome)) {
      if (!this.isRunning) run.journal.survived();
      if (earlier.outcome.write !== undefined) control.wrote(earlier.outcome.write, context.service);
      return control.settle === null ? earlier.outcome : await run.repairs.settled(control, earlier.outcome, key);
    }
    const followsLoss = run.isTakenOver && !run.resident.wasEvicted;
    if (followsLoss && !(await (this.#mayRepeat ??= pauseAfterLosses(this.#owner, run, control)))) return null;
    if (run.hasLeft) return null;
    this.#running++;
    control.key = key;
    // An earlier owner may have stored it.
    this.#hangEnded(name);
    const { environment } = context;
    const { backOff, triedMs: triedBefore = 0 } = given.progress ?? {};
    const earlierPause = { attempts: backOff?.attempts ?? 0, leftMs: leftOf(backOff, environment) };
    // The stored time includes that pause.
    const begunAt = environment.now() + earlierPause.leftMs;
    const triedMs = (): number => triedBefore + environment.now() - begunAt;
    const hasTimeLimit = given.limits?.retryForMs !== undefined;
    let last: FailedAttempt | null = null;
    const store = (pause?: StoredBackOff): void => {
      const { name: type, message } = storedError(last!.error);
      const progress = {
        ...(hasTimeLimit && { triedMs: Math.floor(triedMs() + (pause?.ms ?? 0)) }),
        ...(pause && { backOff: pause }),
        ...(doubt?.isOpen === true && { isInDoubt: true as const }),
        ...(given.keyGuard ?? doubt)?.keyUse,
      };
      storeFailure?.({ attempts: last!.attempts, error: { name: type, message }, progress });
    };
    const saveFailure = (): void => {
      if (run.hasLeft || control.isHanging) return;
      store();
      void run.save();
    };
    const observed = failingSteps.observe(run.flow.name, saveFailure);
    let storedWrite: number | undefined;
    let { failures } = earlier;
    let wasInDoubt = doubt?.isOpen === true;
    const ownStart = environment.wallNow();
    // The database remembers a transaction, and the journal does not store when an undo began.
    const hasKeyAge = fields.type === 'step' && purpose !== 'undo';
    const stallOf = stalls.begin();
    // Without a spread: this code runs for each step.
    const attempts = attempt(work, {
      context,
      shard,
      control,
      isRepetition,
      stop: stopping,
      trace: run.journal.record,
      span: this.#spanOf(control, key),
      untilSuccess: given.untilSuccess,
      untilSettled: given.untilSettled,
      doubt,
      keyGuard: given.keyGuard,
      refusesReusedKey: run.isExact && purpose !== 'undo' && (given.keyGuard ?? doubt) !== undefined,
      isKeyOld: () =>
        hasKeyAge &&
        environment.wallNow() - startOfStep(run.journal, name, ownStart) >= keyLifetimeMs(given.limits?.retryForMs),
      onOldKey: () => run.reportDoubt('old_key', `the step ${decodeURIComponent(name)}`),
      beginsAfterStop: given.beginsAfterStop,
      attempt: { key, signal: shard.signal },
      attempts: Math.max(1, given.attempts - earlier.failures),
      limits: given.limits,
      overruns,
      onTimeout: given.onTimeout,
      triedMs,
      earlierPause,
      storeBackOff:
        storeFailure === null
          ? null
          : (count, leftMs) =>
              store({ attempts: count, due: Math.floor(environment.wallNow() + leftMs), ms: Math.ceil(leftMs) }),
      isSignalUsed: () => run.isSignalUsed,
      onFailure: (failure) => {
        if (control.isAbandoned) return;
        last = failure;
        failures = earlier.failures + failure.attempts;
        this.#hangEnded(name);
        this.#survived();
        observed.failed(failure);
        failingSteps.reports.failed({ flow: run.flow.name, id: run.id, name, purpose, key }, failure, failures);
        onFailure?.(failure);
        // Part of the commit that makes the run stuck.
        if ((given.keyGuard ?? doubt)?.keyUse.hasReusedKey === true && !run.hasLeft) store();
        // A restore can only be noticed if the journal has the write.
        if (control.write?.revision !== storedWrite && this.#owner.history !== null && !failure.isLast) {
          storedWrite = control.write?.revision;
          saveFailure();
        }
        if (doubt === undefined || failure.isLast || control.isEnded || run.hasLeft) return;
        if (doubt.isKeyless && failure.isAttempt) {
          // The next owner continues the count.
          store();
          void run.save();
        }
        if (purpose !== 'step' || !doubt.isOpen) return;
        if (!wasInDoubt) store();
        wasInDoubt = true;
        doubt.show();
      },
    });
    const result = await control.watch(attempts, () => run.repairs.reportLateSuccess(control));
    observed.end();
    // The next owner continues the time.
    if (result === null && hasTimeLimit && last !== null && !run.hasLeft) store();
    let outcome = result === null ? null : outcomeOf(result, purpose === 'undo' ? null : name);
    if (outcome !== null && purpose === 'step' && overruns.has(key)) outcome = { ...outcome, isSettled: false };
    const { write } = control;
    if (outcome !== null && write !== null) outcome = { ...outcome, write };
    const stall = stallOf();
    if (stall !== null) {
      // The database knows the outcome of a transaction, also of one that another owner has made.
      const isValid = result?.isAborted === false && fields.type !== 'tx' && !control.isEnded;
      kept.set(id, { outcome: isValid && outcome !== null ? asRepetition(outcome) : null, failures });
      this.#reportStall(stall, `${purpose === 'undo' ? 'the undo of' : 'the step'} ${decodeURIComponent(name)}`);
    }
    if (result !== null) this.#survived();
    if (outcome !== null && control.settle !== null) outcome = await run.repairs.settled(control, outcome, key);
    this.#ended();
    return outcome;
  }

  #spanOf({ name, purpose }: AttemptControl, key: string): SpanOptions | null {
    const { tracer } = this.#owner.context;
    if (tracer === undefined) return null;
    const { flow, id } = this.#run;
    const attributes = { 'kvorum.flow': flow.name, 'kvorum.run.id': id, 'kvorum.idempotency_key': key };
    return { tracer, name: `${purpose} ${decodeURIComponent(name)}`, attributes };
  }

  #ended(): void {
    if (--this.#running === 0) this.#onEnd();
  }

  #hangEnded(name: string): void {
    const stored = this.#run.journal.entries.get(name);
    if (stored?.hangsSince === undefined || this.#run.hasLeft) return;
    const { hangsSince: _, ...entry } = stored;
    this.#run.journal.set(name, entry);
    void this.#run.save();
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

/** Returns the rest of a stored pause. If more is left than before, the clock was set back. */
function leftOf(backOff: StoredBackOff | undefined, environment: KitEnvironment): number {
  if (backOff === undefined) return 0;
  const leftMs = backOff.due - environment.wallNow();
  return leftMs > 0 && leftMs <= backOff.ms ? leftMs : 0;
}

/** Copies the result at once: the user may still change it. `step`: null if nothing reads it. */
function outcomeOf(result: AttemptResult, step: string | null): StepOutcome {
  const { isSettled, mayHaveEffect } = result;
  if ('error' in result) return { error: result.error, isSettled, mayHaveEffect };
  try {
    return { value: step === null ? {} : storedValue(resultName(step), result.result), isSettled };
  } catch (error) {
    return { error, isSettled, mayHaveEffect, unstored: { result: result.result } };
  }
}

/** Another owner may repeat the step before the outcome is used. Only a refusal holds then. */
function asRepetition(outcome: StepOutcome): StepOutcome {
  return 'error' in outcome && !NonRetryableError.is(outcome.error) ? { ...outcome, isSettled: false } : outcome;
}
