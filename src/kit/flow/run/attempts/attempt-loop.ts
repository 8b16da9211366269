/**
 * AttemptLoop calls the function of a step or undo until it has an outcome, with a back-off between
 * the attempts.
 *
 * A failed attempt may still take effect. Suppose that the request of the step `charge` times out,
 * and the bank executes it a minute later. If the run has sent its refund meanwhile, the refund
 * finds nothing to reverse, and the customer stays charged.
 *
 * So each outcome also says whether it is "settled": no attempt of the step can take effect later.
 * attempt-evidence.ts gathers the facts for that, and attempt-verdict.ts decides. Before the undo
 * of an unsettled step, undo.ts repeats the step with the same idempotency key until it is settled
 * (`untilSettled`). A strict service does so before the flow gets the error (step-guard.ts).
 */
import { Backoff } from '../../../../base/backoff.ts';
import type { Shard } from '../../../../client/index.ts';
import { KvorumError } from '../../../../errors.ts';
import { runInContext, type Trace } from '../../../calls/call-context.ts';
import { isDeclined, NonRetryableError } from '../../../calls/non-retryable-error.ts';
import { isRefusal } from '../../../calls/refusals.ts';
import { inSpan } from '../../../calls/spans.ts';
import type { StepScope } from '../../../calls/step-scope.ts';
import { retryAfterMs } from '../../../http/http-exchange.ts';
import { INCONCLUSIVE_RETRY } from '../../doubts.ts';
import type { AttemptControl } from '../../repair/attempt-control.ts';
import { CancelledError } from '../../repair/cancelled-error.ts';
import type { DeclaredStep, FailedRun, OwnedRun, RunOwner } from '../run-types.ts';
import { keyLifetimeMs, startOfStep, type StepGuard } from '../steps/step-guard.ts';
import { AttemptEvidence } from './attempt-evidence.ts';
import { withTimeout } from './attempt-timeout.ts';
import type { AttemptOptions, AttemptResult, FailedAttempt } from './attempt-types.ts';
import { kindOfError, verdictOn, type AttemptVerdict } from './attempt-verdict.ts';
import { ObservedAttempt } from './observed-attempt.ts';
import type { StepFailures } from './step-failures.ts';

/**
 * Back-off between attempts. Ten attempts take 50 s on average: long enough for the restart of
 * another service.
 */
const BACKOFF = { baseMs: 200, maxMs: 60_000 };
/** Back-off while a database or a service is unavailable: the work continues soon after that. */
const WAIT = { baseMs: 200, maxMs: 2000 };
/** Interval at which a repetition looks whether the functions that have timed out have ended. */
const OVERRUN_LOOK_MS = 1000;
/** Pause of a step that waits for an operator. A repair ends it at once. */
const OPERATOR_MS = 3_600_000;
/** Number of failures after which each back-off has reached its limit. */
const MAX_DOUBLINGS = 30;

/**
 * Number of refusals after which a step is refused, although an earlier request may be in progress.
 */
const MAX_REFUSALS = 10;
/**
 * Number of successes after which a step counts as settled, although it has caught the error of a
 * request that may be in progress. The receiver may be gone for good.
 */
const MAX_SUCCESSES = 10;

export interface LoopParts {
  readonly owner: Pick<RunOwner, 'context' | 'shard' | 'stopping' | 'overruns'>;
  readonly run: Pick<OwnedRun, 'flow' | 'id' | 'journal'> &
    Pick<FailedRun, 'reportDoubt'> & {
      /** The function of the flow has read `run.signal`, and may have given it to the step. */
      readonly isSignalUsed: boolean;
    };
  readonly control: AttemptControl;
  readonly failures: StepFailures;
  readonly key: string;
  readonly onFailure: (failure: FailedAttempt) => void;
}

/** A failure before its verdict. `isLast`: the attempts, the refusals or the time are used up. */
type CountedFailure = Required<FailedAttempt> & { readonly isRefused: boolean };

export class AttemptLoop {
  readonly #parts: LoopParts;
  readonly #work: DeclaredStep['work'];
  readonly #options: AttemptOptions;
  /** The guard, if a failure may end the attempts only once it is settled. */
  readonly #outcomeGuard: StepGuard | undefined;
  readonly #evidence: AttemptEvidence;
  readonly #backoff: Backoff;
  readonly #wait: Backoff;
  readonly #beganAt: number;
  /**
   * Read once, because each read of `shard.signal` checks the lease. After a step that has blocked
   * the event loop, that would abort the signal, and the step would seem to have been cut short.
   */
  readonly #signal: AbortSignal;
  /** Numbers since the run was loaded. */
  #attempts = 0;
  #refusals = 0;
  #successes = 0;
  #lastError: unknown;
  #timeoutError: unknown = null;

