/**
 * Increments with a unique id each, so that one that was applied twice cannot be mistaken for two.
 * - `add` has a unique number as input, and the sum or null as output; `read` returns the sum: the
 *   model `counter`.
 * - `append` has a unique id as input; `read` returns all ids: the model `append-list`.
 *
 * Both models imply that the final counter is the sum of the acknowledged increments and of some
 * without an answer. This file counts that again in a simple way, because users ask for it.
 */
import { MODELS, type Finding, type Model, type Operation } from '../../../../src/checker/index.ts';

const { counter, 'append-list': appendList } = MODELS;

export const once: Model = {
  name: 'once',
  byKey: true,
  refuse: (operation) => (isList(operation) ? appendList : counter).refuse(operation),
  check: (operations, init, budget) => {
    const wrong = wrongTally(operations);
    if (wrong !== null) return wrong;
    return (operations.some(isList) ? appendList : counter).check(operations, init, budget);
  },
};

export interface Tally {
  readonly acknowledged: number;
  readonly unknown: number;
  /** Number of unanswered increments that were applied; null if there was no final read. */
  readonly made: number | null;
}

/** Counts the increments of one key by the last read. */
export function tallyOf(operations: readonly Operation[]): Tally {
  const isWrite = ({ op, fail }: Operation): boolean => op !== 'read' && fail !== true;
  const acknowledged = operations.filter((operation) => isWrite(operation) && operation.return !== null);
  const unknown = operations.filter((operation) => isWrite(operation) && operation.return === null);
  const last = lastRead(operations);
  return {
    acknowledged: acknowledged.length,
    unknown: unknown.length,
    made: last && madeOf(last, acknowledged, unknown),
  };
}

function madeOf(
  { output }: Operation,
  acknowledged: readonly Operation[],
  unknown: readonly Operation[],
): number | null {
  if (Array.isArray(output)) return output.length - acknowledged.length;
  const amount = ({ input }: Operation): number => Number(input);
  const rest = Number(output) - acknowledged.reduce((sum, operation) => sum + amount(operation), 0);
  return subset(rest, unknown.map(amount));
}

/**
 * Number of amounts that add up to the sum; -1 if none do. The search is small, because a key with
 * many unknown operations is no longer used.
 */
function subset(sum: number, amounts: readonly number[]): number {
  const [first, ...rest] = amounts;
  if (sum === 0) return 0;
  if (first === undefined || sum < 0) return -1;
  const without = subset(sum, rest);
  if (without >= 0) return without;
  const others = subset(sum - first, rest);
  return others < 0 ? -1 : others + 1;
}

function wrongTally(operations: readonly Operation[]): Finding | null {
  const last = lastRead(operations);
  // The read may or may not include operations that were under way at the time.
  if (last === null || operations.some((one) => one.op !== 'read' && one.return !== null && one.return >= last.call)) {
    return null;
  }
  const { acknowledged, unknown, made } = tallyOf(operations);
  if (made === null || (made >= 0 && made <= unknown)) return null;
  const reason = `in the end it is ${JSON.stringify(last.output)}, which is not what was acknowledged (${acknowledged}) and some of what was not answered (${unknown})`;
  return { verdict: 'bad', reason, culprits: [last], orders: [] };
}

function lastRead(operations: readonly Operation[]): Operation | null {
  const reads = operations.filter(({ op, return: returned }) => op === 'read' && returned !== null);
  return reads.reduce<Operation | null>((last, read) => (last === null || read.call > last.call ? read : last), null);
}

function isList({ op, output }: Operation): boolean {
  return op === 'append' || (op === 'read' && Array.isArray(output));
}
