/** RunAttempts calls the steps and undos of one run, each until it has an outcome. */
import { KvorumError } from '../../../../errors.ts';
import type { Activity, AttemptControl } from '../../repair/attempt-control.ts';
import type { RunRepairs } from '../../repair/run-repairs.ts';
import type { DeclaredStep, FailedRun, OwnedRun, RunOwner } from '../run-types.ts';
import { stepKey } from '../steps/step-key.ts';
import { AttemptLoop } from './attempt-loop.ts';
import type { AttemptOptions, FailedAttempt, StepOutcome } from './attempt-types.ts';
import { pauseAfterLosses } from './lost-owners.ts';
import type { Stall } from './stall-watch.ts';
import { StepFailures } from './step-failures.ts';

/** Time after which operators see that an attempt is still under way. */
const HANG_MS = 60_000;

interface AttemptedRun
  extends Pick<OwnedRun, 'flow' | 'id' | 'journal' | 'resident' | 'hasLeft'>, Pick<FailedRun, 'save' | 'report'> {
  readonly repairs: RunRepairs;
  /** An earlier owner may have begun the same step or undo. */
  readonly isTakenOver: boolean;
  readonly isSignalUsed: boolean;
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
      const entry = journal.effect(control.name) ?? { ...control.fields, at: hangsSince };
      journal.set(control.name, { ...entry, hangsSince });
      void this.#run.save();
    }
  }

  /** Resolves with null if the owner has to stop before the outcome. */
  call(name: string, work: DeclaredStep['work'], given: AttemptOptions): Promise<StepOutcome | null> {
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
    options: AttemptOptions,
  ): Promise<StepOutcome | null> {
    const [owner, run] = [this.#owner, this.#run];
    const { name, purpose } = control;
    const key = stepKey(owner.context.service, run, name, options.fields, purpose === 'undo');
    const id = `${run.journal.createRevision} ${purpose} ${key}`;
    const { outcome: kept = null, failures: keptCount = 0, evidence } = owner.kept.get(id) ?? {};
    if (evidence !== undefined) options.guard?.adopt(evidence);
    if (kept !== null) {
      this.#useKept(control, kept);
      return control.settle === null ? kept : await run.repairs.settled(control, kept, key);
    }
    const followsLoss = run.isTakenOver && !run.resident.wasEvicted && options.storeStart === undefined;
    if (followsLoss && !(await (this.#mayRepeat ??= pauseAfterLosses(owner, run, control)))) return null;
    if (run.hasLeft) return null;
    this.#running++;
    control.key = key;
    // An earlier owner may have stored it.
    this.#hangEnded(name);
    const failures = new StepFailures(owner, run, control, options, keptCount);
    const onFailure = (failure: FailedAttempt): void => {
      if (control.isAbandoned) return;
      this.#hangEnded(name);
      this.#survived();
      failures.add(failure);
    };
    const stallOf = owner.stalls.begin();
    const attempts = new AttemptLoop({ owner, run, control, failures, key, onFailure }, work, options).run();
    let outcome = await control.watch(attempts, () => run.repairs.reportLateSuccess(control));
    failures.end(outcome !== null);
    if (outcome !== null && control.write !== null) outcome = { ...outcome, write: control.write };
    const stall = stallOf();
    if (stall !== null) {
      const usable = outcome && outcomeToKeep(outcome, control, options);
      owner.kept.set(id, { outcome: usable, failures: failures.count, evidence: options.guard?.evidence });
      this.#reportStall(stall, control);
    }
    if (outcome !== null) this.#survived();
    if (outcome !== null && control.settle !== null) outcome = await run.repairs.settled(control, outcome, key);
    this.#ended();
    return outcome;
  }

  #useKept(control: AttemptControl, { write }: StepOutcome): void {
    if (!this.isRunning) this.#run.journal.survived();
    if (write !== undefined) control.wrote(write, this.#owner.context.service);
  }

  #ended(): void {
    if (--this.#running === 0) this.#onEnd();
  }

  #hangEnded(name: string): void {
    const stored = this.#run.journal.effect(name);
    if (stored?.hangsSince === undefined || this.#run.hasLeft) return;
    const { hangsSince: _, ...entry } = stored;
    this.#run.journal.set(name, entry);
    void this.#run.save();
  }

  /** An attempt has ended. Another one may still end the process. */
  #survived(): void {
    if (this.#running === 1) this.#run.journal.survived();
  }

  #reportStall(stall: Stall, { name, purpose }: AttemptControl): void {
    const { shard, stalls } = this.#owner;
    if (!shard.signal.aborted || !stalls.takeReport(stall)) return;
    const what = `${purpose === 'undo' ? 'the undo of' : 'the step'} ${decodeURIComponent(name)}`;
    const message =
      `the event loop was blocked for ${Math.round(stall.ms / 1000)} s during ${what}, or the process was paused. ` +
      'So the instance has lost its shards: move long computations to a worker thread';
    this.#run.report(new KvorumError('ERR_SHARD_LOST', message));
  }
}

/** Returns the outcome that a later load of the run may use instead of an attempt, or null. */
function outcomeToKeep(outcome: StepOutcome, control: AttemptControl, { guard }: AttemptOptions): StepOutcome | null {
  // The database knows the outcome of a transaction, also of one that another owner has made.
  if (outcome.isAborted === true || control.isTransaction || control.isEnded) return null;
  // Another owner may repeat the step before the outcome is used. Only a refusal holds then.
  return outcome.isExhausted === true && guard?.rules.effect === 'declared' ? null : outcome;
}