  constructor(parts: LoopParts, work: DeclaredStep['work'], options: AttemptOptions) {
    const { environment } = parts.owner.context;
    const { maxPauseMs = BACKOFF.maxMs } = options.limits ?? {};
    this.#parts = parts;
    this.#work = work;
    this.#options = options;
    this.#outcomeGuard = options.guard?.ofOutcome;
    this.#evidence = new AttemptEvidence(options);
    this.#evidence.requests.onInconclusiveRetry = () =>
      parts.run.reportDoubt(
        'unknown_outcome',
        `the step ${decodeURIComponent(parts.control.name)}`,
        INCONCLUSIVE_RETRY,
      );
    this.#backoff = new Backoff(environment, { baseMs: BACKOFF.baseMs, maxMs: maxPauseMs });
    this.#wait = new Backoff(environment, { baseMs: WAIT.baseMs, maxMs: Math.min(WAIT.maxMs, maxPauseMs) });
    this.#beganAt = environment.wallNow();
    this.#signal = parts.owner.shard.signal;
  }

  /** Resolves with null if the owner has to stop before the outcome. */
  async run(): Promise<AttemptResult | null> {
    const { control, failures, owner } = this.#parts;
    const { context, shard, stopping } = owner;
    const { attempts: earlier, leftMs } = failures.earlierPause;
    const evidence = this.#evidence;
    for (let i = 0; i < Math.min(earlier, MAX_DOUBLINGS); i++) this.#backoff.next();
    if (leftMs > 0) await this.#pause(leftMs);
    for (let isDue = this.#options.beginsAfterStop; (isDue || !stopping.aborted) && isOwned(shard); isDue = false) {
      if (control.isEnded) {
        evidence.waited(await evidence.requests.ended(context.environment));
        return this.#endByRepair();
      }
      const obstacle = this.#obstacle();
      if (obstacle === 'left') return null;
      if (obstacle === 'operator') await this.#waitForOperator();
      else if (obstacle === 'overrun') await this.#waitForOverrun();
      else if (obstacle === 'slot' && !(await control.waitForSlot(stopping))) return null;
      if (obstacle !== null) continue;

      const wasCertain = evidence.isCertain;
      const isLate = this.#isLateRepetition();
      /** The outcome, or the pause before the next attempt. */
      let next: AttemptResult | number;
      control.attemptBegins();
      try {
        const result = await this.#call();
        evidence.throwReusedKey();
        // The function may have caught the error of a request, or not have waited for its end.
        if (this.#options.untilSettled === true) await evidence.requests.ended(context.environment);
        next = this.#afterSuccess(result);
      } catch (error) {
        if (KvorumError.is(error, 'ERR_SHARD_LOST')) {
          // The database knows a newer owner, or has lost the fence of this one.
          shard.release();
          return null;
        }
        if (this.#hasReusedKey()) continue;
        const failure = this.#count(error);
        if (this.#needsEndOfRequests(failure)) evidence.waited(await evidence.requests.ended(context.environment));
        next = this.#afterFailure(failure, wasCertain);
      } finally {
        if (isLate) this.#reportOldKey();
      }
      if (typeof next !== 'number') return next;
      await this.#backOff(next);
    }
    return null;
  }

  // Before an attempt

  /** Returns what the next attempt has to wait for. Takes the run's slot if there is nothing. */
  #obstacle(): 'left' | 'operator' | 'overrun' | 'slot' | null {
    const { control, key, owner } = this.#parts;
    const { guard, untilSettled } = this.#options;
    const mayHaveEffect = guard !== undefined && (guard.isInDoubt || this.#evidence.mayHaveEffect);
    if (mayHaveEffect && guard.isExpired && !(control.isRetried && guard.isNamed))
      return control.hasLeft ? 'left' : 'operator';
    // A function that has timed out could take effect after this repetition, and after the undo.
    if (untilSettled === true && owner.overruns.has(key) && !control.hasLeft) return 'overrun';
    return control.tryTakeSlot() ? null : 'slot';
  }

  #waitForOperator(): Promise<void> {
    this.#parts.control.isRetried = false;
    this.#options.guard!.markStuck();
    return this.#pause(OPERATOR_MS);
  }

  #waitForOverrun(): Promise<void> {
    const { control, owner } = this.#parts;
    control.backOff = null;
    return control.pause(OVERRUN_LOOK_MS, owner.stopping);
  }

  /** The run may be evicted during this pause. `store` then puts the pause into the journal. */
  #pause(ms: number, store: (leftMs: number) => void = () => undefined): Promise<void> {
    const { control, owner } = this.#parts;
    const { environment } = owner.context;
    const endsAt = environment.now() + ms;
    control.backOff = { endsAt, store: () => store(Math.max(0, endsAt - environment.now())) };
    return control.pause(ms, owner.stopping);
  }

