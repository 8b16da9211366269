/**
 * StepDoubt keeps a strict run stuck while the outcome of a step is unknown. That concerns steps
 * with an undo, irreversible steps, and those that uncaught-doubts.ts has opened again.
 *
 * Suppose that a bank books a charge, and answers 504 until the attempts are used up. A flow that
 * got this error could charge elsewhere, and nothing would refund the first charge. So the step is
 * repeated with its key, until it succeeds or is refused. Providers forget their keys, and a
 * repetition would then be a second charge. So after `KEY_MS`, an operator decides, whatever
 * has kept the step open for so long.
 */
import { KvorumError } from '../../../errors.ts';
import type { AttemptLimits, OutcomeDoubt } from './attempts.ts';
import type { Journal } from './journal.ts';
import type { FailedRun } from './run-types.ts';

/** Time for which a provider is trusted to know an idempotency key. Many keep it for a day. */
const KEY_MS = 23 * 3_600_000;
const UNKNOWN = 'nobody knows whether the step';
const REPEATED = 'It is repeated until it succeeds or is refused';
const ASK =
  'The provider may have forgotten its key, so ask there. Settle the step if it has taken effect, or else retry it';

type DoubtedRun = Pick<FailedRun, 'earlierReason' | 'journal' | 'now' | 'report' | 'reportUnknown' | 'save'>;

export function isStuckInDoubt({ record }: Journal): boolean {
  return record.stuck?.startsWith(UNKNOWN) === true;
}

export class StepDoubt implements OutcomeDoubt {
  isOpen: boolean;
  readonly #run: DoubtedRun;
  readonly #name: string;
  readonly #keyMs: number;
  readonly #createdAt: number;

  constructor(run: DoubtedRun, name: string, limits: AttemptLimits | undefined) {
    const entry = run.journal.entries.get(name);
    this.#run = run;
    this.#name = name;
    this.#keyMs = Math.max(KEY_MS, limits?.retryForMs ?? 0);
    this.#createdAt = run.now();
    this.isOpen = entry?.isInDoubt === true || entry?.undo === 'unknown';
  }

  get isExpired(): boolean {
    const { entries } = this.#run.journal;
    const { at = this.#createdAt, hasChild } = entries.get(this.#name) ?? {};
    const all = [...entries.values()];
    // After a crash, only the result before the step may tell when the step began.
    const { end = at } = all.find(({ next }) => next?.includes(this.#name)) ?? {};
    if (this.#run.now() < Math.min(at, end) + this.#keyMs) return false;
    // A step that waits for a run or a message is meant to take days, and each deploy repeats it.
    return hasChild !== true && !all.some(({ inStep, order }) => inStep === this.#name && order === undefined);
  }

  get isNamed(): boolean {
    return [this.#run.earlierReason, this.#run.journal.record.stuck].includes(this.#reason);
  }

  get #reason(): string {
    return `${UNKNOWN} ${decodeURIComponent(this.#name)} has taken effect. ${this.isExpired ? ASK : REPEATED}`;
  }

  /** Stores and reports that the run is stuck. */
  show(): void {
    const run = this.#run;
    const { journal } = run;
    const { stuck = '' } = journal.record;
    const reason = this.#reason;
    this.isOpen = true;
    // Of several steps in doubt, each load names the same one that needs an operator.
    const takesOver = reason.endsWith(ASK) && (!stuck.endsWith(ASK) || reason === run.earlierReason);
    if (stuck === reason || (isStuckInDoubt(journal) && !takesOver)) return;
    journal.stick(reason);
    void run.save();
    if (reason === run.earlierReason) return;
    run.reportUnknown(this.#name);
    run.report(new KvorumError('ERR_RUN_STUCK', `the run is stuck: ${reason}`));
  }
}
