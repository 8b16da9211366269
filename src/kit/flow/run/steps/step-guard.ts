/**
 * StepGuard keeps a strict run stuck while the outcome of a step is unknown. That concerns steps
 * with an undo, irreversible steps, and those that uncaught-doubts.ts has opened again. `riskOf` of
 * step-rules.ts chooses the guard of a step.
 *
 * Suppose that a bank books a charge, and answers 504 until the attempts are used up. A flow that
 * got this error could charge elsewhere, and nothing would refund the first charge. So the step is
 * repeated with its key, until it succeeds or is refused. Providers forget their keys, and a
 * repetition would then be a second charge. So after `KEY_MS`, an operator decides, whatever
 * has kept the step open for so long.
 *
 * If the step has not used its key, the bank cannot recognize a repetition at all. Such a step gets
 * only the attempts that its options allow, counted over all owners and including the repetition
 * before its undo. Then an operator decides, too. But a `maxPause` beside `attempts: 1` can only
 * describe repetitions, and programs of 0.6.0 ask for them in this way in steps with an undo.
 *
 * An exact run makes neither that exception, nor one for steps that wait. It also stops all other
 * steps after `KEY_MS`, although the flow still gets their errors. And it stops a step that gives
 * its key to a second transaction, since each further attempt would repeat its other effects.
 */
import { KvorumError } from '../../../../errors.ts';
import { KEYLESS, withAdvice, type KeyUse } from '../../records.ts';
import type { Journal } from '../journal/journal.ts';

/** Time for which a provider is trusted to know an idempotency key. Many keep it for a day. */
const KEY_MS = 23 * 3_600_000;
/** Time by which a pause may end late. */
const TIMER_DELAY_MS = 1000;
const UNKNOWN = 'nobody knows whether the step';
const REPEATED = 'It is repeated until it succeeds or is refused';
const REPEATED_KEYLESS = `${REPEATED}, although it has used no idempotency key. To prevent that, remove its maxPause`;
/** Ends each reason that asks an operator, also `KEYLESS`. */
const ASK = 'Settle the step if it has taken effect, or else retry it';
const FORGOTTEN = `The provider may have forgotten its key, so ask there. ${ASK}`;
const REUSED =
  'It has given its key to a second transaction, which has had no effect. Deploy code that gives each further ' +
  'transaction a key of its own, but keep the key of the first. A retry repeats the first transaction once its ' +
  `record has expired, by default after 24 hours, and a provider may have forgotten the key too. ${ASK}`;

/**
 * - `outcome`: the flow gets the error of the step only once that is settled.
 * - `key`: the flow gets any error, but the step is not repeated once its key is too old.
 */
export type GuardKind = 'outcome' | 'key';

/** See `FailedRun`. */
interface GuardedRun {
  readonly earlierReason: string | undefined;
  readonly isExact: boolean;
  readonly journal: Journal;
  now(): number;
  report(error: unknown): void;
  reportUnknown(step: string): void;
  save(): Promise<boolean>;
}

interface GuardedStep {
  readonly attempts: number;
  readonly isIrreversible?: boolean;
  readonly limits?: Readonly<Record<'maxPauseMs' | 'retryForMs', number | undefined>> | undefined;
}

/** With a long `retryFor`, a step declares that its provider keeps the key for that long. */
export function keyLifetimeMs(retryForMs = 0): number {
  return Math.max(KEY_MS, retryForMs);
}

/** Returns the time at which any owner first began a step. `ownStart`: when this owner began it. */
export function startOfStep({ entries }: Journal, name: string, ownStart: number): number {
  const { at = ownStart } = entries.get(name) ?? {};
  // After a crash, only the result before the step may tell when the step began.
  const { end = at } = [...entries.values()].find(({ next }) => next?.includes(name)) ?? {};
  return Math.min(at, end);
}

export function isStuckInDoubt({ record }: Journal): boolean {
  return record.stuck?.startsWith(UNKNOWN) === true;
}

export class StepGuard {
  readonly kind: GuardKind;
  #isInDoubt: boolean;
  readonly #run: GuardedRun;
  readonly #name: string;
  readonly #asksForRepetitions: boolean;
  readonly #attempts: number;
  readonly #retryForMs: number | undefined;
  readonly #createdAt: number;
  #keyUse: KeyUse;
  #hasReusedKey: boolean;
  readonly #outer: string | undefined;

  /** `outer`: the step whose running attempt has called this step. */
  constructor(kind: GuardKind, run: GuardedRun, name: string, step: GuardedStep, outer?: string) {
    const { attempts, isIrreversible, limits } = step;
    const entry = run.journal.entries.get(name);
    this.kind = kind;
    this.#run = run;
    this.#name = name;
    this.#outer = outer;
    this.#hasReusedKey = entry?.hasReusedKey === true;
    this.#asksForRepetitions =
      !run.isExact && attempts === 1 && limits?.maxPauseMs !== undefined && isIrreversible !== true;
    this.#attempts = this.#asksForRepetitions ? Infinity : attempts;
    this.#retryForMs = limits?.retryForMs;
    const { hasUsedKey, keylessAttempts } = entry ?? {};
    this.#keyUse = hasUsedKey ? { hasUsedKey } : { ...(keylessAttempts !== undefined && { keylessAttempts }) };
    this.#createdAt = run.now();
    this.#isInDoubt = entry?.isInDoubt === true || entry?.undo === 'unknown';
  }

