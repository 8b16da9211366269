/** Runs nested transactions with the node's `txn`, which every feature level has, if that can. */
import type { TxnAnswer, TxnAnswerStep, TxnCompare, TxnRequest, TxnRequestStep } from '../../api/coordination.ts';
import type {
  NestedRange,
  NestedResponse,
  NestedStep,
  NestedTxn,
  NestedTxnAnswer,
  RangeCompare,
} from '../../api/etcd-calls.ts';
import { MAX_PAGE, MAX_TXN_OPERATIONS } from '../../api/limits.ts';
import { ACCESS_KEY } from '../../machine/access/policy.ts';
import { bytesOf, isSingleKey, spanOf, wireIdOf } from './key-values.ts';
import { hasFilters, isInKeyOrder } from './range/selection.ts';
import { answerOfKey } from './range-reader.ts';

/**
 * Returns the request for `txn`; null if `txn` cannot express the transaction.
 *
 * `isBeforeUpgrade` admits two more cases. Leases can be ordered, because none has a negative id
 * yet. A range with a limit can be read; if it ends at 256 KiB, its answer has `more`.
 */
export function flatten(txn: NestedTxn, isBeforeUpgrade: boolean): TxnRequest | null {
  const then = flatBranch(txn.then, isBeforeUpgrade);
  if (then === null) return null;
  const otherwise = flatBranch(txn.otherwise, isBeforeUpgrade);
  if (otherwise === null) return null;
  const compare = txn.compare.flatMap((each) => flatCompare(each, isBeforeUpgrade));
  if (compare.length > MAX_TXN_OPERATIONS) return null;
  return compare.every((each) => each !== null) ? { if: compare, then, else: otherwise } : null;
}

function flatCompare(compare: RangeCompare, isBeforeUpgrade: boolean): readonly (TxnCompare | null)[] {
  if (!isSingleKey(compare) || compare.start === ACCESS_KEY) return [null];
  const { start, end: _, ...condition } = compare;
  const key = bytesOf(start);
  const flat = { key, ...condition };
  // In etcd, no condition on the value of a missing key holds.
  if (flat.target === 'value' && flat.operator === '!=') {
    return [flat, { key, target: 'version', operator: '>', value: 0 }];
  }
  if (flat.target === 'lease' && (flat.operator === '<' || flat.operator === '>')) {
    return [isBeforeUpgrade && wireIdOf(flat.value ?? '0') >= 0n ? flat : null];
  }
  return [flat];
}

function flatBranch(steps: readonly NestedStep[], isBeforeUpgrade: boolean): readonly TxnRequestStep[] | null {
  const flat: TxnRequestStep[] = [];
  let entries = 0;
  for (const step of steps) {
    const converted = flatStep(step, isBeforeUpgrade);
    if (converted === null) return null;
    if ('range' in converted) entries += converted.range.limit!;
    flat.push(converted);
  }
  return entries <= MAX_PAGE && !putsIntoOpenDeletion(steps) ? flat : null;
}

/** etcd lets a branch put a key that a deletion without an end covers. `txn` refuses this. */
function putsIntoOpenDeletion(steps: readonly NestedStep[]): boolean {
  return steps.some(
    (open) =>
      open.type === 'delete' &&
      open.end === null &&
      steps.some((step) => step.type === 'put' && step.key >= open.start),
  );
}

function flatStep(step: NestedStep, isBeforeUpgrade: boolean): TxnRequestStep | null {
  if (step.type === 'txn') return null;
  if (step.type === 'put') {
    const { key, value, lease, prev, keepValue, keepLease } = step;
    return keepValue || keepLease ? null : { put: { key: bytesOf(key), value, lease: lease ?? undefined, prev } };
  }
  const key = isSingleKey(step) && step.start !== ACCESS_KEY ? bytesOf(step.start) : null;
  if (step.type === 'delete') {
    if (key !== null) return { delete: { key, prev: step.prev } };
    return step.prev ? null : { delete: spanOf(step) };
  }
  if (step.revision !== 0) return null;
  if (key !== null) return { get: { key } };
  return isBeforeUpgrade ? flatRange(step) : null;
}

function flatRange(step: NestedRange): TxnRequestStep | null {
  if (step.countOnly) return { range: { ...spanOf(step), limit: 1, keysOnly: true } };
  if (step.limit === 0 || hasFilters(step) || !isInKeyOrder(step)) return null;
  return { range: { ...spanOf(step), limit: step.limit, keysOnly: step.keysOnly } };
}

/** Returns the answer that `nestedTxn` would have given. */
export function nestedAnswerOf(txn: NestedTxn, { revision, succeeded, responses }: TxnAnswer): NestedTxnAnswer {
  const steps = succeeded ? txn.then : txn.otherwise;
  const firstWrite = responses.findIndex((each) => 'put' in each || ('delete' in each && each.delete.deleted > 0));
  return {
    revision,
    succeeded,
    responses: responses.map((each, at) => responseOf(steps[at]!, each, at < firstWrite ? revision - 1 : revision)),
  };
}

function responseOf(step: NestedStep, response: TxnAnswerStep, revision: number): NestedResponse {
  if ('put' in response) return { type: 'put', revision, prev: response.put.prev ?? null };
  if ('delete' in response) {
    const { deleted, prev = null } = response.delete;
    return { type: 'delete', revision, deleted, prev: prev === null ? [] : [prev] };
  }
  const range = step as NestedRange;
  if ('get' in response) return { type: 'range', ...answerOfKey(range, response.get, revision) };
  const { entries, count } = response.range;
  if (range.countOnly) return { type: 'range', revision, entries: [], count, more: false };
  return { type: 'range', revision, entries, count, more: entries.length < count };
}
