/**
 * Finds the step whose error has ended a function, and opens that step again for a retry.
 *
 * Suppose that a payout has been made, and the step that books it fails until its attempts are used
 * up. Only the flow knows whether it can do without that step, so it gets the error. If it does not
 * catch that, the run is held (point-of-no-return.ts), and `retry` continues at the step.
 */
import type { JournalEntry } from '../../stored/journal-entry.ts';
import { valueOf } from '../calls/call-results.ts';
import type { Journal } from '../../stored/journal.ts';

/** Depth to which the causes of an error are searched. They may form a cycle. */
const MAX_DEPTH = 5;

/** Errors that a function has got of its steps. */
export class StepErrors {
  /** Names of the steps, by their errors. */
  #steps: Map<unknown, string> | null = null;

  /** Returns the result of a step for the function, or throws its error. */
  answer(name: string, entry: JournalEntry, cause?: unknown): unknown {
    try {
      return valueOf(name, entry, cause);
    } catch (error) {
      (this.#steps ??= new Map()).set(error, name);
      throw error;
    }
  }

  /** Returns the step that has thrown `error` or one of its causes, or null. */
  stepOf(error: unknown, depth = 0): string | null {
    const name = this.#steps?.get(error);
    if (name !== undefined || depth === MAX_DEPTH || !(error instanceof Error)) return name ?? null;
    const causes: readonly unknown[] = error instanceof AggregateError ? error.errors : [error.cause];
    return causes.map((cause) => this.stepOf(cause, depth + 1)).find((step) => step !== null) ?? null;
  }
}

/**
 * Whether a step or child has begun after the error of this step. A `catch` may have refunded the
 * charge, and a retry would then ship the order for nothing.
 */
export function hasLaterSteps({ entries }: Journal, name: string): boolean {
  const failedAt = entries.get(name)!.order!;
  return [...entries.values()].some(({ order = -1, follows = -1, next = [], isOptional, type }) => {
    // Entries of early releases do not say when their step began.
    const isLaterStep = isOptional === undefined && order > failedAt && (type === 'step' || type === 'tx');
    return isLaterStep || follows >= failedAt || (order >= failedAt && next.length > 0);
  });
}

/** Takes the outcome of the step back. Only a new call of the function can continue the run. */
export function reopenStep(journal: Journal, name: string, now: number): void {
  const { order = 0, ...failed } = journal.step(name)!;
  const {
    begun: _begun,
    end: _end,
    next: _next,
    givenAfter: _place,
    isExhausted: _spent,
    undo: _undo,
    ...open
  } = failed;
  // Calls that have followed the error, as in a `catch`, need not follow a success.
  for (const [other, entry] of journal.entries) {
    const { follows = -1, givenAfter: _, next = [], ...unplaced } = entry;
    if ((entry.order ?? 0) <= order && (entry.after ?? -1) < order && follows < order) continue;
    // Only `next` knows a step without an entry.
    const begun = next.filter((step) => !journal.entries.has(step));
    journal.set(other, { ...unplaced, isOptional: true, ...(begun.length > 0 && { next: begun }) });
  }
  if (open.isInDoubt === true) return journal.set(name, open);
  // The outcome of the attempts so far is known, so the limits of the step begin again. The result
  // that names the step would tell its first start: see `startOfStep`.
  const [other, before] = journal.entries.entries().find(([, { next }]) => next?.includes(name)) ?? [];
  journal.set(name, { ...open, ...(before && { follows: before.order! }), at: now, isPaused: true });
  if (before !== undefined) journal.set(other!, { ...before, next: before.next!.filter((step) => step !== name) });
}
