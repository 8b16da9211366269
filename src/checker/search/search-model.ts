/** Common part of the models that are checked by the search. */
import type { HistoryOperation } from '../history.ts';
import { bad, OK, type Budget, type Finding } from '../model.ts';
import { search, type Machine, type SearchResult } from './search.ts';
import { operationText } from '../words.ts';

/** Maximum number of steps to find a better explanation of a verdict that is already certain. */
const MAX_EXPLANATION_STEPS = 200_000;

export function checkBySearch(operations: readonly HistoryOperation[], machine: Machine, budget: Budget): Finding {
  const verdict = search(operations, machine, budget);
  if (verdict.verdict === 'ok') return OK;
  const result = verdict.verdict === 'bad' ? explained(verdict, operations, machine, budget) : verdict;
  const orders = result.orders.map((order) => ({
    operations: pick(operations, order.operations),
    state: machine.describe(order.state),
  }));
  if (result.verdict === 'unknown') {
    const reason = 'the budget was used up before an order was found, or it was certain that there is none';
    return { verdict: 'unknown', reason, culprits: [], orders };
  }
  const culprits = result.stuckAt === null ? [] : pick(operations, [result.stuckAt]);
  const culprit = culprits.map(operationText).join('');
  const states = [...new Set(orders.map((order) => order.state))].join(' or ');
  return bad(
    `no order of the operations has a place for ${culprit}; the longest ones end with ${states}`,
    culprits,
    orders,
  );
}

/**
 * Repeats a failed search without `demand`, for a better explanation. A search that skips dead ends
 * is stuck earlier, at an operation that is not the cause. The search that enters them gets as far
 * as any order can, if it finishes.
 */
function explained(
  first: SearchResult,
  operations: readonly HistoryOperation[],
  machine: Machine,
  budget: Budget,
): SearchResult {
  if (machine.demand === undefined) return first;
  const second = search(operations, machine, budget.aside(MAX_EXPLANATION_STEPS), { useDemand: false });
  return second.verdict === 'bad' ? second : first;
}

function pick(operations: readonly HistoryOperation[], indexes: readonly number[]): HistoryOperation[] {
  return indexes.flatMap((index) => operations[index] ?? []);
}

/** Numbers texts in order of appearance, to form classes of operations. */
export function classNumbers(names: readonly string[]): number[] {
  const numbers = new Map<string, number>();
  return names.map((name) => {
    return numbers.getOrInsertComputed(name, () => numbers.size);
  });
}
