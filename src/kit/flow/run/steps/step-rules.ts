/**
 * Decides whether the outcome of a step is unknown, and whether the step may then be repeated.
 * Pure: step-guard.ts has the facts, and acts. An undo follows the same rules.
 *
 * Suppose that a bank books a charge, and the response is lost. A flow that got this error could
 * charge another card, and a refund now could overtake the charge. So the step is repeated with its
 * key, until it succeeds or is refused. But a repetition is a second charge if the step has sent no
 * key, or if the bank has forgotten it. An operator decides in those cases.
 */
import type { Evidence, StepEntry } from '../../stored/journal-entry.ts';
import type { UnknownOutcomeStop } from '../../stop/run-stop.ts';
import type { Verdict } from '../attempts/attempt-verdict.ts';

/** Time for which a provider is trusted to know an idempotency key. Many keep it for a day. */
export const KEY_MS = 23 * 3_600_000;
export const DEFAULT_ATTEMPTS = 10;

/** Options of a step or undo that decide whether it may be repeated. */
export interface RepeatRules {
  /**
   * - `declared`: it has an undo, is irreversible, or is an undo.
   * - `possible`: it is guarded once it uses its key, or if an earlier owner has left it open.
   * - `none`: it is optional, or a transaction, whose outcome the database knows.
   */
  readonly effect: 'declared' | 'possible' | 'none';
  /** Options `attempts` and `retryFor`, if the code has them. */
  readonly attempts: number | undefined;
  readonly retryForMs: number | undefined;
}

/** An attempt that has thrown. */
export interface FailureFacts {
  readonly verdict: Verdict;
  readonly hasUsedKey: boolean;
  /** A breaker, a limit or an outage of the database has kept the function from its work. */
  readonly isUnavailable: boolean;
}

export const NO_EVIDENCE: Evidence = {};

export function isUnknown(
  { effect }: RepeatRules,
  { hasUsedKey, keylessAttempts, hasLostResponse }: Evidence,
): boolean {
  if (effect === 'none') return false;
  return (hasUsedKey ?? hasLostResponse) === true || (effect === 'declared' && keylessAttempts !== undefined);
}

/** Returns the evidence after a failed attempt that does not end the step by a refusal. */
export function evidenceAfter(rules: RepeatRules, before: Evidence, failure: FailureFacts): Evidence {
  const { verdict, isUnavailable } = failure;
  if (verdict === 'waited') return before;
  if (verdict === 'rolled back') return NO_EVIDENCE;
  const { hasUsedKey = failure.hasUsedKey, keylessAttempts = 0 } = before;
  // A payment may have been made before the outage, but other steps must survive an outage.
  const counted = keylessAttempts + (isUnavailable && rules.effect !== 'declared' ? 0 : 1);
  const after: Evidence = hasUsedKey ? { hasUsedKey } : { keylessAttempts: counted };
  const isLost = before.hasLostResponse === true || (verdict === 'lost' && isUnknown(rules, after));
  return isLost ? { ...after, hasLostResponse: true } : after;
}

/** Returns why a step with an unknown outcome must not be repeated. `ageMs`: since it began. */
export function obstacleOf(rules: RepeatRules, evidence: Evidence, ageMs: number): UnknownOutcomeStop['obstacle'] {
  const { effect, attempts, retryForMs } = rules;
  if (attempts === 1) return 'atMostOnce';
  const byDefault = retryForMs !== undefined ? Infinity : effect === 'declared' ? 1 : DEFAULT_ATTEMPTS;
  if ((evidence.keylessAttempts ?? 0) >= (attempts ?? byDefault)) return 'noKey';
  if (ageMs < (retryForMs ?? KEY_MS)) return undefined;
  return retryForMs === undefined ? 'oldKey' : 'retryFor';
}

/** Whether the entry says that the step has not had its first attempt. */
export function isUnattempted(entry: StepEntry | undefined): boolean {
  return entry?.isPaused === true && entry.at === undefined;
}

/** Returns the stored evidence. `isLeftOpen`: an attempt may have ended without leaving any. */
export function storedEvidence(stored: Evidence | undefined, isLeftOpen: boolean): Evidence {
  if (stored === undefined && !isLeftOpen) return NO_EVIDENCE;
  const { hasUsedKey, keylessAttempts, hasLostResponse = isLeftOpen } = stored ?? {};
  return {
    ...(hasUsedKey ? { hasUsedKey } : keylessAttempts !== undefined && { keylessAttempts }),
    ...(hasLostResponse && { hasLostResponse }),
  };
}
