/**
 * Calls the function of a step or undo until it has an outcome, with a back-off between attempts.
 *
 * A failed attempt may still take effect. Suppose that the request of the step `charge` times out,
 * and the bank executes it a minute later. If the run has sent its refund meanwhile, the refund
 * finds nothing to reverse, and the customer stays charged.
 *
 * So each outcome also says whether it is "settled": no attempt of the step can take effect later.
 * OpenRequests knows that for the requests of `httpClient`. For other clients, the kit knows
 * nothing, and a failure is settled only if the function throws a NonRetryableError. Before the
 * undo of an unsettled step, undo.ts repeats the step with the same idempotency key until it is
 * settled (`untilSettled`). A strict service does so before the flow gets the error (`doubt`).
 * attempt-verdict.ts decides which outcomes are settled, and which attempts are repeated.
 */
import { Backoff } from '../../../../base/backoff.ts';
import type { Shard } from '../../../../client/index.ts';
import { KvorumError } from '../../../../errors.ts';
import { runInContext } from '../../../calls/call-context.ts';
import type { Trace } from '../../../calls/call-context.ts';
import { retryAfterMs } from '../../../http/http-exchange.ts';
import { ObservedAttempt } from './observed-attempt.ts';
import { OpenRequests } from '../../../calls/open-requests.ts';
import { isRefusal } from '../../../calls/refusals.ts';
import { inSpan } from '../../../calls/spans.ts';
import type { SpanOptions } from '../../../calls/spans.ts';
import type { StepScope, StepWrite } from '../../../calls/step-scope.ts';
import type { KitContext } from '../../../types.ts';
import { isDeclined, NonRetryableError } from '../../../calls/non-retryable-error.ts';
import type { KeyUse, StoredValue } from '../../records.ts';
import { CancelledError } from '../../repair/cancelled-error.ts';
import type { StepAttempt, StepContext } from '../../types.ts';
import { verdictOn } from './attempt-verdict.ts';
import type { AttemptVerdict, FailureFacts, OpenRequestState } from './attempt-verdict.ts';
import { withTimeout } from './attempt-timeout.ts';
import type { Overruns } from './attempt-timeout.ts';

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

/** Options `timeout`, `maxPause` and `retryFor` of a step. */
export interface AttemptLimits {
  readonly timeoutMs: number | undefined;
  readonly maxPauseMs: number | undefined;
  readonly retryForMs: number | undefined;
}

/** Pause between two attempts that a later load of the run could continue. */
export interface OpenBackOff {
  readonly endsAt: number;
  /** Puts the pause into the journal. */
  readonly store: () => void;
}

/** Call of the function that has failed, or that a breaker or limit on this side has refused. */
export interface FailedAttempt {
  readonly error: unknown;
  /** Number of failed attempts since the run was loaded. */
  readonly attempts: number;
  /** Like `attempts`, with those before the run was evicted. */
  readonly countedAttempts?: number;
  /** False if the function could not do its work. Such a call is no attempt. */
  readonly isAttempt: boolean;
  /** No other attempt follows. */
  readonly isLast: boolean;
  /** Time for which the receiver has asked the step to wait. Absent or 0 for none. */
  readonly retryAfterMs?: number;
  /** Time until the next attempt. */
  readonly pauseMs?: number;
}

/** See step-guard.ts. */
export interface OutcomeDoubt {
  /** The attempts are used up, and the outcome is unknown. */
  isOpen: boolean;
  /** Only an operator may cause a further attempt. */
  readonly isExpired: boolean;
  /** The reason of the run has asked the operator about this step, and not about another. */
  readonly isNamed: boolean;
  /** Attempts have ended, and none has used the idempotency key. */
  readonly isKeyless: boolean;
  /** Fields for the entry of the step, by which the next owner knows that. */
  readonly keyUse: KeyUse;
  /** An attempt without the key counts even if an outage has ended it. */
  readonly countsOutages: boolean;
  countAttempt(isKeyUsed: boolean): void;
  noteFailure(hasReusedKey: boolean): void;
  /** Whether a `retryFor` that also limits the age of the key ends within a pause. */
  endsWithin(pauseMs: number): boolean;
  show(): void;
}

