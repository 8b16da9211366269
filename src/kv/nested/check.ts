/** Checks a nested transaction whatever the state: its size, and the keys that it writes twice. */
import { bisect } from '../../base/bisect.ts';
import type { ByteKey, KeyRange } from '../types.ts';
import type { NestedFault, NestedStep, NestedTxn } from './types.ts';

/**
 * Maximum length of the lists of a transaction. An inner transaction has what the longest lists of
 * the outer ones leave, so this also bounds the depth.
 */
export const MAX_NESTED_OPERATIONS = 128;
/** Maximum number of conditions and steps of all levels together. It bounds the time of a check. */
export const MAX_TOTAL_OPERATIONS = 10_000;

export const FAULT_MESSAGES: { readonly [K in NestedFault]: string } = {
  tooManyOperations:
    `a transaction has at most ${MAX_NESTED_OPERATIONS} operations on each path, ` +
    `and ${MAX_TOTAL_OPERATIONS} in all`,
  duplicateKey: 'a transaction puts a key that it also puts or deletes elsewhere',
  keyNotFound: 'a put keeps the value or the lease of a key that does not exist',
};

/** Returns the reason why a transaction is invalid; null if it is valid. */
export function faultOfNested(txn: NestedTxn): NestedFault | null {
  if (hasTooManyOperations(txn)) return 'tooManyOperations';
  return hasConflict(txn.then) || hasConflict(txn.otherwise) ? 'duplicateKey' : null;
}

function hasConflict(steps: readonly NestedStep[]): boolean {
  // Most branches have a single write, and need no sets of keys.
  let writes = 0;
  for (const { type } of steps) if (type !== 'range') writes += type === 'txn' ? Infinity : 1;
  return writes > 1 && writesOf(steps) === null;
}

export function hasTooManyOperations(txn: NestedTxn): boolean {
  return countOperations(txn, MAX_NESTED_OPERATIONS) > MAX_TOTAL_OPERATIONS;
}

/** Returns infinity if a list is longer than `allowed`. */
function countOperations({ compare, then, otherwise }: NestedTxn, allowed: number): number {
  const longest = Math.max(compare.length, then.length, otherwise.length);
  if (longest > allowed) return Number.POSITIVE_INFINITY;
  return compare.length + countSteps(then, allowed - longest) + countSteps(otherwise, allowed - longest);
}

function countSteps(steps: readonly NestedStep[], allowed: number): number {
  let count = steps.length;
  for (const step of steps) if (step.type === 'txn') count += countOperations(step, allowed);
  return count;
}

interface Writes {
  readonly puts: ReadonlySet<ByteKey>;
  readonly deletes: readonly KeyRange[];
}

/**
 * Returns the writes that a branch can make; null if two of them conflict. The two branches of an
 * inner transaction exclude each other, so they may write the same key.
 *
 * The rule is that of etcd, with its two gaps, since programs depend on them. A deletion without an
 * end conflicts with no put. The puts of an inner transaction are not compared with the deletions
 * of a later one. The store writes such a key twice at one revision.
 */
function writesOf(steps: readonly NestedStep[]): Writes | null {
  const deletes: KeyRange[] = steps.filter((step) => step.type === 'delete');
  const puts = new Set<ByteKey>();
  const addPuts = (keys: readonly ByteKey[]): boolean => {
    const expectedSize = puts.size + keys.length;
    for (const key of keys) puts.add(key);
    return puts.size === expectedSize && !conflicts(deletes, keys);
  };
  for (const step of steps) {
    if (step.type !== 'txn') continue;
    const [then, otherwise] = [writesOf(step.then), writesOf(step.otherwise)];
    if (then === null || otherwise === null) return null;
    if (!addPuts([...new Set([...then.puts, ...otherwise.puts])])) return null;
    deletes.push(...then.deletes, ...otherwise.deletes);
  }
  return addPuts(steps.filter((step) => step.type === 'put').map(({ key }) => key)) ? { puts, deletes } : null;
}

/** Searches the sorted keys: comparing each pair would take 0.3 s for the largest transaction. */
function conflicts(deletes: readonly KeyRange[], keys: readonly ByteKey[]): boolean {
  if (deletes.length === 0 || keys.length === 0) return false;
  const sorted = keys.toSorted();
  return deletes.some(({ start, end }) => {
    const first = sorted[bisect(0, sorted.length, (at) => sorted[at]! < start)];
    return end !== null && first !== undefined && first < end;
  });
}

/** Returns the steps of both branches and of all levels, inner transactions included. */
export function allSteps(txn: NestedTxn, steps: NestedStep[] = []): readonly NestedStep[] {
  for (const step of [...txn.then, ...txn.otherwise]) {
    steps.push(step);
    if (step.type === 'txn') allSteps(step, steps);
  }
  return steps;
}

/** Whether no branch of any level has a write. */
export function isReadOnly({ then, otherwise }: NestedTxn): boolean {
  return then.every(isRead) && otherwise.every(isRead);
}

function isRead(step: NestedStep): boolean {
  return step.type === 'range' || (step.type === 'txn' && isReadOnly(step));
}
