/** Options and outcomes of the attempts of a step or undo. */
import type { StepWrite } from '../../../calls/step-scope.ts';
import type { RateLimit } from '../../../rate-limit/rate-limit.ts';
import type { StepEntry } from '../../stored/journal-entry.ts';
import type { StoredValue } from '../../stored/records.ts';
import type { StoredError } from '../../stored/stored-error.ts';
import type { StepGuard } from '../steps/step-guard.ts';
import type { KeyFields } from '../steps/step-key.ts';

export interface AttemptOptions {
  /**
   * `repetition`: of a step of a failed run, or of a lost write. Its success counts only if no
   * request may take effect later. No error ends an `undo`.
   */
  readonly purpose: 'step' | 'repetition' | 'undo';
  readonly fields: KeyFields;
  /** Largest number of attempts, unless the guard finds the outcome unknown. */
  readonly attempts: number;
  readonly limits?: AttemptLimits | undefined;
  readonly guard?: StepGuard | undefined;
  /** Makes the first attempt even if the owner is stopping. */
  readonly beginsAfterStop?: boolean;
  /** The step is part of the attempt of another step. */
  readonly isInner?: boolean;
  readonly progress?: RetryProgress | undefined;
  /** Puts a failure into the journal. Null if the journal has no entry for it. */
  readonly storeFailure: ((failure: StepFailure) => void) | null;
  /** The run leaves this owner or its memory while no attempt is under way. */
  readonly onPause?: () => void;
  /**
   * Present if the attempts need permits, and the journal says that none of them has begun. Puts
   * into the journal whether the first attempt begins.
   */
  readonly storeStart?: ((begins: boolean) => void) | undefined;
  readonly onFailure?: (failure: FailedAttempt) => void;
  /** Gets the idempotency key of an attempt that has timed out. */
  readonly onTimeout?: (key: string, error: Error) => void;
}

/** Options `timeout`, `maxPause`, `retryFor` and `rateLimit` of a step. */
export interface AttemptLimits {
  readonly timeoutMs: number | undefined;
  readonly maxPauseMs: number | undefined;
  readonly retryForMs: number | undefined;
  readonly rateLimit?: RateLimit | undefined;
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
  /** The last error, without its fields. Its message names the innermost cause. */
  readonly error: StoredError;
  readonly progress: RetryProgress;
}

/** Progress of the retries that a later load of the run continues. */
export type RetryProgress = Pick<StepEntry, 'triedMs' | 'backOff' | 'error'>;

export type StepOutcome = ({ readonly value: StoredValue } | { readonly error: unknown }) & {
  /** False: an attempt may have taken effect, or may do so later, and the outcome does not say. */
  readonly isKnown: boolean;
  /** The attempts are used up, and the step was not refused. */
  readonly isExhausted?: boolean;
  /** The step has only waited for its first permit, so there is nothing to undo. */
  readonly isUnattempted?: boolean;
  readonly hasUsedKey?: boolean;
  /** The loss of the shard may have cut the work short. */
  readonly isAborted?: boolean;
  /** The step has succeeded, and `error` says why its result cannot be stored. */
  readonly unstored?: { readonly result: unknown };
  /** Absent if the attempts have written nothing with `service.transact`. */
  readonly write?: StepWrite;
  /** Present if an operator has decided the outcome. Called when the journal has it. */
  readonly onSettled?: () => void;
};
