/**
 * RunStop says why a run is held or stuck. All decisions about a stopped run read these fields, and
 * stop-reason.ts derives the sentence for people from them. Also runs in a browser.
 */

/**
 * Why a run is held or stuck. Steps have the names that `RunDescription.steps` shows. A later
 * release may add kinds and fields.
 */
export type RunStop =
  | UnknownOutcomeStop
  | PointOfNoReturnStop
  | LostWritesStop
  /** The code has thrown a bug or misused `run`. With `step`: inside that step, or its undo. */
  | { readonly kind: 'mistake'; readonly problem: string; readonly step?: string; readonly isUndo?: true }
  /** The code does not fit the journal, or lacks the flow or its version. */
  | { readonly kind: 'mismatch'; readonly problem: string }
  /** A message has failed the schema of a wait, and the flow has not caught the error. */
  | { readonly kind: 'invalidMessage'; readonly wait: string; readonly problem: string }
  /** An undo keeps failing. With `isRepetition`: the step does, which is repeated before. */
  | { readonly kind: 'failingUndo'; readonly step: string; readonly problem: string; readonly isRepetition?: true }
  /** The circuit breaker of the HTTP client `client` keeps refusing a step, or its undo. */
  | {
      readonly kind: 'openBreaker';
      readonly client: string;
      readonly step: string;
      readonly of: 'step' | 'before undo' | 'undo';
    }
  /** The run has failed, and the code lacks an undo that is left to do. */
  | { readonly kind: 'missingUndo'; readonly step: string }
  /** 0.10.0 has given the flow the error of a step with an unknown outcome, and it is uncaught. */
  | { readonly kind: 'uncaughtDoubt'; readonly step: string; readonly hasLaterSteps: boolean }
  /** The code calls a stored step as another type, or the kit itself has failed. */
  | { readonly kind: 'other'; readonly problem: string };

/** A step or its undo may have taken effect. */
export interface UnknownOutcomeStop {
  readonly kind: 'unknownOutcome';
  readonly step: string;
  /** `undo`: the undo is meant. `before undo`: the run has failed, and the step has an undo. */
  readonly of: 'step' | 'before undo' | 'undo';
  /**
   * Why Kvorum does not repeat it. Absent while Kvorum does.
   *
   * - `atMostOnce`: the step has `attempts: 1`.
   * - `noKey`: it has used no idempotency key.
   * - `oldKey`: it began more than 23 hours ago.
   * - `retryFor`: its `retryFor` or `undoRetryFor` is over.
   * - `ended`: a cancel or a failure of the run has ended it, and a repetition cannot help.
   */
  readonly obstacle?: 'atMostOnce' | 'noKey' | 'oldKey' | 'retryFor' | 'ended';
}

/** The flow has thrown or was cancelled after an irreversible step had taken effect. */
export interface PointOfNoReturnStop {
  readonly kind: 'pointOfNoReturn';
  /** The irreversible step, or the call of a child that had such a step. */
  readonly after: string;
  /** Message of the error. */
  readonly problem: string;
  /** The failure is stored, so only the undos can follow. */
  readonly isFinal?: true;
  /** Step whose error the flow has not caught. A retry executes it again. */
  readonly step?: string;
}

/** A restore may have taken back transactions of the run. */
export interface LostWritesStop {
  readonly kind: 'lostWrites';
  /** The first five writes, and the number of all. */
  readonly writes: readonly LostWrite[];
  readonly count: number;
  /** Other past or future changes to the keys of the lost writes. */
  readonly caveats: readonly ('skipped undo' | 'past undo' | 'next attempt' | 'starts')[];
  readonly areAllOpen: boolean;
  readonly hasEnded: boolean;
  readonly canRetry: boolean;
}

/** Transactions of one step or undo that a restore may have taken back. */
export interface LostWrite {
  readonly step: string;
  readonly isUndo?: boolean;
  /** The write stands for an earlier round or run. */
  readonly isCarried?: boolean;
  readonly isOpen?: boolean;
  /** Why the last retry has not repaired it. */
  readonly problem?: string;
}

/**
 * - `state`: a held run is replayed from time to time, and a stuck run waits in a step or undo.
 * - `needsBarrier`: an instance of 0.10.0 would get past the stop: see `STOP_BARRIER_PART`. A
 *   mismatch has none, because a rollback of the code is its usual remedy.
 */
export function traitsOf(stop: RunStop): { readonly state: 'held' | 'stuck'; readonly needsBarrier: boolean } {
  switch (stop.kind) {
    case 'unknownOutcome':
      return { state: 'stuck', needsBarrier: stop.obstacle !== undefined };
    case 'pointOfNoReturn':
    case 'mistake':
    case 'invalidMessage':
      return { state: 'held', needsBarrier: true };
    case 'mismatch':
    case 'lostWrites':
    case 'uncaughtDoubt':
      return { state: 'held', needsBarrier: false };
    case 'openBreaker':
    case 'failingUndo':
    case 'missingUndo':
    case 'other':
      return { state: 'stuck', needsBarrier: false };
  }
}

/** Whether an open step or undo has caused the stop, which therefore ends with its outcome. */
export function isStopOfAttempts(stop: RunStop | undefined): stop is Extract<RunStop, { of: string }> {
  return stop?.kind === 'unknownOutcome' || stop?.kind === 'openBreaker';
}

/** Returns the step whose next attempt needs an operator's `retry`, or null. */
export function blockedStep(stop: RunStop | undefined): string | null {
  if (stop?.kind === 'mistake') return stop.step ?? null;
  return stop?.kind === 'unknownOutcome' && stop.obstacle !== undefined ? stop.step : null;
}

/** Whether the run waits for an operator because this step or its undo has used no key. */
export function isKeylessStop(stop: RunStop | undefined, step: string): boolean {
  return stop?.kind === 'unknownOutcome' && stop.obstacle === 'noKey' && stop.step === step;
}

/** Longest `problem` of a mistake or an error, in characters. The record has little room. */
export function shortProblem(message: string): string {
  return message.length <= 600 ? message : `${message.slice(0, 600).toWellFormed()}…`;
}
