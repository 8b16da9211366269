/** Validates the requests of the KV service in etcd's order, and converts them to nested steps. */
import type {
  NestedDelete,
  NestedPut,
  NestedRange,
  NestedStep,
  NestedTxn,
  RangeCompare,
} from '../../api/etcd-calls.ts';
import { MAX_TXN_OPERATIONS } from '../../api/limits.ts';
import { bytesToKey } from '../../kv/keys.ts';
import type { KeyRange } from '../../kv/types.ts';
import { etcdError } from '../errors.ts';
import type { Message } from '../messages.ts';
import { clamp, optionalLeaseIdOf, rangeOf, writtenKey } from './key-values.ts';

const SORT_TARGETS = {
  KEY: 'key',
  VERSION: 'version',
  CREATE: 'createRevision',
  MOD: 'modRevision',
  VALUE: 'value',
} as const;
const SORT_ORDERS = { NONE: 'none', ASCEND: 'ascend', DESCEND: 'descend' } as const;
const OPERATORS = { EQUAL: '=', NOT_EQUAL: '!=', GREATER: '>', LESS: '<' } as const;
/** Larger than any revision and any version. */
const NEVER_REACHED = Number.MAX_SAFE_INTEGER;

export function rangeStepOf(request: Message<'RangeRequest'>): NestedRange {
  const { start, end } = rangeOf(request);
  const { sortOrder, sortTarget } = request;
  if (typeof sortOrder === 'number' || typeof sortTarget === 'number') {
    throw etcdError('invalidSort');
  }
  const admitsNothing = request.maxModRevision < 0 || request.maxCreateRevision < 0;
  return {
    type: 'range',
    start,
    end,
    limit: clamp(request.limit),
    revision: clamp(request.revision),
    sortTarget: SORT_TARGETS[sortTarget],
    sortOrder: SORT_ORDERS[sortOrder],
    keysOnly: request.keysOnly,
    countOnly: request.countOnly,
    minModRevision: admitsNothing ? NEVER_REACHED : lowerBound(request.minModRevision),
    maxModRevision: clamp(request.maxModRevision),
    minCreateRevision: lowerBound(request.minCreateRevision),
    maxCreateRevision: clamp(request.maxCreateRevision),
  };
}

/** A negative bound admits every key. It stays a filter, because filters change what is sorted. */
function lowerBound(revision: number): number {
  return revision < 0 ? 1 : clamp(revision);
}

export function putStepOf(request: Message<'PutRequest'>): NestedPut {
  const { value, lease, ignoreValue, ignoreLease } = request;
  const key = bytesToKey(writtenKey(request.key));
  if (ignoreValue && value.length > 0) throw etcdError('valueProvided');
  if (ignoreLease && lease !== 0n) throw etcdError('leaseProvided');
  return {
    type: 'put',
    key,
    value,
    lease: optionalLeaseIdOf(lease),
    prev: request.prevKv,
    keepValue: ignoreValue,
    keepLease: ignoreLease,
  };
}

export function deleteStepOf(request: Message<'DeleteRangeRequest'>): NestedDelete {
  if (request.rangeEnd.length === 0) writtenKey(request.key);
  return { type: 'delete', ...rangeOf(request), prev: request.prevKv };
}

/** `allowed`: limit of each list. A nested transaction gets the rest of its parent's limit. */
export function txnOf(request: Message<'TxnRequest'>, allowed = MAX_TXN_OPERATIONS): NestedTxn {
  const { compare, success, failure } = request;
  const rest = allowed - Math.max(compare.length, success.length, failure.length);
  if (rest < 0) throw etcdError('tooManyOperations');
  return {
    compare: compare.map(compareOf),
    then: success.map((operation) => stepOf(operation, rest)),
    otherwise: failure.map((operation) => stepOf(operation, rest)),
  };
}

function stepOf(operation: Message<'RequestOp'>, allowed: number): NestedStep {
  const { requestRange, requestPut, requestDeleteRange, requestTxn } = operation;
  if (requestRange !== undefined) return rangeStepOf(requestRange);
  if (requestPut !== undefined) return putStepOf(requestPut);
  if (requestDeleteRange !== undefined) return deleteStepOf(requestDeleteRange);
  if (requestTxn !== undefined) return { type: 'txn', ...txnOf(requestTxn, allowed) };
  // This is etcd's error for an empty operation.
  throw etcdError('keyNotFound');
}

/**
 * An operand of another target counts as zero. As in etcd, an unknown operator holds, and an
 * unknown target compares as equal.
 */
function compareOf(compare: Message<'Compare'>): RangeCompare {
  const range = rangeOf(compare);
  const { result, target } = compare;
  if (typeof result === 'number') {
    return target === 'VALUE' ? { ...range, target: 'version', operator: '>', value: 0 } : constant(range, true);
  }
  const operator = OPERATORS[result];
  if (typeof target === 'number') return constant(range, operator === '=');
  if (target === 'VALUE') return { ...range, target: 'value', operator, value: compare.value ?? new Uint8Array(0) };
  if (target === 'LEASE') return { ...range, target: 'lease', operator, value: optionalLeaseIdOf(compare.lease ?? 0n) };
  const field = SORT_TARGETS[target];
  const value = compare[field] ?? 0;
  if (value < 0) return constant(range, operator === '>' || operator === '!=');
  return { ...range, target: field, operator, value: clamp(value) };
}

/** Returns a condition that holds always, or never. It still needs the permission for its keys. */
function constant(range: KeyRange, holds: boolean): RangeCompare {
  return { ...range, target: 'version', operator: '<', value: holds ? NEVER_REACHED : 0 };
}
