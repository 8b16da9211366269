/**
 * AttemptLoop calls the function of a step or undo until it has an outcome, with a back-off between
 * the attempts.
 *
 * An attempt succeeds, is refused, or has an unknown outcome (attempt-verdict.ts). A step without a
 * guard ends with its error when its attempts are used up. A guarded step does not end while its
 * outcome is unknown: it is repeated as long as step-guard.ts permits, and then waits for an
 * operator.
 */
import { Backoff } from '../../../../base/backoff.ts';
import { pause, within } from '../../../../base/environment.ts';
import { KvorumError } from '../../../../errors.ts';
import { AttemptCalls, statusOf, type StepCalls } from '../../../calls/attempt-calls.ts';
import { runInContext, type Trace } from '../../../calls/call-context.ts';
import { NonRetryableError } from '../../../calls/non-retryable-error.ts';
import { isRefusal, refuserOf } from '../../../calls/refusals.ts';
import { inSpan } from '../../../calls/spans.ts';
import type { StepScope } from '../../../calls/step-scope.ts';
import { retryAfterMs } from '../../../http/http-exchange.ts';
import { resultName, storedValue } from '../../stored/records.ts';
import type { AttemptControl } from '../../repair/attempt-control.ts';
import { CancelledError } from '../../api/cancelled-error.ts';
import { shortProblem } from '../../stop/run-stop.ts';
import { restoredError, storedMessage } from '../../stored/stored-error.ts';
import { isForeignEntity } from '../calls/call-results.ts';
import { STUCK_AFTER } from '../end/undo-options.ts';
import { isOwned } from '../is-owned.ts';
import type { DeclaredStep, OwnedRun, RunOwner } from '../run-types.ts';
import { AttemptPermits } from './attempt-permits.ts';
import { withTimeout } from './attempt-timeout.ts';
import type { AttemptOptions, FailedAttempt, StepOutcome } from './attempt-types.ts';
import { verdictOn, type Verdict } from './attempt-verdict.ts';
import { ObservedAttempt } from './observed-attempt.ts';
import type { StepFailures } from './step-failures.ts';

/**
 * Back-off between attempts. Ten attempts take 50 s on average: long enough for the restart of
 * another service.
 */
const BACKOFF = { baseMs: 200, maxMs: 60_000 };
/** Back-off while a database or a service is unavailable: the work continues soon after that. */
const WAIT = { baseMs: 200, maxMs: 2000 };
/** Shortest time after which a breaker makes a run stuck. A brief outage is no problem. */
const MIN_REFUSED_MS = 60_000;
/** Interval at which a repetition looks whether the functions that have timed out have ended. */
const OVERRUN_LOOK_MS = 1000;
/** Pause of a step that waits for an operator. A repair ends it at once. */
const OPERATOR_MS = 3_600_000;
/** Longest wait for the requests that an attempt has not awaited: the default limit of a call. */
const REQUESTS_MS = 10_000;
/** Number of failures after which each back-off has reached its limit. */
const MAX_DOUBLINGS = 30;
/**
 * Number of successes after which a repetition ends, although it has caught the error of a request
 * that may be in progress. The receiver may be gone permanently.
 */
const MAX_SUCCESSES = 10;

export interface LoopParts {
  readonly owner: Pick<RunOwner, 'context' | 'shard' | 'stopping' | 'overruns' | 'keepPlace'>;
  readonly run: Pick<OwnedRun, 'flow' | 'id' | 'journal' | 'resident'> & {
    /** The function of the flow has read `run.signal`, and may have given it to the step. */
    readonly isSignalUsed: boolean;
    save(): Promise<boolean>;
  };
  readonly control: AttemptControl;
  readonly failures: StepFailures;
  readonly key: string;
  readonly onFailure: (failure: FailedAttempt) => void;
}

export class AttemptLoop {
  readonly #parts: LoopParts;
  readonly #work: DeclaredStep['work'];
  readonly #options: AttemptOptions;
  readonly #calls: StepCalls;
  readonly #backoff: Backoff;
  readonly #wait: Backoff;
  /** Undefined without the option `rateLimit`. */
  readonly #permits: AttemptPermits | undefined;
  /**
   * Read once, because each read of `shard.signal` checks the lease. After a step that has blocked
   * the event loop, that would abort the signal, and the step would seem to have been cut short.
   */
  readonly #signal: AbortSignal;
  /** Numbers since the run was loaded. */
  #attempts = 0;
  #successes = 0;
  #lastFailure: { readonly error: unknown } | null = null;
  /** Time since which a breaker has refused each try. Null if the last try was an attempt. */
  #refusedSince: number | null;
  /** Unlike the evidence of the guard, this also counts the attempts of a step without a guard. */
  #mayHaveTakenEffect: boolean;

