/**
 * Holds a strict run whose function ends with the error of a step that may have taken effect.
 *
 * A step without an undo may be a charge, or a mail that the flow can do without. Only the flow
 * knows, so it gets the error. If it does not catch that, a failure would release the goods of a
 * charged order, and a restart would charge under a new key. So the run is held before any undo.
 * A retry or settle opens the step again, and from then on step-guard.ts has it.
 */
import { doubtReason, isDoubtOf, type JournalEntry } from '../../records.ts';
import { valueOf } from '../calls/call-results.ts';
import type { Journal } from '../journal/journal.ts';

/** Depth to which the causes of an error are searched. They may form a cycle. */
const MAX_DEPTH = 5;

/** Errors that a function has got of steps that may have taken effect, and have no undo. */
export class DoubtedErrors {
  /** Names of the steps, by their errors. */
  #steps: Map<unknown, string> | null = null;

  get isEmpty(): boolean {
    return this.#steps === null;
  }

  /** Returns the result of a step for the function, or throws its error. */
  answer(name: string, entry: JournalEntry, cause?: unknown): unknown {
    try {
      return valueOf(name, entry, cause);
    } catch (error) {
      if (entry.isInDoubt === true) (this.#steps ??= new Map()).set(error, name);
      throw error;
    }
  }

  /** Returns the reason to hold a run whose function ends with `error`, or null. */
  reasonOf(journal: Journal, error: unknown, depth = 0): string | null {
    const name = this.#steps?.get(error);
    if (name !== undefined) return doubtReason(decodeURIComponent(name), hasLaterSteps(journal, name));
    if (depth === MAX_DEPTH || !(error instanceof Error)) return null;
    const causes: readonly unknown[] = error instanceof AggregateError ? error.errors : [error.cause];
    return causes.map((cause) => this.reasonOf(journal, cause, depth + 1)).find((reason) => reason !== null) ?? null;
  }
}

/** Returns the name of the step whose error holds the run, or null. */
export function heldStep({ entries, halt }: Journal): string | null {
  if (halt?.state !== 'held') return null;
  return [...entries.keys()].find((name) => isDoubtOf(decodeURIComponent(name), halt.reason)) ?? null;
}

/** A `catch` may have refunded the charge. A retry would then ship the order for nothing. */
export function hasLaterSteps({ entries }: Journal, name: string): boolean {
  const order = entries.get(name)?.order ?? 0;
  return [...entries.values()].some(
    (entry) => entry.type !== 'sleep' && entry.type !== 'message' && isAfter(order, entry),
  );
}

function isAfter(order: number, entry: JournalEntry): boolean {
  return (entry.order ?? 0) > order || (entry.after ?? 0) >= order;
}

/** Takes the outcome of the step back. Only a new call of the function can continue the run. */
export function reopenStep(journal: Journal, name: string): void {
  const { order = 0, begun: _begun, end: _end, next: _next, givenAfter: _place, ...open } = journal.entries.get(name)!;
  // Calls that have followed the error, as in a `catch`, need not follow a success.
  for (const [other, entry] of journal.entries) {
    const { follows = -1, givenAfter: _, next = [], ...unplaced } = entry;
    if (!isAfter(order, entry) && follows < order) continue;
    // Only `next` knows a step without an entry.
    const begun = next.filter((step) => !journal.entries.has(step));
    journal.set(other, { ...unplaced, isOptional: true, ...(begun.length > 0 && { next: begun }) });
  }
  journal.set(name, open);
  journal.resume();
}
