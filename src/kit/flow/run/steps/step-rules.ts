/**
 * Decides how a step is guarded, what its end means, and what the journal stores of it. Pure:
 * open-step.ts has the facts, and acts.
 *
 * Suppose that the response to a payment is lost. If the step has an undo and the run is strict, it
 * gets the guard `outcome`, and is repeated with its key until the bank answers. Without a guard,
 * the step ends with an unsettled error. The flow gets that error, the user gets a warning, and the
 * entry says `undo: 'unknown'`, so that the step is repeated before its undo. A step without an
 * undo gets `isInDoubt` instead, for which a strict run is held unless the flow catches the error.
 * In an exact run, such a step has the guard `key`, which changes none of this, but stops the
 * attempts once the provider may have forgotten the key.
 */
import { isDeclined } from '../../../calls/non-retryable-error.ts';
import { ABANDONED_EFFECT, KEYLESS_EFFECT, UNDECLARED_EFFECT } from '../../doubts.ts';
import type { JournalEntry, KeyUse } from '../../records.ts';
import { storedError, withUnknownOutcome } from '../../stored-error.ts';
import type { StepOutcome } from '../attempts/attempt-types.ts';
import { isForeignEntity } from '../calls/call-results.ts';
import type { GuardKind } from './step-guard.ts';

export interface StepFacts {
  readonly type: 'step' | 'tx';
  readonly hasUndo: boolean;
  readonly isIrreversible: boolean;
  /** An earlier owner has stored the step as in doubt. */
  readonly wasInDoubt: boolean;
  readonly isStrict: boolean;
  readonly isExact: boolean;
}

export interface StepRisk extends StepFacts {
  /** The code declares an effect outside of the database, or the journal suspects one. */
  readonly hasEffect: boolean;
  readonly guard: GuardKind | null;
}

/** A transaction gets no guard: the database knows its outcome. */
export function riskOf({ type, hasUndo, isIrreversible, wasInDoubt, isStrict, isExact }: StepFacts): StepRisk {
  const hasEffect = isIrreversible || (type === 'step' && (hasUndo || wasInDoubt));
  // In a rolling deploy, a step in doubt may come to an owner that is not strict yet.
  isStrict ||= wasInDoubt;
  const isGuarded = (hasEffect && isStrict) || (isExact && type === 'step');
  const guard = !isGuarded ? null : hasEffect ? 'outcome' : 'key';
  return { type, hasUndo, isIrreversible, wasInDoubt, isStrict, isExact, hasEffect, guard };
}

/** The function that has called a step. `gone`: the run is cancelled, or has given the step up. */
export interface StepCaller {
  readonly isInner: boolean;
  readonly isGone: boolean;
}

export interface StepEnd {
  /** Advice for the warning about an unknown outcome; '' for the usual advice. Null for none. */
  readonly warning: string | null;
  /** The step has no undo, and may have taken effect. See uncaught-doubts.ts. */
  readonly isInDoubt: boolean;
  /** The flow would take the error for a refusal, so the run is held, and the step stays open. */
  readonly isBug: boolean;
}

const SUCCESS: StepEnd = { warning: null, isInDoubt: false, isBug: false };

export function endOf(risk: StepRisk, outcome: StepOutcome, { isInner, isGone }: StepCaller): StepEnd {
  if (!('error' in outcome)) return SUCCESS;
  const isDoubted = risk.type === 'step' && !risk.hasUndo && outcome.mayHaveEffect === true;
  const hasLostResult = risk.guard === 'outcome' && outcome.unstored !== undefined;
  return {
    warning: risk.hasEffect && !isGone ? warningOfEffect(risk, outcome) : warningOf(risk, outcome, isDoubted, isGone),
    isInDoubt: isDoubted && !isInner,
    isBug: (hasLostResult || (risk.isStrict && isForeignEntity(outcome.error))) && !isInner && !isGone,
  };
}

function warningOfEffect(risk: StepRisk, outcome: StepOutcome & { readonly error: unknown }): string | null {
  if (outcome.unstored === undefined && (outcome.isSettled || isDeclined(outcome.error))) return null;
  return risk.type === 'step' && risk.hasUndo && !risk.isStrict && outcome.mayHaveEffect !== true ? KEYLESS_EFFECT : '';
}

function warningOf(risk: StepRisk, { isSettled }: StepOutcome, isDoubted: boolean, isGone: boolean): string | null {
  if (!isDoubted && (!risk.isIrreversible || isSettled)) return null;
  return isGone ? ABANDONED_EFFECT : UNDECLARED_EFFECT;
}

export interface UndoFacts {
  /** The step is a transaction that has certainly not been committed. */
  readonly isRolledBack: boolean;
  /** An operator has asked the provider before `settle`, so the undo needs no repetition. */
  readonly isAnswered: boolean;
  /** Of a guard of the outcome. */
  readonly keyUse: KeyUse | undefined;
  readonly isInDoubt: boolean;
  /** The step has waited for another run. */
  readonly hasChild: boolean;
}

/** Returns the fields of an ended step's entry that a later undo or repetition needs. */
export function undoFields(risk: StepRisk, outcome: StepOutcome, facts: UndoFacts): Partial<JournalEntry> {
  // A repetition also brings a result that could not be stored.
  const isKnown = risk.type === 'tx' || ((outcome.isSettled || facts.isAnswered) && outcome.unstored === undefined);
  const undo = !risk.hasUndo || ('error' in outcome && facts.isRolledBack) ? null : isKnown ? 'open' : 'unknown';
  return {
    ...(undo !== null && { undo }),
    ...((undo === 'unknown' || 'error' in outcome) && facts.keyUse),
    ...(facts.isInDoubt && { isInDoubt: true }),
    ...(undo === 'unknown' && facts.hasChild && { hasChild: true }),
  };
}

/**
 * Returns the entry of a step that has failed with `cause`, or whose result has no room. After a
 * cancel, the function still gets a result, since its undos may depend on it, but no error.
 */
export function failedEntry(
  fields: JournalEntry,
  outcome: StepOutcome,
  cause: unknown,
  isCancelled: boolean,
): JournalEntry {
  const error = storedError(cause);
  // The undo needs the result that the journal lacks.
  const needsRepetition = 'value' in outcome && fields.type === 'step' && fields.undo !== undefined;
  return {
    ...fields,
    error: fields.type === 'tx' || outcome.isSettled ? error : withUnknownOutcome(error),
    ...(isCancelled && { isWithheld: true }),
    ...(needsRepetition && { undo: 'unknown' }),
  };
}
