/**
 * StepFailures decides when the journal gets the failed attempts of one step or undo.
 *
 * Most failures pass within seconds, and a commit for each would be wasted. So a failure is stored
 * only if somebody needs it: an operator who wants to see why the run waits, or the next owner, who
 * continues the time of `retryFor`, a back-off, or the count of a guard.
 */
import type { StoredBackOff } from '../../stored/journal-entry.ts';
import type { AttemptControl } from '../../repair/attempt-control.ts';
import { storedError, storedMessage } from '../../stored/stored-error.ts';
import type { FailedRun, OwnedRun, RunOwner } from '../run-types.ts';
import type { AttemptOptions, FailedAttempt } from './attempt-types.ts';
import type { ObservedStep } from './failing-steps.ts';

type FailingOwner = Pick<RunOwner, 'context' | 'failingSteps' | 'history'>;
type FailingRun = Pick<OwnedRun, 'flow' | 'id' | 'hasLeft'> & Pick<FailedRun, 'save'>;

export class StepFailures {
  /** Failed attempts before the run was evicted, and the rest of their pause. 0 and 0 for none. */
  readonly earlierPause: { readonly attempts: number; readonly leftMs: number };
  /** Failed attempts that this instance remembers from an earlier load: see kept-attempts.ts. */
  readonly keptCount: number;
  readonly #owner: FailingOwner;
  readonly #run: FailingRun;
  readonly #control: AttemptControl;
  readonly #options: AttemptOptions;
  readonly #observed: ObservedStep;
  /** The stored time of `retryFor` includes the earlier pause, so the clock starts after it. */
  #beganAt: number;
  #last: FailedAttempt | null = null;
  #storedWrite: number | undefined;
  #storedKeyless = 0;
  #isDoubtStored: boolean;
  #isTimeStored = false;
  /** Failure that has blocked the step, once its commit has begun. */
  #saved: FailedAttempt | null = null;

  constructor(owner: FailingOwner, run: FailingRun, control: AttemptControl, options: AttemptOptions, kept: number) {
    const { environment } = owner.context;
    const { backOff } = options.progress ?? {};
    this.#owner = owner;
    this.#run = run;
    this.#control = control;
    this.#options = options;
    this.keptCount = kept;
    this.earlierPause = { attempts: backOff?.attempts ?? 0, leftMs: leftOf(backOff, environment.wallNow()) };
    this.#beganAt = environment.now() + this.earlierPause.leftMs;
    this.#observed = owner.failingSteps.observe(run.flow.name, () => this.#save());
    this.#isDoubtStored = options.guard?.isInDoubt === true;
  }

  get count(): number {
    return this.keptCount + (this.#last?.attempts ?? 0);
  }

  /** Time for which the step has been tried, also by earlier owners. */
  get triedMs(): number {
    return (this.#options.progress?.triedMs ?? 0) + this.#owner.context.environment.now() - this.#beganAt;
  }

  /** A wait for a permit does not count towards `retryFor`. */
  waited(ms: number): void {
    this.#beganAt += ms;
  }

  add(failure: FailedAttempt): void {
    const { name, key, purpose, write } = this.#control;
    const { onFailure } = this.#options;
    const { flow, id } = this.#run;
    this.#last = failure;
    this.#observed.failed(failure);
    this.#owner.failingSteps.reports.failed({ flow: flow.name, id, name, purpose, key: key! }, failure, this.count);
    onFailure?.(failure);
    if (failure.isLast) return;
    // A restore can only be noticed if the journal has the write.
    if (write?.revision !== this.#storedWrite && this.#owner.history !== null) {
      this.#storedWrite = write?.revision;
      this.#save();
    }
    const { guard } = this.#options;
    if (guard?.isUnknown !== true || guard.isBlocked || this.#run.hasLeft) return;
    // The next owner continues the count of a step without a key.
    const { keylessAttempts = 0 } = guard.evidence;
    const isLimited = guard.rules.retryForMs === undefined && guard.rules.attempts !== Infinity;
    if (isLimited && keylessAttempts > this.#storedKeyless) {
      this.#storedKeyless = keylessAttempts;
      this.#save();
    }
    if (guard.isInDoubt) this.showDoubt();
  }

  /** Stores the stop of the guard, in one commit with the evidence that has led to it. */
  showDoubt(): void {
    const guard = this.#options.guard!;
    if (this.#last !== null && (!this.#isDoubtStored || guard.isBlocked)) this.#store();
    this.#isDoubtStored = true;
    guard.show();
    // The run may keep the stop of a parallel step, and then makes no commit for this one.
    if (!guard.isBlocked || this.#last === this.#saved || this.#run.hasLeft) return;
    this.#saved = this.#last;
    void this.#run.save();
  }

  /** The run is evicted during a pause. */
  storeBackOff(attempts: number, leftMs: number): void {
    const due = Math.floor(this.#owner.context.environment.wallNow() + leftMs);
    this.#store({ attempts, due, ms: Math.ceil(leftMs) });
  }

  /** No further attempt follows. If the step has no outcome, the next owner continues its time. */
  end(hasOutcome: boolean): void {
    this.#observed.end();
    if (!hasOutcome) this.storeTime();
  }

  /** Stores once for how long the step has been tried, when its owner stops. */
  storeTime(): void {
    const hasTimeLimit = this.#options.limits?.retryForMs !== undefined;
    if (hasTimeLimit && !this.#isTimeStored && this.#last !== null && !this.#run.hasLeft) this.#store();
    this.#isTimeStored = true;
  }

  #save(): void {
    if (this.#run.hasLeft || this.#control.isHanging) return;
    this.#store();
    void this.#run.save();
  }

  #store(pause?: StoredBackOff): void {
    const { limits, storeFailure } = this.#options;
    const { attempts, error } = this.#last!;
    const progress = {
      ...(limits?.retryForMs !== undefined && { triedMs: Math.floor(this.triedMs + (pause?.ms ?? 0)) }),
      ...(pause && { backOff: pause }),
    };
    storeFailure?.({ attempts, error: { name: storedError(error).name, message: storedMessage(error) }, progress });
  }
}

/** Returns the rest of a stored pause. If more is left than before, the clock was set back. */
function leftOf(backOff: StoredBackOff | undefined, now: number): number {
  if (backOff === undefined) return 0;
  const leftMs = backOff.due - now;
  return leftMs > 0 && leftMs <= backOff.ms ? leftMs : 0;
}
