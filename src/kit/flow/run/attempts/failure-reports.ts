/**
 * FailureReports gives `onError` the first failure of a step at once, and then at most one failure
 * a minute for each name. Otherwise a mistake in a step would show only after its last attempt.
 */
import type { KitContext } from '../../../types.ts';
import type { FailedAttempt } from './attempt-types.ts';

interface AttemptedStep {
  readonly flow: string;
  readonly id: string;
  /** As the journal has it. */
  readonly name: string;
  readonly purpose: 'step' | 'repetition' | 'undo';
  /** Idempotency key. */
  readonly key: string;
}

const INTERVAL_MS = 60_000;
/** Number of names that a flow reports in an interval. Names in loops may contain ids. */
const MAX_NAMES = 20;

export class FailureReports {
  readonly #context: KitContext;
  /** Flow → step or undo → time of its last report, the oldest first. */
  readonly #reportedAt = new Map<string, Map<string, number>>();

  constructor(context: KitContext) {
    this.#context = context;
  }

  /** `attempt`: number of the attempt that has failed. */
  failed({ flow, id, name, purpose, key }: AttemptedStep, failure: FailedAttempt, attempt: number): void {
    // The flow gets the last error. A breaker or limit that refuses a call is no fault of the step.
    if (failure.isLast || !failure.isAttempt) return;
    const what = `${purpose === 'undo' ? 'undo of' : 'step'} ${decodeURIComponent(name)}`;
    if (!this.#takeTurn(flow, what)) return;
    const { environment } = this.#context;
    const nextAttemptAt = Math.ceil(environment.wallNow() + (failure.pauseMs ?? 0));
    const context = { part: `flow ${flow}, ${what}`, key: id, attempt, nextAttemptAt, idempotencyKey: key };
    // An error of `onError` must not become the outcome of the step.
    environment.after(0, () => this.#context.report(failure.error, context));
  }

  #takeTurn(flow: string, what: string): boolean {
    const now = this.#context.environment.now();
    const times = this.#reportedAt.getOrInsert(flow, new Map());
    for (const [name, at] of times) if (now - at >= INTERVAL_MS) times.delete(name);
    if (times.has(what) || times.size >= MAX_NAMES) return false;
    times.set(what, now);
    return true;
  }
}