  /** Whether the provider may have forgotten the key of an attempt that may have had an effect. */
  #isLateRepetition(): boolean {
    const { control, owner, run } = this.#parts;
    const { fields, purpose, limits, guard } = this.#options;
    // The database remembers a transaction, and the journal does not store when an undo began.
    if (!this.#evidence.mayHaveEffect || fields.type !== 'step' || purpose === 'undo') return false;
    const ageMs = owner.context.environment.wallNow() - startOfStep(run.journal, control.name, this.#beganAt);
    // An expired guard allows only the attempt of an operator, who was told to ask the provider.
    return ageMs >= keyLifetimeMs(limits?.retryForMs) && guard?.isExpired !== true;
  }

  #reportOldKey(): void {
    const { control, run } = this.#parts;
    if (this.#evidence.isKeyUsed) run.reportDoubt('old_key', `the step ${decodeURIComponent(control.name)}`);
  }

  // The attempt

  #call(): Promise<unknown> {
    const { control, failures, key, owner, run } = this.#parts;
    const { tracer } = owner.context;
    if (tracer === undefined) return this.#callInTime(run.journal.record);
    const attributes = {
      'kvorum.flow': run.flow.name,
      'kvorum.run.id': run.id,
      'kvorum.idempotency_key': key,
      'kvorum.attempt': failures.earlierPause.attempts + this.#attempts + 1,
    };
    const span = { tracer, name: `${control.purpose} ${decodeURIComponent(control.name)}`, attributes };
    return inSpan(span, run.journal.record, (trace) => this.#callInTime(trace));
  }

  #callInTime(trace: Trace): Promise<unknown> {
    const { control, key, owner } = this.#parts;
    const signal = this.#signal;
    const ms = this.#options.limits?.timeoutMs;
    if (ms === undefined) return this.#callWork(signal, control, trace);
    const onTimeout = (error: Error, overrun: Promise<unknown>): void => {
      this.#evidence.loseCertainty();
      this.#timeoutError = error;
      owner.overruns.add(key, overrun);
      this.#options.onTimeout?.(key, error);
    };
    return withTimeout({ environment: owner.context.environment, ms, step: control, onTimeout }, (scope) =>
      this.#callWork(AbortSignal.any([signal, scope.timeoutSignal]), scope, trace),
    );
  }

