/**
 * Checks a history against a model. It drops irrelevant operations, divides the history into parts,
 * checks each part by a search or by rules of the model, and reports the result.
 */
import { KvorumError } from '../errors.ts';
import type { HistoryOperation } from './history.ts';
import { Budget, type BudgetOptions, type Model, type Order, type Verdict } from './model.ts';
import { MODELS, type ModelName } from './models.ts';
import { checkRecord, recordError } from './record.ts';

/** Options of `check`. */
export interface CheckOptions {
  /** Name of a model in MODELS, or a model of your own. */
  readonly model: ModelName | Model;
  /**
   * Initial value of every key; the model determines what it may be. Default null: the keys are
   * absent.
   */
  readonly init?: unknown;
  readonly budget?: BudgetOptions | undefined;
}

/** A part that is not ok: one key, or the whole history for models that check all keys together. */
export interface FailedPart {
  /** Null for the whole history. */
  readonly key: string | null;
  readonly verdict: Exclude<Verdict, 'ok'>;
  readonly reason: string;
  /** All operations of the part that were checked, by call. */
  readonly operations: readonly HistoryOperation[];
  /** Operations that could not be placed, or that contradict each other. */
  readonly culprits: readonly HistoryOperation[];
  /** The longest orders found, at most four, which end in different states. */
  readonly orders: readonly Order[];
}

/** Verdict of `check` on a whole history, with the parts that have failed. */
export interface CheckResult {
  /** `bad` if a part is bad, otherwise `unknown` if one is. Only `ok` has passed. */
  readonly verdict: Verdict;
  readonly model: string;
  /** Reason of the first failed part; null if ok. */
  readonly reason: string | null;
  /** Number of operations in the history. */
  readonly operations: number;
  /** Number of configurations visited. */
  readonly steps: number;
  /** Failed parts, bad ones first. */
  readonly parts: readonly FailedPart[];
}

/**
 * Checks a history. Throws ERR_INVALID_ARGUMENT if the history or the options are malformed
 * (`details.problem`, see RecordProblem).
 *
 * @example
 * const result = check(history, { model: 'kv', budget: { maxSteps: 1_000_000 } });
 * if (result.verdict !== 'ok') throw new Error(result.reason ?? result.verdict);
 */
export function check(history: readonly HistoryOperation[], options: CheckOptions): CheckResult {
  const model = typeof options.model === 'string' ? modelNamed(options.model) : options.model;
  checkRecord(history);
  const budget = new Budget(options.budget);
  const parts: FailedPart[] = [];
  for (const [key, operations] of divide(history, model)) {
    const finding = model.check(operations, options.init ?? null, budget);
    if (finding.verdict === 'ok') continue;
    const { verdict, culprits, orders } = finding;
    parts.push({ key, verdict, reason: finding.reason ?? verdict, operations, culprits, orders });
  }
  parts.sort((a, b) => Number(a.verdict === 'unknown') - Number(b.verdict === 'unknown'));
  return {
    verdict: parts[0]?.verdict ?? 'ok',
    model: model.name,
    reason: parts[0]?.reason ?? null,
    operations: history.length,
    steps: budget.steps,
    parts,
  };
}

/** Returns whether `MODELS` has a model of this name. */
export function isModelName(name: string): name is ModelName {
  return Object.hasOwn(MODELS, name);
}

function modelNamed(name: string): Model {
  if (isModelName(name)) return MODELS[name];
  throw new KvorumError(
    'ERR_INVALID_ARGUMENT',
    `there is no model ${name}; there are ${Object.keys(MODELS).join(', ')}`,
  );
}

/**
 * Returns the parts, smallest first, so that errors that are cheap to find are found before the
 * budget is used up.
 */
function divide(history: readonly HistoryOperation[], model: Model): [string | null, HistoryOperation[]][] {
  const parts = new Map<string | null, HistoryOperation[]>();
  history.forEach((operation, index) => {
    const refusal = model.refuse(operation);
    if (refusal !== null) throw recordError('not-of-model', `${refusal} (model ${model.name})`, { index });
    // The operation certainly did not happen.
    if (operation.fail === true && !model.keepsFailed) return;
    const key = model.byKey ? operation.key : null;
    parts.getOrInsert(key, []).push(operation);
  });
  for (const part of parts.values()) part.sort((a, b) => a.call - b.call);
  return [...parts].sort(([, a], [, b]) => a.length - b.length);
}
