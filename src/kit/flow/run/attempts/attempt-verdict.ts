/**
 * Decides what follows an attempt of a step or undo. Pure: attempt-loop.ts has the facts, and acts.
 *
 * A wrong verdict costs money. If a charge that has timed out counts as settled, its refund can
 * overtake it. If the flow gets the error of such a charge, it may charge another card. So an
 * outcome is "settled" only if no attempt of the step can take effect later.
 */

/** `conflicts`: the receiver has responded to each open request, for example with status 409. */
export type OpenRequestState = 'none' | 'conflicts' | 'unknown';

interface StepFacts {
  readonly openRequests: OpenRequestState;
  /** The function has read its idempotency key, and has probably given it to another client. */
  readonly isKeyRead: boolean;
  /** The function has written through `httpClient`. */
  readonly hasSent: boolean;
}

export interface ErrorFacts extends StepFacts {
  /** No attempt can take effect in a way that `openRequests` does not show. */
  readonly isCertain: boolean;
  /** The error has a status that only a request without an effect gets, for example 402. */
  readonly isDeclined: boolean;
  /** The error is a response that says nothing about an earlier request, for example 401. */
  readonly isInconclusive: boolean;
}

/** A repair has ended the attempts during a pause. The error is that of the last attempt. */
export interface RepairFacts extends ErrorFacts {
  readonly end: 'repair';
}

export interface SuccessFacts extends StepFacts {
  readonly end: 'success';
  /** The attempts precede an undo, which needs a settled outcome. */
  readonly untilSettled: boolean;
  /** No further success is awaited, since the receiver of an open request may be gone. */
  readonly isLast: boolean;
}

export interface FailureFacts extends ErrorFacts {
  readonly end: 'failure';
  readonly untilSettled: boolean;
  /** The attempts, the refusals or the time of the step are used up. */
  readonly isLast: boolean;
  /** The error ends the attempts, for example because it is a NonRetryableError. */
  readonly isRefused: boolean;
  /** The error is the receiver's response that an earlier request may be in progress. */
  readonly isConflict: boolean;
  /** The error comes from a transaction with the key of the step, which has had no other effect. */
  readonly rulesOutEffect: boolean;
  /** `isCertain` before this attempt. */
  readonly wasCertain: boolean;
  /** The function of an attempt that has timed out is still running. */
  readonly hasOverrun: boolean;
  /** A strict run must know the outcome of this step: see step-guard.ts. */
  readonly isWatched: boolean;
  /** `cut short`: a repair has ended the attempts, and the error is that of an ended wait. */
  readonly repair: 'none' | 'ended' | 'cut short';
}

export type AttemptFacts = SuccessFacts | FailureFacts | RepairFacts;

export interface AttemptVerdict {
  /** `doubt`: the attempts are used up, and the step is repeated until its outcome is known. */
  readonly next: 'end' | 'repeat' | 'doubt';
  readonly isSettled: boolean;
  /** The function has used its idempotency key, and no refusal rules out an effect. */
  readonly mayHaveEffect: boolean;
}

export interface ThrownFacts extends Pick<FailureFacts, 'isDeclined' | 'isWatched'> {
  readonly isNonRetryable: boolean;
  /** A breaker, a limit or an outage of the database has kept the function from its work. */
  readonly isUnavailable: boolean;
  /** The same for a breaker or the database only, which the function may meet after a payment. */
  readonly isOutage: boolean;
  /** The function is an undo, which no error ends. */
  readonly untilSuccess: boolean;
  /** The step must not be repeated, and has used no key that would make a repetition safe. */
  readonly countsOutages: boolean;
}

/** Decides how a thrown error counts. A call that could not do its work is no attempt. */
export function kindOfError(facts: ThrownFacts): Readonly<Record<'isRefused' | 'isAttempt' | 'mayHavePaid', boolean>> {
  const isRefused = (facts.isNonRetryable || (facts.isWatched && facts.isDeclined)) && !facts.untilSuccess;
  const mayHavePaid = facts.countsOutages && facts.isOutage;
  return { isRefused, isAttempt: mayHavePaid || !facts.isUnavailable, mayHavePaid };
}

export function verdictOn(facts: AttemptFacts): AttemptVerdict {
  const isKeyUsed = facts.isKeyRead || facts.hasSent;
  if (facts.end === 'success') {
    const isSettled = facts.openRequests === 'none';
    const next = isSettled || !facts.untilSettled || facts.isLast ? 'end' : 'repeat';
    return { next, isSettled, mayHaveEffect: isKeyUsed };
  }
  const isSettled =
    facts.end === 'repair' ? facts.isCertain && facts.openRequests === 'none' : isFailureSettled(facts, isKeyUsed);
  const mayHaveEffect = isKeyUsed && (facts.isInconclusive || !(isSettled || facts.isDeclined));
  return { next: facts.end === 'repair' ? 'end' : afterFailure(facts, isSettled), isSettled, mayHaveEffect };
}

function isFailureSettled(facts: FailureFacts, isKeyUsed: boolean): boolean {
  const { openRequests, isWatched, isLast } = facts;
  // If no further attempt follows, a conflict counts as a refusal.
  if (openRequests === 'unknown' || (openRequests === 'conflicts' && (isWatched || !isLast))) return false;
  // A wait that a cancel has ended says nothing about the work before it, unlike a refusal.
  if (facts.repair === 'cut short') return facts.wasCertain && !isKeyUsed;
  return facts.isRefused || facts.isCertain || facts.rulesOutEffect;
}

function afterFailure(facts: FailureFacts, isSettled: boolean): AttemptVerdict['next'] {
  const mayBeInProgress = facts.isConflict || (facts.untilSettled && facts.openRequests !== 'none');
  if (!facts.isLast && (!facts.isRefused || mayBeInProgress)) return 'repeat';
  return facts.isWatched && facts.repair === 'none' && (!isSettled || facts.hasOverrun) ? 'doubt' : 'end';
}
