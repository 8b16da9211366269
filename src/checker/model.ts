/** Interface between the checker and its models, and the findings of a check. */
import type { HistoryOperation } from './history.ts';

/** `unknown`: the budget was used up before there was a result. It counts as not passed. */
export type Verdict = 'ok' | 'bad' | 'unknown';

/** An order found for some of the operations, and the state at its end. */
export interface Order {
  readonly operations: readonly HistoryOperation[];
  readonly state: string;
}

/** Verdict of a model on one part of a history, with the operations that explain it. */
export interface Finding {
  readonly verdict: Verdict;
  /** A sentence for people; null if ok. */
  readonly reason: string | null;
  /** Operations that could not be placed, or that contradict each other. */
  readonly culprits: readonly HistoryOperation[];
  /**
   * The longest orders found before the search was stuck; empty if the contradiction was found
   * without a search.
   */
  readonly orders: readonly Order[];
}

export const OK: Finding = { verdict: 'ok', reason: null, culprits: [], orders: [] };

export function bad(reason: string, culprits: readonly HistoryOperation[], orders: readonly Order[] = []): Finding {
  return { verdict: 'bad', reason, culprits, orders };
}

/** The behaviour that a history is checked against, such as that of a register or a lock. */
export interface Model {
  readonly name: string;
  /**
   * True if operations on different keys do not affect each other, so that each key is checked
   * alone. Linearizability is local (Herlihy & Wing 1990, §3.3): a history is linearizable exactly
   * if it is for every key.
   */
  readonly byKey: boolean;
  /**
   * Pass operations that certainly failed to `check` too, so that it can detect reads of their
   * effects. Default false.
   */
  readonly keepsFailed?: boolean | undefined;
  /** Returns why the operation does not belong to the model, or null if it does. */
  refuse(operation: HistoryOperation): string | null;
  /**
   * Checks operations in order of call. `refuse` has accepted all of them. Failed ones are included
   * only with `keepsFailed`.
   */
  check(operations: readonly HistoryOperation[], init: unknown, budget: Budget): Finding;
}

/** Limits of the search for an order. A check that reaches a limit has the verdict `unknown`. */
export interface BudgetOptions {
  /**
   * Maximum number of configurations visited, for all parts together. Default 10,000,000, which
   * needs a few hundred MB at worst.
   */
  readonly maxSteps?: number | undefined;
  /**
   * Called from time to time; true ends the search with `unknown`. The checker itself has no clock.
   * Default: no time limit.
   */
  readonly expired?: (() => boolean) | undefined;
}

const DEFAULT_MAX_STEPS = 10_000_000;
const STEPS_BETWEEN_QUESTIONS = 1024;

/** Budget counts the steps of a whole check, for all parts together. */
export class Budget {
  steps = 0;
  #spent = false;
  #nextQuestion = STEPS_BETWEEN_QUESTIONS;
  readonly #maxSteps: number;
  readonly #expired: () => boolean;

  constructor(options: BudgetOptions = {}) {
    this.#maxSteps = options.maxSteps ?? DEFAULT_MAX_STEPS;
    this.#expired = options.expired ?? (() => false);
  }

  /**
   * Returns a separate budget for work that does not affect the verdict, with the same time limit.
   */
  aside(maxSteps: number): Budget {
    return new Budget({ maxSteps, expired: this.#expired });
  }

  /** Counts a step. Returns false if the budget is used up. */
  spend(): boolean {
    if (this.#spent || this.steps >= this.#maxSteps) {
      this.#spent = true;
      return false;
    }
    if (++this.steps >= this.#nextQuestion) {
      this.#nextQuestion = this.steps + STEPS_BETWEEN_QUESTIONS;
      this.#spent = this.#expired();
    }
    return !this.#spent;
  }
}
