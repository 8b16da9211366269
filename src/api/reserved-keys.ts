/** Keys that belong to Kvorum itself, such as the registrations of services. */
import { KvorumError } from '../errors.ts';
import type { ByteKey, KeyRange, TxnResponse, TxnStep } from '../kv/types.ts';
import { ACCESS_KEY } from '../machine/access/policy.ts';

const START = '_kvorum/';
/** First key after all keys that begin with START. */
const END = '_kvorum0';

/** Returns a key that a caller may write. Throws ERR_BAD_KEY for the key of the access policy. */
export function writableKey(key: ByteKey): ByteKey {
  if (key !== ACCESS_KEY) return key;
  throw new KvorumError('ERR_BAD_KEY', `${key} has the access policy: change it with \`kvorum access apply\``);
}

/**
 * Parts of a range that a delete may touch. A range within `_kvorum/` names the reserved keys and
 * stays as it is. Reserved keys are cut out of any other range.
 */
export function deletableRanges(range: KeyRange): readonly KeyRange[] {
  const { start, end } = range;
  const isDisjoint = start >= END || (end !== null && end <= START);
  const isWithin = start >= START && end !== null && end <= END;
  if (isDisjoint || isWithin) return [range];
  const parts: KeyRange[] = [];
  if (start < START) parts.push({ start, end: START });
  if (end === null || end > END) parts.push({ start: END, end });
  return parts;
}

/** Transaction steps after each range delete was split into the parts that it may touch. */
export interface ExpandedSteps {
  readonly steps: readonly TxnStep[];
  /** For each requested step, the number of steps that replace it. */
  readonly counts: readonly number[];
}

export function expandDeletes(asked: readonly TxnStep[]): ExpandedSteps {
  const expanded = asked.map((step) =>
    step.type === 'deleteRange' ? deletableRanges(step).map((range) => ({ ...step, ...range })) : [step],
  );
  return { steps: expanded.flat(), counts: expanded.map(({ length }) => length) };
}

/** Responses to the requested steps: the responses to the parts of a split delete are merged. */
export function mergeDeletes(responses: readonly TxnResponse[], counts: readonly number[]): readonly TxnResponse[] {
  let next = 0;
  return counts.map((count) => {
    const [first, second] = responses.slice(next, (next += count)) as [TxnResponse, TxnResponse?];
    return first.type === 'delete' && second?.type === 'delete'
      ? { ...first, deleted: first.deleted + second.deleted }
      : first;
  });
}
