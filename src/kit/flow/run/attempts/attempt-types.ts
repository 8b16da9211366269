/** Options and outcomes of the attempts of a step or undo. */
import type { StepWrite } from '../../../calls/step-scope.ts';
import type { JournalEntry, KeyUse, StoredValue } from '../../records.ts';
import type { StoredError } from '../../stored-error.ts';
import type { StepGuard } from '../steps/step-guard.ts';
import type { KeyFields } from '../steps/step-key.ts';

export interface AttemptOptions {
  /** `repetition`: of a step with an unknown outcome, before its undo. */
  readonly purpose: 'step' | 'repetition' | 'undo';
  readonly fields: KeyFields;
  /** Largest number of attempts. */
  readonly attempts: number;
  readonly limits?: AttemptLimits | undefined;
  readonly guard?: StepGuard | undefined;
  /** True repeats the function after a NonRetryableError, too. */
  readonly untilSuccess?: boolean;
  /** True repeats the function, also after a success, if a request may take effect later. */
  readonly untilSettled?: boolean;
  /** Makes the first attempt even if the owner is stopping. */
  readonly beginsAfterStop?: boolean;
  /** The step is part of the attempt of another step. */
  readonly isInner?: boolean;
  /** Earlier attempts may have sent requests, for example at an earlier owner. Default true. */
  readonly isRepetition?: boolean;
  readonly progress?: RetryProgress | undefined;
  /** Puts a failure into the journal. Null if the journal has no entry for it. */
  readonly storeFailure: ((failure: StepFailure) => void) | null;
  readonly onFailure?: (failure: FailedAttempt) => void;
  /** Gets the idempotency key of an attempt that has timed out. */
  readonly onTimeout?: (key: string, error: Error) => void;
}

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

/** Failed attempts, as the journal stores them. */
export interface StepFailure {
  readonly attempts: number;
  /** The last one, without its fields. */
  readonly error: StoredError;
  readonly progress: RetryProgress;
}

/** Progress of the retries that a later load of the run continues. */
export type RetryProgress = Pick<JournalEntry, 'triedMs' | 'backOff' | 'isInDoubt'> & KeyUse;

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
