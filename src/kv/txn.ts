/**
 * Checks of a transaction before any write: whether it is well-formed, which branch it takes, and
 * how large its result can be.
 */
import { bisect } from '../base/bisect.ts';
import { compareBytes } from '../base/bytes.ts';
import { storedInteger } from '../base/stored-integer.ts';
import { keyToBytes } from './keys.ts';
import type {
  ByteKey,
  Compare,
  CompareOperator,
  KeyMeta,
  KeyRange,
  KvEntry,
  TxnContext,
  TxnOperation,
  TxnStep,
} from './types.ts';

/** Keys that conditions are evaluated on. */
export interface ComparedKeys {
  meta(key: ByteKey): KeyMeta | null;
  get(key: ByteKey): KvEntry | null;
}

/**
 * Maximum bytes of keys and values in one range of a transaction. The range ends there even if its
 * limit allows more; `count` tells the full number.
 */
export const MAX_TXN_RANGE_BYTES = 256 * 1024;
/**
 * Maximum size of a transaction's result: it must fit a frame between nodes, and is stored to
 * answer retries.
 */
export const MAX_TXN_ANSWER_BYTES = 8 * 1024 * 1024;
/** Size counted for each step in a result, besides the returned value. */
const STEP_BYTES = 64;

const DECIMAL = /^[0-9]+$/;

/**
 * Returns the reason why a transaction is invalid whatever the state; null if it is valid.
 *
 * A branch may write a key only once. Two puts, or a put and a deletion, would be two writes of one
 * key at one revision. A key that is deleted twice is written once, so that is valid.
 */
export function checkTxn(operation: TxnOperation): string | null {
  for (const compare of operation.compare) {
    if (compare.target === 'lease' && compare.value !== null && !DECIMAL.test(compare.value)) {
      return 'A lease is compared with a decimal number, or null';
    }
  }
  return checkBranch(operation.then) ?? checkBranch(operation.otherwise);
}

function checkBranch(steps: readonly TxnStep[]): string | null {
  const puts = new Set<ByteKey>();
  for (const step of steps) {
    if (step.type === 'range' && !(Number.isSafeInteger(step.limit) && step.limit >= 0)) {
      return 'The limit of a range is a whole number';
    }
    if (step.type !== 'put' && step.type !== 'add') continue;
    if (puts.has(step.key)) return 'A transaction puts a key twice';
    puts.add(step.key);
  }
  if (puts.size === 0) return null;
  const sorted = [...puts].sort();
  for (const step of steps) {
    const both =
      step.type === 'delete'
        ? puts.has(step.key)
        : step.type === 'deleteRange' && containsAny(sorted, step.start, step.end);
    if (both) return 'A transaction both puts and deletes a key';
  }
  return null;
}

function containsAny(sorted: readonly ByteKey[], start: ByteKey, end: ByteKey | null): boolean {
  const first = sorted[bisect(0, sorted.length, (at) => sorted[at]! < start)];
  return first !== undefined && (end === null || first < end);
}

export type PlainStep = Exclude<TxnStep, { type: 'add' }>;

/**
 * Replaces each addition by the put of its sum. No earlier step writes that key, so the sum is
 * known before the first write. Returns the first addition that has no safe integer as its sum.
 */
export function withSums(
  steps: readonly TxnStep[],
  keys: ComparedKeys,
): readonly PlainStep[] | { readonly failed: ByteKey; readonly problem: string } {
  if (steps.every((step) => step.type !== 'add')) return steps;
  const plain: PlainStep[] = [];
  for (const step of steps) {
    if (step.type !== 'add') {
      plain.push(step);
      continue;
    }
    const { key, amount } = step;
    const stored = integerOf(key, keys);
    if (stored === null) return { failed: key, problem: 'its value is not a safe integer as JSON' };
    const sum = stored + amount;
    if (!Number.isSafeInteger(sum)) return { failed: key, problem: `${stored} + ${amount} is not a safe integer` };
    const lease = keys.meta(key)?.lease ?? null;
    plain.push({
      type: 'put',
      key,
      value: keyToBytes(String(sum)),
      contentType: 'application/json',
      lease,
      prev: false,
    });
  }
  return plain;
}

function integerOf(key: ByteKey, keys: ComparedKeys): number | null {
  return storedInteger(keys.get(key)?.value);
}

/**
 * Upper bound of the bytes that the steps return. Ranges have a limit of their own. A value that
 * one step deletes and a later one reads is counted as well. `sizeOf` returns the size of a stored
 * value.
 */
export function resultBytes(steps: readonly PlainStep[], sizeOf: (key: ByteKey) => number): number {
  let bytes = 0;
  const written = new Map<ByteKey, number>();
  for (const step of steps) {
    if (step.type === 'range') bytes += MAX_TXN_RANGE_BYTES;
    else if (step.type === 'get') bytes += step.key.length + (written.get(step.key) ?? sizeOf(step.key)) + STEP_BYTES;
    else if (step.type !== 'deleteRange' && step.prev) bytes += step.key.length + sizeOf(step.key) + STEP_BYTES;
    if (step.type === 'put') written.set(step.key, step.value.length);
  }
  return bytes;
}

/** Arguments of the error for a result above `MAX_TXN_ANSWER_BYTES`. */
export function answerTooLarge(bytes: number) {
  const limit = MAX_TXN_ANSWER_BYTES;
  return [
    'ERR_TOO_LARGE',
    `The answer would have ${bytes} bytes, ${limit} are allowed`,
    { details: { limit } },
  ] as const;
}

export function compareHolds(compare: Exclude<Compare, KeyRange>, keys: ComparedKeys, context: TxnContext): boolean {
  switch (compare.target) {
    case 'version':
    case 'createRevision':
    case 'modRevision':
      return satisfies((keys.meta(compare.key)?.[compare.target] ?? 0) - compare.value, compare.operator);
    case 'lease':
      return satisfies(compareDecimals(keys.meta(compare.key)?.lease ?? '0', compare.value ?? '0'), compare.operator);
    case 'value': {
      const entry = keys.get(compare.key);
      if (entry === null) return compare.operator === '!=';
      return satisfies(compareBytes(entry.value, compare.value), compare.operator);
    }
    case 'number': {
      const number = integerOf(compare.key, keys);
      return number !== null && number >= compare.min && number <= compare.max;
    }
    case 'token':
      return satisfies(context.lockToken(compare.lock) - compare.value, compare.operator);
  }
}

export function satisfies(difference: number, operator: CompareOperator): boolean {
  switch (operator) {
    case '=':
      return difference === 0;
    case '!=':
      return difference !== 0;
    case '<':
      return difference < 0;
    case '>':
      return difference > 0;
  }
}

/** Compares decimal numbers of any length. */
function compareDecimals(a: string, b: string): number {
  const digitsA = a.replace(/^0+/, '');
  const digitsB = b.replace(/^0+/, '');
  if (digitsA.length !== digitsB.length) return digitsA.length - digitsB.length;
  return digitsA === digitsB ? 0 : digitsA < digitsB ? -1 : 1;
}