  constructor(parts: LoopParts, work: DeclaredStep['work'], options: AttemptOptions) {
    const { environment } = parts.owner.context;
    const { guard, limits: { maxPauseMs = BACKOFF.maxMs, rateLimit } = {} } = options;
    this.#parts = parts;
    this.#work = work;
    this.#options = options;
    this.#signal = parts.owner.shard.signal;
    this.#calls = {
      running: new Set(),
      isAtMostOnce: guard?.rules.attempts === 1 && guard.rules.effect !== 'none',
      isLimited: rateLimit !== undefined,
      signal: this.#signal,
      isAbandoned: () => parts.control.isAbandoned || !isOwned(parts.owner.shard),
      report: (error) => parts.owner.context.report(error, { part: `flow ${parts.run.flow.name}`, key: parts.run.id }),
    };
    this.#backoff = new Backoff(environment, { baseMs: BACKOFF.baseMs, maxMs: maxPauseMs });
    // Otherwise an evicted run would begin with the shortest pause at each load.
    const waitMs = options.progress?.backOff === undefined ? WAIT.baseMs : WAIT.maxMs;
    this.#wait = new Backoff(environment, { baseMs: waitMs, maxMs: Math.min(WAIT.maxMs, maxPauseMs) });
    // The failures of an earlier load may have been refusals, and only their step's age is stored.
    this.#refusedSince = (options.progress?.error ?? options.progress?.backOff) === undefined ? null : -Infinity;
    this.#permits = rateLimit && new AttemptPermits(parts, rateLimit, options.storeStart);
    this.#mayHaveTakenEffect = guard?.evidence.hasLostResponse === true;
  }

  /** Resolves with null if the owner has to stop before the outcome. */
  async run(): Promise<StepOutcome | null> {
    const { control, failures, owner } = this.#parts;
    const { shard, stopping } = owner;
    const { guard, purpose } = this.#options;
    const { attempts: earlier, leftMs } = failures.earlierPause;
    for (let i = 0; i < Math.min(earlier, MAX_DOUBLINGS); i++) this.#backoff.next();
    if (leftMs > 0) await this.#pause(leftMs);
    for (let isDue = this.#options.beginsAfterStop; (isDue || !stopping.aborted) && isOwned(shard); isDue = false) {
      if (control.isEnded) {
        await this.#requestsEnded();
        return this.#endByRepair();
      }
      const refusal = this.#permits?.refusal() ?? null;
      const obstacle = this.#obstacle(refusal === null);
      if (obstacle === 'left') return null;
      // A crash must not leave the request of a retry, which would permit a further attempt.
      if (obstacle === 'permission' && !(await this.#parts.run.save())) return null;
      if (obstacle === 'rate limit' && !(await this.#permits!.prepare())) return null;
      if (obstacle === 'operator') await this.#waitForOperator();
      else if (obstacle === 'overrun') await this.#waitForOverrun();
      else if (obstacle === 'slot' && !(await control.waitForSlot(stopping))) break;
      if (obstacle !== null) continue;

      const attempt = new AttemptCalls(this.#calls, this.#mayHaveTakenEffect);
      /** The outcome, or the pause before the next attempt. */
      let next: StepOutcome | number;
      control.attemptBegins(attempt);
      guard?.attemptBegins();
      try {
        if (refusal !== null) {
          attempt.waitError = { error: refusal };
          throw refusal;
        }
        const result = await this.#call(attempt);
        attempt.hasEnded = true;
        // The function may have caught the error of a request, or not have waited for its end.
        if (purpose === 'repetition') await this.#requestsEnded();
        next = this.#afterSuccess(result, attempt);
      } catch (error) {
        attempt.hasEnded = true;
        if (KvorumError.is(error, 'ERR_SHARD_LOST')) {
          // The database knows a newer owner, or has lost the fence of this one.
          shard.release();
          return null;
        }
        // The outcome of a parallel request decides whether this error is a refusal.
        if (this.#calls.running.size > 0) await this.#requestsEnded();
        next = this.#afterFailure(error, attempt);
      }
      if (typeof next !== 'number') return next;
      // An eviction during that pause would come before the stop is stored.
      if (guard?.isBlocked !== true) await this.#backOff(next);
    }
    // First, because it replaces the entry.
    failures.storeTime();
    // The next owner must not repeat an attempt that has failed while this one was stopping.
    if (guard?.isBlocked === true && this.#lastFailure !== null && !control.hasLeft) this.#showObstacle();
    if (this.#permits?.isUnattempted === true) this.#permits.takeBackStart();
    else if (this.#isIdle) this.#options.onPause?.();
    return null;
  }

  /** No function or request of an attempt is under way. */
  get #isIdle(): boolean {
    return this.#calls.running.size === 0 && !this.#parts.owner.overruns.has(this.#parts.key);
  }

  // Before an attempt

  /** Returns what the next attempt has to wait for. If nothing, takes its slot and its permit. */
  #obstacle(needsPermit: boolean): 'left' | 'permission' | 'operator' | 'overrun' | 'slot' | 'rate limit' | null {
    const { control, key, owner } = this.#parts;
    const { guard, purpose } = this.#options;
    if (control.takePermission() && guard?.isBlocked === true) {
      guard.permit();
      return 'permission';
    }
    if (guard?.isBlocked === true) return control.hasLeft ? 'left' : 'operator';
    // A function that has timed out could take effect after this repetition, and after the undo.
    if (purpose === 'repetition' && guard !== undefined && owner.overruns.has(key) && !control.hasLeft)
      return 'overrun';
    if (!control.tryTakeSlot()) return 'slot';
    return needsPermit && this.#permits?.use() === false ? 'rate limit' : null;
  }

  #waitForOperator(): Promise<void> {
    this.#showObstacle();
    return this.#pause(OPERATOR_MS);
  }

  #showObstacle(): void {
    this.#options.guard!.beginDoubt();
    this.#parts.failures.showDoubt();
  }

  #waitForOverrun(): Promise<void> {
    const { control, owner } = this.#parts;
    control.backOff = null;
    return control.pause(OVERRUN_LOOK_MS, owner.stopping);
  }

  /** The run may be evicted during this pause. `store` then puts the pause into the journal. */
  #pause(ms: number, store?: (leftMs: number) => void): Promise<void> {
    const { control, owner } = this.#parts;
    const { environment } = owner.context;
    const endsAt = environment.now() + ms;
    const onEviction = (): void => {
      store?.(Math.max(0, endsAt - environment.now()));
      if (this.#isIdle) this.#options.onPause?.();
    };
    control.backOff = { endsAt, store: onEviction };
    return control.pause(ms, owner.stopping);
  }

  /** Resolves when no request is under way, or after `REQUESTS_MS`: a loop may never end. */
  async #requestsEnded(): Promise<void> {
    const { environment } = this.#parts.owner.context;
    const { running } = this.#calls;
    const endsAt = environment.now() + REQUESTS_MS;
    while (running.size > 0 && environment.now() < endsAt) {
      await within(environment, endsAt - environment.now(), Promise.allSettled(running));
      // Another request may follow.
      await pause(environment, 0, new AbortController().signal);
    }
  }

  // The attempt

  /** Number of the next attempt, as the option `attempts` counts. */
  get #number(): number {
    const { keptCount, earlierPause } = this.#parts.failures;
    return keptCount + earlierPause.attempts + this.#attempts + 1;
  }

  #call(attempt: AttemptCalls): Promise<unknown> {
    const { control, key, owner, run } = this.#parts;
    const { tracer } = owner.context;
    if (tracer === undefined) return this.#callInTime(attempt, run.journal.record);
    const attributes = {
      'kvorum.flow': run.flow.name,
      'kvorum.run.id': run.id,
      'kvorum.idempotency_key': key,
      'kvorum.attempt': this.#number,
    };
    const span = { tracer, name: `${control.purpose} ${decodeURIComponent(control.name)}`, attributes };
    return inSpan(span, run.journal.record, (trace) => this.#callInTime(attempt, trace));
  }

  #callInTime(attempt: AttemptCalls, trace: Trace): Promise<unknown> {
    const { control, key, owner } = this.#parts;
    const signal = this.#signal;
    const ms = this.#options.limits?.timeoutMs;
    if (ms === undefined) return this.#callWork(attempt, signal, control, trace);
    const onTimeout = (error: Error, overrun: Promise<unknown>): void => {
      owner.keepPlace(this.#parts.run.flow, owner.overruns.add(key, overrun));
      this.#options.onTimeout?.(key, error);
    };
    return withTimeout({ environment: owner.context.environment, ms, step: control, onTimeout }, (scope) =>
      this.#callWork(attempt, AbortSignal.any([signal, scope.timeoutSignal]), scope, trace),
    );
  }

  #callWork(attempt: AttemptCalls, signal: AbortSignal, scope: StepScope, trace: Trace): Promise<unknown> {
    const { control, key } = this.#parts;
    const work = this.#work;
    return attempt.run(scope, () =>
      runInContext({ idempotencyKey: key, trace: trace.trace, traceState: trace.traceState, signal }, async () =>
        work(new ObservedAttempt({ key, signal, attempt: this.#number }, attempt, control)),
      ),
    );
  }

  // After an attempt

  #afterSuccess(result: unknown, attempt: AttemptCalls): StepOutcome | number {
    const { control, run } = this.#parts;
    const { guard, purpose } = this.#options;
    if (attempt.mistake !== null) return this.#afterFailure(attempt.mistake, attempt);
    const { hasUsedKey } = attempt;
    const isKnown = !attempt.hasOpenWrite && this.#isIdle;
    if (!isKnown && purpose === 'repetition' && guard !== undefined && ++this.#successes < MAX_SUCCESSES) {
      guard.attemptFailed({ verdict: 'lost', hasUsedKey, isUnavailable: false });
      return this.#backoff.next();
    }
    const facts = { isKnown, hasUsedKey, isAborted: this.#isAborted(attempt) };
    try {
      const reserve = guard && ((bytes: number): void => run.journal.reserve(control.name, bytes));
      // Copies the result at once, since the user may still change it. Nothing reads that of an
      // undo.
      const value = purpose === 'undo' ? {} : storedValue(resultName(control.name), result, reserve);
      return { value, ...facts };
    } catch (error) {
      // The flow would take this error for a failure of a step that has taken effect.
      const isMistake = purpose === 'step' && (control.isTransaction || guard?.guards(hasUsedKey) === true);
      if (!isMistake) return { error, ...facts, unstored: { result } };
      attempt.mistake = error as Error;
      return this.#afterFailure(error, attempt);
    }
  }

  #afterFailure(thrown: unknown, attempt: AttemptCalls): StepOutcome | number {
    const { control, owner, run, onFailure } = this.#parts;
    const { guard, purpose } = this.#options;
    const mistake = attempt.mistake ?? (isForeignEntity(thrown) ? thrown : null);
    const error = mistake ?? thrown;
    const { hasUsedKey } = attempt;
    const isUnavailable = owner.context.database?.isUnavailable(error) === true || isRefusal(error);
    const verdict = mistake === null ? this.#verdictOn(error, attempt) : 'lost';
    const isRefused = purpose !== 'undo' && mistake === null && this.#isRefused(error, verdict, hasUsedKey);
    this.#lastFailure = { error };
    this.#mayHaveTakenEffect = verdict === 'lost' || (this.#mayHaveTakenEffect && verdict !== 'rolled back');
    if (!isRefused) guard?.attemptFailed({ verdict, hasUsedKey, isUnavailable });
    if (mistake !== null) guard?.foundMistake(shortProblem(storedMessage(mistake)));
    if (purpose === 'repetition' && CancelledError.is(error) && run.journal.record.failure !== undefined)
      guard?.cutShort();

    const { isSpent, ...failure } = this.#count(error, !isUnavailable);
    const isOpen = guard !== undefined && (guard.isUnknown || guard.isBlocked);
    const isResolved = purpose === 'repetition' && guard !== undefined;
    const isLast = isRefused || control.isEnded || (!isOpen && (isSpent || isResolved));
    if (isSpent && !isLast) guard!.beginDoubt();
    onFailure({ ...failure, isLast });
    if (!isLast && KvorumError.is(error, 'ERR_BREAKER_OPEN')) this.#afterRefusal(error, attempt);
    else if (!isUnavailable) this.#refusedSince = null;
    if (!isLast) return guard?.isBlocked === true ? 0 : failure.pauseMs;
    const isKnown = isRefused || this.#isFailureKnown;
    return { error, isKnown, isExhausted: isSpent && !isRefused, isAborted: this.#isAborted(attempt) };
  }

  #afterRefusal(error: KvorumError, attempt: AttemptCalls): void {
    const request = attempt.requestOf(error);
    if (request !== undefined) this.#permits?.refusedBy(request);
    const now = this.#parts.owner.context.environment.wallNow();
    // A step may be old because it has waited for a slot or a permit.
    if (now - (this.#refusedSince ??= now) < MIN_REFUSED_MS) return;
    this.#options.guard?.refusedByBreaker(refuserOf(error)!.replace(/^breaker /u, ''), this.#stuckAfterMs);
  }

  #verdictOn(error: unknown, attempt: AttemptCalls): Verdict {
    // The next owner may have sent the same key meanwhile, which makes this request the duplicate.
    if (!isOwned(this.#parts.owner.shard)) this.#mayHaveTakenEffect = true;
    const isDeclared = this.#options.guard?.rules.effect === 'declared';
    // A request or a function that is still under way may take effect after any refusal.
    return this.#isIdle ? verdictOn(error, attempt, this.#mayHaveTakenEffect, isDeclared) : 'lost';
  }

  #isRefused(error: unknown, verdict: Verdict, hasUsedKey: boolean): boolean {
    const { guard } = this.#options;
    const isGuarded = guard?.guards(hasUsedKey) === true;
    if (isGuarded && verdict === 'refused') return true;
    const isHarmless = verdict === 'rolled back' || (verdict === 'waited' && guard?.isUnknown !== true);
    if (isGuarded && !isHarmless) return false;
    // Some receivers answer 409 while an earlier request with the same key is in progress.
    return NonRetryableError.is(error) && !(this.#mayHaveTakenEffect && statusOf(error) === 409);
  }

  get #isFailureKnown(): boolean {
    const { guard } = this.#options;
    return guard?.isUnknown !== true && (guard?.rules.effect === 'declared' || !this.#mayHaveTakenEffect);
  }

  /** Counts a failure against the limits of the step, and chooses the pause after it. */
  #count(error: unknown, isAttempt: boolean): Omit<Required<FailedAttempt>, 'isLast'> & { readonly isSpent: boolean } {
    const { control, failures, owner } = this.#parts;
    const { retryForMs = Infinity } = this.#options.limits ?? {};
    if (isAttempt) this.#attempts++;
    const askedMs = retryAfterMs(error, owner.context.environment.wallNow());
    // A pause of a tiny fraction of a millisecond would not move the clock.
    const leftMs = Math.ceil(retryForMs - failures.triedMs);
    const backoffMs = (isAttempt ? this.#backoff : this.#wait).next();
    const pauseMs = askedMs + Math.min(backoffMs, leftMs > 0 ? Math.max(0, leftMs - askedMs) : Infinity);
    const countedAttempts = failures.earlierPause.attempts + this.#attempts;
    const allowed = Math.max(1, this.#options.attempts - failures.keptCount);
    // Only the database knows whether it has committed a transaction, so its outage ends none.
    const isSpent = isAttempt ? countedAttempts >= allowed || leftMs <= 0 : leftMs <= 0 && !control.isTransaction;
    return { error, attempts: this.#attempts, countedAttempts, isAttempt, isSpent, retryAfterMs: askedMs, pauseMs };
  }

  /** Time for which a breaker may refuse: as long as the attempts would have taken without it. */
  get #stuckAfterMs(): number {
    const { purpose, attempts, limits: { maxPauseMs = BACKOFF.maxMs } = {} } = this.#options;
    const pauses = (purpose === 'step' ? attempts : STUCK_AFTER) - 1;
    let boundsMs = Math.max(0, pauses - MAX_DOUBLINGS) * maxPauseMs;
    for (let i = 0; i < Math.min(pauses, MAX_DOUBLINGS); i++) boundsMs += Math.min(maxPauseMs, BACKOFF.baseMs * 2 ** i);
    // On average, a pause is half of its bound.
    return Math.max(MIN_REFUSED_MS, boundsMs / 2);
  }

  #endByRepair(): StepOutcome {
    const stored = this.#options.progress?.error;
    const error = stored === undefined ? new Error('a repair has ended the attempts') : restoredError(stored);
    const isUnattempted = this.#permits?.isUnattempted === true;
    return { error, ...this.#lastFailure, isKnown: this.#isFailureKnown, isUnattempted };
  }

  #isAborted({ isSignalRead, wasAborted }: AttemptCalls): boolean {
    if (!this.#signal.aborted) return false;
    return isSignalRead || wasAborted || this.#parts.run.isSignalUsed || this.#calls.running.size > 0;
  }

  /**
   * A run may be evicted during this pause only if the journal can store all that the loop knows.
   * It has no field for successes, and cannot wait for an unanswered request.
   */
  #backOff(pauseMs: number): Promise<void> {
    const { control, failures, owner } = this.#parts;
    const isStorable = this.#options.storeFailure !== null && this.#successes === 0;
    if (!isStorable || this.#calls.running.size > 0) return control.pause(pauseMs, owner.stopping);
    const attempts = failures.earlierPause.attempts + this.#attempts;
    return this.#pause(pauseMs, (leftMs) => failures.storeBackOff(attempts, leftMs));
  }
}
