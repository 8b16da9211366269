/** Keys that belong to Kvorum itself, such as the registrations of services. */
import { KvorumError } from '../errors.ts';
import { CELL_KEY, deletableRanges } from '../kv/keys.ts';
import type { ByteKey, TxnResponse, TxnStep } from '../kv/types.ts';
import { ACCESS_KEY } from '../machine/access/policy.ts';

export { deletableRanges };

/**
 * Returns a key that a caller may write. Throws ERR_BAD_KEY for the key of the access policy, and
 * for the cell record. `isAsCellsCommand`: the write has the form that `kvorum cells` gives it.
 */
export function writableKey(key: ByteKey, isAsCellsCommand = false): ByteKey {
  if (key === CELL_KEY && !isAsCellsCommand) {
    throw new KvorumError('ERR_BAD_KEY', `${key} tells this cluster which cell it is: change it with \`kvorum cells\``);
  }
  if (key !== ACCESS_KEY) return key;
  throw new KvorumError('ERR_BAD_KEY', `${key} has the access policy: change it with \`kvorum access apply\``);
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