  #callWork(signal: AbortSignal, scope: StepScope, { trace, traceState }: Trace): Promise<unknown> {
    const { control, key } = this.#parts;
    const { requests, reads } = this.#evidence;
    const work = this.#work;
    return requests.run(scope, () =>
      runInContext({ idempotencyKey: key, trace, traceState, signal }, async () =>
        work(new ObservedAttempt({ key, signal }, reads, control)),
      ),
    );
  }

  // After an attempt

  #afterSuccess(result: unknown): AttemptResult | number {
    this.#outcomeGuard?.countAttempt(this.#evidence.isKeyUsed);
    const isLast = ++this.#successes >= MAX_SUCCESSES;
    const verdict = verdictOn(this.#evidence.ofSuccess(this.#options.untilSettled === true, isLast));
    return verdict.next === 'end' ? this.#resultOf('result', result, verdict) : this.#backoff.next();
  }

  /** Counts a second transaction with the key of the step. The guard then stops the step. */
  #hasReusedKey(): boolean {
    const error = this.#evidence.takeReusedKey();
    this.#options.guard?.noteFailure(error !== null);
    if (error === null) return false;
    this.#lastError = error;
    this.#parts.onFailure({ error, attempts: ++this.#attempts, isAttempt: true, isLast: false });
    return true;
  }

  /** Counts a failure against the limits of the step, and chooses the pause after it. */
  #count(error: unknown): CountedFailure {
    const { failures, owner } = this.#parts;
    const { guard, limits, untilSuccess = false } = this.#options;
    const { retryForMs = Infinity } = limits ?? {};
    const [doubt, evidence] = [this.#outcomeGuard, this.#evidence];
    // `isRefusal`: a breaker or limit on this side has not sent the call. That is no final refusal.
    const isDatabaseAway = owner.context.database?.isUnavailable(error) === true;
    const { isRefused, isAttempt, mayHavePaid } = kindOfError({
      isNonRetryable: NonRetryableError.is(error),
      isDeclined: isDeclined(error),
      isUnavailable: isDatabaseAway || isRefusal(error),
      isOutage: isDatabaseAway || KvorumError.is(error, 'ERR_BREAKER_OPEN'),
      untilSuccess,
      isWatched: doubt !== undefined,
      countsOutages: doubt?.countsOutages === true && !evidence.isKeyUsed,
    });
    this.#lastError = error;
    // At the end of `retryFor`, a certain step would fail, but an uncertain one is repeated.
    evidence.failed(error, guard !== undefined && retryForMs === Infinity);
    if (mayHavePaid) evidence.loseCertainty();
    if (isRefused) this.#refusals++;
    if (isAttempt) this.#attempts++;
    if (isAttempt) doubt?.countAttempt(evidence.isKeyUsed);
    const askedMs = retryAfterMs(error, owner.context.environment.wallNow());
    const leftMs = retryForMs - failures.triedMs;
    const backoffMs = (isAttempt ? this.#backoff : this.#wait).next();
    const pauseMs = askedMs + Math.min(backoffMs, leftMs > 0 ? Math.max(0, leftMs - askedMs) : Infinity);
    const countedAttempts = failures.earlierPause.attempts + this.#attempts;
    const isLast = (isAttempt && this.#isSpent(countedAttempts)) || leftMs <= 0 || this.#endsBefore(pauseMs);
    const attempts = this.#attempts;
    return { error, attempts, countedAttempts, isAttempt, isLast, isRefused, retryAfterMs: askedMs, pauseMs };
  }

  #isSpent(attempts: number): boolean {
    const allowed = Math.max(1, this.#options.attempts - this.#parts.failures.keptCount);
    // The attempts of a step without a key include those of earlier owners.
    return attempts >= allowed || (this.#outcomeGuard?.isKeyless === true && this.#outcomeGuard.isExpired);
  }

  #endsBefore(pauseMs: number): boolean {
    const { guard } = this.#options;
    // An attempt at the end of a long `retryFor` would need an operator.
    return this.#refusals >= MAX_REFUSALS || (guard?.kind === 'key' && guard.endsWithin(pauseMs));
  }

  /** The requests that a timeout has aborted end within some turns of the event queue. */
  #needsEndOfRequests({ error, isRefused, isLast }: CountedFailure): boolean {
    return isRefused || isLast || error === this.#timeoutError;
  }

  #afterFailure({ isRefused, ...failure }: CountedFailure, wasCertain: boolean): AttemptResult | number {
    const { control, key, owner, onFailure } = this.#parts;
    const { error, isLast } = failure;
    const verdict = verdictOn({
      ...this.#evidence.ofFailure(error, wasCertain),
      end: 'failure',
      untilSettled: this.#options.untilSettled === true,
      isLast,
      isRefused,
      hasOverrun: owner.overruns.has(key),
      isWatched: this.#outcomeGuard !== undefined,
      repair: control.isEnded ? (CancelledError.is(error) ? 'cut short' : 'ended') : 'none',
    });
    if (verdict.next === 'doubt') this.#outcomeGuard!.beginDoubt();
    onFailure({ ...failure, isLast: verdict.next === 'end' });
    return verdict.next === 'end' ? this.#resultOf('error', error, verdict) : failure.pauseMs;
  }

  #endByRepair(): AttemptResult {
    const error = this.#lastError ?? new Error('a repair has ended the attempts');
    return this.#resultOf('error', error, verdictOn({ ...this.#evidence.ofFailure(error, false), end: 'repair' }));
  }

  #resultOf(end: 'result' | 'error', value: unknown, { isSettled, mayHaveEffect }: AttemptVerdict): AttemptResult {
    const { run } = this.#parts;
    const { reads, requests } = this.#evidence;
    const isAborted = this.#signal.aborted && (reads.isSignalRead || run.isSignalUsed || requests.hasUnanswered);
    return end === 'result'
      ? { result: value, isSettled, isAborted, mayHaveEffect }
      : { error: value, isSettled, isAborted, mayHaveEffect };
  }

  /**
   * A run may be evicted during this pause only if the journal can store all that the loop knows.
   * It has no fields for refusals and successes, and cannot wait for an unanswered request.
   */
  #backOff(pauseMs: number): Promise<void> {
    const { control, failures, owner } = this.#parts;
    const isStorable = this.#options.storeFailure !== null && this.#refusals === 0 && this.#successes === 0;
    if (!isStorable || this.#evidence.requests.hasUnanswered) return control.pause(pauseMs, owner.stopping);
    const attempts = failures.earlierPause.attempts + this.#attempts;
    return this.#pause(pauseMs, (leftMs) => failures.storeBackOff(attempts, leftMs));
  }
}

/** Reads the clock itself: after a pause of the process, the signal of the shard comes too late. */
function isOwned(shard: Shard): boolean {
  try {
    shard.guard();
    return true;
  } catch {
    return false;
  }
}