export interface AttemptOptions {
  readonly context: KitContext;
  readonly attempt: StepAttempt;
  readonly trace: Trace;
  /** Null without a tracer. */
  readonly span: SpanOptions | null;
  /** Largest number of attempts. */
  readonly attempts: number;
  readonly limits?: AttemptLimits | undefined;
  readonly overruns: Overruns;
  /** Gets the idempotency key of an attempt that has timed out. */
  readonly onTimeout?: ((key: string, error: Error) => void) | undefined;
  /** Returns the time for which the step has been tried, also by earlier owners. */
  readonly triedMs: () => number;
  /** Failed attempts before the run was evicted, and the rest of their pause. 0 and 0 for none. */
  readonly earlierPause: { readonly attempts: number; readonly leftMs: number };
  /** Puts the last failure into the journal, with its pause. Null keeps the run in memory. */
  readonly storeBackOff: ((attempts: number, leftMs: number) => void) | null;
  /** True repeats the function after a NonRetryableError, too. */
  readonly untilSuccess?: boolean | undefined;
  /** True repeats the function, also after a success, if a request may take effect later. */
  readonly untilSettled?: boolean | undefined;
  /** If present, a failure ends the attempts only if it is settled. */
  readonly doubt?: OutcomeDoubt | undefined;
  /** Stops the repetitions of a step without `doubt` once its key is too old. */
  readonly keyGuard?: OutcomeDoubt | undefined;
  /** A second transaction with the key of the step throws, and `keyGuard` stops the step. */
  readonly refusesReusedKey: boolean;
  /** Whether the step began so long ago that its provider may have forgotten the key. */
  readonly isKeyOld: () => boolean;
  /** Called after an attempt with such a key, if an earlier attempt may have taken effect. */
  readonly onOldKey: () => void;
  /** Earlier attempts may have sent requests, for example those of an earlier owner. */
  readonly isRepetition: boolean;
  /** Ends the pauses. No further attempt follows. */
  readonly stop: AbortSignal;
  /** Makes the first attempt also after `stop`. */
  readonly beginsAfterStop?: boolean | undefined;
  /** Makes the pauses. A repair may end the attempts, which then count as failed. */
  readonly control: StepScope & {
    readonly isEnded: boolean;
    readonly hasLeft: boolean;
    isRetried: boolean;
    backOff: OpenBackOff | null;
    tryTakeSlot(): boolean;
    waitForSlot(stop: AbortSignal): Promise<boolean>;
    attemptBegins(): void;
    pause(delayMs: number, stop: AbortSignal): Promise<void>;
  };
  readonly shard: Shard;
  /** Whether the function may have the signal from elsewhere than its argument. */
  readonly isSignalUsed: () => boolean;
  readonly onFailure?: ((failure: FailedAttempt) => void) | undefined;
}

/**
 * `isSettled`: no attempt takes effect later. `isAborted`: the loss of the shard may have cut the
 * work short.
 */
export type AttemptResult = ({ readonly result: unknown } | { readonly error: unknown }) & {
  readonly isSettled: boolean;
  readonly isAborted: boolean;
  /** The function has used its idempotency key, and no refusal rules out an effect. */
  readonly mayHaveEffect?: boolean;
};

/** Like `AttemptResult`, with the result as the journal stores it. */
export type StepOutcome = ({ readonly value: StoredValue } | { readonly error: unknown }) & {
  readonly isSettled: boolean;
  readonly mayHaveEffect?: boolean | undefined;
  /** The step has succeeded, and `error` says why its result cannot be stored. */
  readonly unstored?: { readonly result: unknown };
  /** Absent if the attempts have written nothing with `service.transact`. */
  readonly write?: StepWrite;
  /** Called when the journal has the outcome, before its next commit. */
  readonly onRecorded?: () => void;
};