  /** This guard if it watches the outcome. */
  get ofOutcome(): StepGuard | undefined {
    return this.kind === 'outcome' ? this : undefined;
  }

  /** The attempts are used up, and the outcome is unknown. */
  get isInDoubt(): boolean {
    return this.#isInDoubt;
  }

  beginDoubt(): void {
    this.#isInDoubt = true;
  }

  /** A second transaction with the key of the step throws, and the guard then stops the step. */
  get refusesReusedKey(): boolean {
    return this.#run.isExact;
  }

  /** Fields for the entry of the step, from which the next owner continues. */
  get keyUse(): KeyUse {
    return this.#hasReusedKey ? { ...this.#keyUse, hasReusedKey: true } : this.#keyUse;
  }

  noteFailure(hasReusedKey: boolean): void {
    this.#hasReusedKey = hasReusedKey;
  }

  /** Attempts have ended, and none has used the idempotency key. */
  get isKeyless(): boolean {
    return this.#keyUse.keylessAttempts !== undefined;
  }

  /** Only `attempts: 1` forbids repetitions. Other steps must survive an outage of the database. */
  get countsOutages(): boolean {
    return this.#attempts === 1 && this.#keyUse.hasUsedKey !== true;
  }

  countAttempt(isKeyUsed: boolean): void {
    const { hasUsedKey = isKeyUsed, keylessAttempts = 0 } = this.#keyUse;
    this.#keyUse = hasUsedKey ? { hasUsedKey } : { keylessAttempts: keylessAttempts + 1 };
  }

  /** Whether a `retryFor` that also limits the age of the key ends within a pause. */
  endsWithin(pauseMs: number): boolean {
    const limitMs = this.#retryForMs ?? 0;
    if (limitMs < KEY_MS) return false;
    const endsAt = startOfStep(this.#run.journal, this.#name, this.#createdAt) + limitMs;
    return this.#run.now() + pauseMs + TIMER_DELAY_MS >= endsAt;
  }

  /** Only an operator may cause a further attempt. */
  get isExpired(): boolean {
    if (this.#hasReusedKey) return true;
    const { journal } = this.#run;
    const limitMs = this.isKeyless ? (this.#retryForMs ?? KEY_MS) : keyLifetimeMs(this.#retryForMs);
    const hasAttempts = (this.#keyUse.keylessAttempts ?? 0) < this.#attempts;
    if (hasAttempts && this.#run.now() < startOfStep(journal, this.#name, this.#createdAt) + limitMs) return false;
    if (this.#run.isExact) return true;
    const { hasChild } = journal.entries.get(this.#name) ?? {};
    const all = [...journal.entries.values()];
    // A step that waits for a run or a message is meant to take days, and each deploy repeats it.
    return hasChild !== true && !all.some(({ inStep, order }) => inStep === this.#name && order === undefined);
  }

  /** The reason of the run has asked the operator about this step, and not about another. */
  get isNamed(): boolean {
    return [this.#run.earlierReason, this.#run.journal.record.stuck].includes(this.#reason);
  }

  get #reason(): string {
    const repeated = this.isKeyless && this.#asksForRepetitions ? REPEATED_KEYLESS : REPEATED;
    const question = this.#hasReusedKey ? REUSED : this.isKeyless ? KEYLESS : FORGOTTEN;
    const sequel = this.isExpired ? question : repeated;
    return `${UNKNOWN} ${decodeURIComponent(this.#name)} has taken effect. ${sequel}`;
  }

  /** Stores and reports that the run is stuck. */
  markStuck(): void {
    const run = this.#run;
    const { journal } = run;
    const { stuck = '' } = journal.record;
    const reason = this.#reason;
    this.beginDoubt();
    // The outer step has had its retry, and now waits for this step.
    const namesOuter =
      this.#outer !== undefined && stuck.startsWith(`${UNKNOWN} ${decodeURIComponent(this.#outer)} has `);
    // Of several steps in doubt, each load names the same one that needs an operator.
    const takesOver = reason.endsWith(ASK) && (!stuck.endsWith(ASK) || reason === run.earlierReason || namesOuter);
    if (stuck === reason || (isStuckInDoubt(journal) && !takesOver)) return;
    journal.stick(reason);
    void run.save();
    if (reason === run.earlierReason) return;
    run.reportUnknown(this.#name);
    run.report(new KvorumError('ERR_RUN_STUCK', `the run is stuck: ${withAdvice(reason)}`));
  }
}
