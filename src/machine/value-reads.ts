/** Tells which stored values the application of an operation may read from the disk. */
import { allSteps } from '../kv/nested/check.ts';
import type { NestedStep, NestedTxn } from '../kv/nested/types.ts';
import type { ByteKey, TxnStep, ValueRead } from '../kv/types.ts';
import { hasTrait } from './operations.ts';
import type { Operation } from './types.ts';

/** Includes both branches of a transaction, since earlier entries may change which one runs. */
export function valueReadsOf(operation: Operation): readonly ValueRead[] {
  if (!hasTrait(operation, 'keys')) return [];
  switch (operation.type) {
    case 'put':
    case 'delete':
      // The answer to a failed condition has the current entry.
      return operation.prev || operation.condition !== null ? [ofKey(operation.key)] : [];
    case 'txn':
    case 'shardsTxn':
      return [
        ...operation.compare.flatMap((compare) =>
          compare.target === 'value' || compare.target === 'number' ? [ofKey(compare.key)] : [],
        ),
        ...[...operation.then, ...operation.otherwise].flatMap(ofStep),
      ];
    case 'nestedTxn':
      return [...ofCompares(operation), ...allSteps(operation).flatMap(ofNestedStep)];
    case 'deleteRange':
      return [];
  }
}

function ofKey(key: ByteKey): ValueRead {
  return { start: key, end: `${key}\0` };
}

function ofStep(step: TxnStep): readonly ValueRead[] {
  if (step.type === 'range') return step.keysOnly ? [] : [step];
  if (step.type === 'deleteRange') return [];
  return step.type === 'get' || step.type === 'add' || step.prev ? [ofKey(step.key)] : [];
}

function ofCompares({ compare }: NestedTxn): readonly ValueRead[] {
  return compare.filter(({ target }) => target === 'value');
}

function ofNestedStep(step: NestedStep): readonly ValueRead[] {
  switch (step.type) {
    case 'txn':
      return ofCompares(step);
    case 'put':
      return step.prev || step.keepValue ? [ofKey(step.key)] : [];
    case 'delete':
      return step.prev ? [step] : [];
    case 'range': {
      const { start, end, limit, revision, sortTarget, sortOrder } = step;
      if (step.countOnly || (step.keysOnly && sortTarget !== 'value')) return [];
      const hasFilter = step.minModRevision + step.maxModRevision + step.minCreateRevision + step.maxCreateRevision > 0;
      const takesFirstKeys = sortTarget === 'key' && sortOrder !== 'descend' && !hasFilter;
      return [{ start, end, revision, limit: takesFirstKeys ? limit : 0 }];
    }
  }
}