type CountedFailure = Pick<FailureFacts, 'isLast' | 'isRefused' | 'wasCertain'>;

/**
 * Calls `work` until it succeeds or may not be repeated. Resolves with null if `stop` aborts first.
 */
export async function attempt(
  work: (attempt: StepContext) => unknown,
  options: AttemptOptions,
): Promise<AttemptResult | null> {
  const { context, shard, stop, span, onFailure, isRepetition, control, overruns } = options;
  const { untilSuccess = false, untilSettled = false, doubt, keyGuard: guard = doubt } = options;
  const { key, signal } = options.attempt;
  const { environment } = context;
  const { timeoutMs, maxPauseMs = BACKOFF.maxMs, retryForMs = Infinity } = options.limits ?? {};
  const backoff = new Backoff(environment, { baseMs: BACKOFF.baseMs, maxMs: maxPauseMs });
  const wait = new Backoff(environment, { baseMs: WAIT.baseMs, maxMs: Math.min(WAIT.maxMs, maxPauseMs) });
  const requests = new OpenRequests(isRepetition, doubt !== undefined);
  requests.refusesReusedKey = options.refusesReusedKey;
  /** An attempt may take effect later in a way that `requests` does not show. */
  let isUncertain = isRepetition;
  const reads = { isKeyRead: false, isSignalRead: false };
  /** A rate limit has refused the wait with which an attempt of a guarded step has begun. */
  let hasWaited = false;
  // Such an attempt has had no effect as long as the step has done nothing but wait.
  const hasWorkedToo = (): boolean => hasWaited && (requests.hasSent || requests.hasWorked);
  // A function that reads the key probably gives it to another client, whose requests are unknown.
  const isCertain = (): boolean => !isUncertain && !reads.isKeyRead && !hasWorkedToo();
  const isAborted = (): boolean =>
    signal.aborted && (reads.isSignalRead || options.isSignalUsed() || requests.hasUnanswered);
  const isKeyUsed = (): boolean => reads.isKeyRead || requests.hasSent;
  const judgeFailure = (error: unknown, { isLast, isRefused, wasCertain }: CountedFailure): AttemptVerdict =>
    verdictOn({
      end: 'failure',
      openRequests: stateOf(requests),
      isKeyRead: reads.isKeyRead,
      hasSent: requests.hasSent,
      untilSettled,
      isLast,
      isRefused,
      isDeclined: isDeclined(error),
      isConflict: requests.isConflict(error),
      isInconclusive: requests.isInconclusive && requests.hasThrown(error),
      rulesOutEffect: requests.rulesOutEffect(error),
      wasCertain: wasCertain && !hasWorkedToo(),
      isCertain: isCertain(),
      hasOverrun: overruns.has(key),
      isWatched: doubt !== undefined,
      repair: control.isEnded ? (CancelledError.is(error) ? 'cut short' : 'ended') : 'none',
    });
  const callWork = (given: StepAttempt, scope: StepScope, { trace, traceState }: Trace): Promise<unknown> =>
    requests.run(scope, () =>
      runInContext({ idempotencyKey: key, trace, traceState, signal: given.signal }, async () =>
        work(new ObservedAttempt(given, reads, control)),
      ),
    );
  let timeoutError: unknown = null;
  const callInTime = (trace: Trace): Promise<unknown> => {
    if (timeoutMs === undefined) return callWork(options.attempt, control, trace);
    const onTimeout = (error: Error, overrun: Promise<unknown>): void => {
      isUncertain = true;
      timeoutError = error;
      overruns.add(key, overrun);
      options.onTimeout?.(key, error);
    };
    return withTimeout({ environment, ms: timeoutMs, step: control, onTimeout }, (scope) =>
      callWork({ key, signal: AbortSignal.any([signal, scope.timeoutSignal]) }, scope, trace),
    );
  };
  const call = (number: number): Promise<unknown> => {
    if (span === null) return callInTime(options.trace);
    return inSpan({ ...span, attributes: { ...span.attributes, 'kvorum.attempt': number } }, options.trace, callInTime);
  };
  const { attempts: earlier, leftMs: restMs } = options.earlierPause;
  for (let i = 0; i < Math.min(earlier, MAX_DOUBLINGS); i++) backoff.next();
  if (restMs > 0) {
    control.backOff = { endsAt: environment.now() + restMs, store: () => undefined };
    await control.pause(restMs, stop);
  }
  let lastError: unknown;
  let refusals = 0;
  let successes = 0;
  let isDue = options.beginsAfterStop === true;
  for (let attempts = 0; (isDue || !stop.aborted) && isOwned(shard); isDue = false) {
    if (control.isEnded) {
      if (!(await requests.ended(environment))) isUncertain = true;
      const error = lastError ?? new Error('a repair has ended the attempts');
      const { isSettled, mayHaveEffect } = verdictOn({
        end: 'repair',
        openRequests: stateOf(requests),
        isKeyRead: reads.isKeyRead,
        hasSent: requests.hasSent,
        isCertain: isCertain(),
        isDeclined: isDeclined(error),
        isInconclusive: requests.isInconclusive && requests.hasThrown(error),
      });
      return { error, isSettled, isAborted: isAborted(), mayHaveEffect };
    }
    const mayHaveEffect = guard !== undefined && (guard.isOpen || !isCertain() || requests.hasOpen());
    if (mayHaveEffect && guard.isExpired && !(control.isRetried && guard.isNamed)) {
      if (control.hasLeft) return null;
      control.isRetried = false;
      guard.show();
      control.backOff = { endsAt: environment.now() + OPERATOR_MS, store: () => undefined };
      await control.pause(OPERATOR_MS, stop);
      continue;
    }
    if (untilSettled && overruns.has(key) && !control.hasLeft) {
      // Its effect could follow the outcome of this repetition, and the undo.
      control.backOff = null;
      await control.pause(OVERRUN_LOOK_MS, stop);
      continue;
    }
    if (!control.tryTakeSlot()) {
      if (await control.waitForSlot(stop)) continue;
      return null;
    }
    let pauseMs: number;
    // Earlier attempts cannot take effect any more.
    const wasCertain = isCertain();
    // An expired doubt allows only the attempt of an operator, who was told to ask the provider.
    const isLateRepetition = (!wasCertain || requests.hasOpen()) && options.isKeyOld() && guard?.isExpired !== true;
    control.attemptBegins();
    try {
      const result = await call(earlier + attempts + 1);
      // The function may have caught that error.
      if (requests.reusedKey !== null) throw requests.reusedKey;
      // The function may have caught the error of a request, or not have waited for its end.
      if (untilSettled) await requests.ended(environment);
      doubt?.countAttempt(isKeyUsed());
      const verdict = verdictOn({
        end: 'success',
        openRequests: stateOf(requests),
        isKeyRead: reads.isKeyRead,
        hasSent: requests.hasSent,
        untilSettled,
        isLast: ++successes >= MAX_SUCCESSES,
      });
      if (verdict.next === 'end')
        return { result, isSettled: verdict.isSettled, isAborted: isAborted(), mayHaveEffect: verdict.mayHaveEffect };
      pauseMs = backoff.next();
    } catch (error) {
      if (KvorumError.is(error, 'ERR_SHARD_LOST')) {
        // The database knows a newer owner, or has lost the fence of this one.
        shard.release();
        return null;
      }
      const { reusedKey } = requests;
      requests.reusedKey = null;
      guard?.noteFailure(reusedKey !== null);
      if (reusedKey !== null) {
        [lastError, isUncertain] = [reusedKey, true];
        onFailure?.({ error: reusedKey, attempts: ++attempts, isAttempt: true, isLast: false });
        continue;
      }
      lastError = error;
      if (!requests.hasThrown(error)) {
        // At the end of `retryFor`, a certain step would fail, but an uncertain one is repeated.
        const mayWait = guard !== undefined && retryForMs === Infinity;
        if (mayWait && error === requests.firstWaitError && isRefusal(error)) hasWaited = true;
        else isUncertain = true;
      }
      const isRefused = (NonRetryableError.is(error) || (doubt !== undefined && isDeclined(error))) && !untilSuccess;
      if (isRefused) refusals++;
      // The step may have paid before it met the outage, and no key makes a repetition safe.
      const mayHavePaid = doubt?.countsOutages === true && !isKeyUsed() && isOutage(context, error);
      if (mayHavePaid) isUncertain = true;
      const isAttempt = mayHavePaid || !isNoAttempt(context, error);
      if (isAttempt) attempts++;
      if (isAttempt) doubt?.countAttempt(isKeyUsed());
      const askedMs = retryAfterMs(error, environment.wallNow());
      const leftMs = retryForMs - options.triedMs();
      pauseMs =
        askedMs + Math.min((isAttempt ? backoff : wait).next(), leftMs > 0 ? Math.max(0, leftMs - askedMs) : Infinity);
      const countedAttempts = earlier + attempts;
      // The attempts of a step without a key include those of earlier owners.
      const isSpent = countedAttempts >= options.attempts || (doubt?.isKeyless === true && doubt.isExpired);
      // An attempt at the end of a long `retryFor` would need an operator.
      const isCut = guard !== doubt && guard!.endsWithin(pauseMs);
      const isLast = (isAttempt && isSpent) || refusals >= MAX_REFUSALS || leftMs <= 0 || isCut;
      // The requests that a timeout has aborted end within some turns of the event queue.
      if ((isRefused || isLast || error === timeoutError) && !(await requests.ended(environment))) isUncertain = true;
      const verdict = judgeFailure(error, { isLast, isRefused, wasCertain });
      const isEnd = verdict.next === 'end';
      if (verdict.next === 'doubt') doubt!.isOpen = true;
      onFailure?.({ error, attempts, countedAttempts, isAttempt, isLast: isEnd, retryAfterMs: askedMs, pauseMs });
      if (isEnd)
        return { error, isSettled: verdict.isSettled, isAborted: isAborted(), mayHaveEffect: verdict.mayHaveEffect };
    } finally {
      if (isLateRepetition && isKeyUsed()) options.onOldKey();
    }
    // A run may be evicted during this pause only if the journal can store all that the loop knows.
    // It has no fields for `refusals` and `successes`, and cannot wait for an unanswered request.
    const { storeBackOff } = options;
    if (storeBackOff !== null && refusals === 0 && successes === 0 && !requests.hasUnanswered) {
      const endsAt = environment.now() + pauseMs;
      const counted = earlier + attempts;
      control.backOff = { endsAt, store: () => storeBackOff(counted, Math.max(0, endsAt - environment.now())) };
    }
    await control.pause(pauseMs, stop);
  }
  return null;
}

function stateOf(requests: OpenRequests): OpenRequestState {
  if (!requests.hasOpen()) return 'none';
  return requests.hasOpen(true) ? 'unknown' : 'conflicts';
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

/**
 * Whether the function could not do its work because something that it needs is unavailable, or
 * has not had its turn.
 */
function isNoAttempt({ database }: KitContext, error: unknown): boolean {
  return isRefusal(error) || database?.isUnavailable(error) === true;
}

function isOutage({ database }: KitContext, error: unknown): boolean {
  return KvorumError.is(error, 'ERR_BREAKER_OPEN') || database?.isUnavailable(error) === true;
}
