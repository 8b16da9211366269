/**
 * Vocabulary of nested transactions, which have all options of etcd's transactions.
 *
 * Every operation has a range. A single key `k` is the range from `k` to `k + '\0'`. No range has
 * the hidden key of the store.
 */
import type { ByteKey, CompareOperator, KeyEntry, KeyRange, KvEntry } from '../types.ts';

/**
 * Condition that holds if every key of the range meets it. For a range without keys, numbers are 0,
 * the lease is null, and no condition on the value holds. Leases are compared as signed 64-bit
 * numbers, null as 0.
 */
export type RangeCompare = KeyRange & { readonly operator: CompareOperator } & (
    | { readonly target: 'version' | 'createRevision' | 'modRevision'; readonly value: number }
    | { readonly target: 'lease'; readonly value: string | null }
    | { readonly target: 'value'; readonly value: Uint8Array }
  );

export interface NestedPut {
  readonly type: 'put';
  readonly key: ByteKey;
  readonly value: Uint8Array;
  readonly lease: string | null;
  /** Whether to return the replaced entry. */
  readonly prev: boolean;
  /** Keeps the value and the content type of the key, which must exist. */
  readonly keepValue: boolean;
  /** Keeps the lease of the key, which must exist. */
  readonly keepLease: boolean;
}

/** Deletes the keys of a range. Reserved keys stay, unless the range lies within `_kvorum/`. */
export interface NestedDelete extends KeyRange {
  readonly type: 'delete';
  /** Whether to return the deleted entries. */
  readonly prev: boolean;
}

export type SortTarget = 'key' | 'version' | 'createRevision' | 'modRevision' | 'value';

export interface NestedRange extends KeyRange {
  readonly type: 'range';
  /** Maximum number of entries; 0: no limit. */
  readonly limit: number;
  /** Revision to read; 0: the current one, with the writes of earlier steps. */
  readonly revision: number;
  readonly sortTarget: SortTarget;
  /**
   * `none` sorts in ascending order too. But without a filter it sorts only the first `limit` + 1
   * keys of the range, as etcd does. Entries that compare equal stay in key order.
   */
  readonly sortOrder: 'none' | 'ascend' | 'descend';
  readonly keysOnly: boolean;
  readonly countOnly: boolean;
  /** Filters, with inclusive bounds; 0: no bound. */
  readonly minModRevision: number;
  readonly maxModRevision: number;
  readonly minCreateRevision: number;
  readonly maxCreateRevision: number;
}

export type NestedStep = NestedPut | NestedDelete | NestedRange | ({ readonly type: 'txn' } & NestedTxn);

/**
 * Runs `then` if all conditions hold, else `otherwise`. The conditions of all levels see the state
 * before the first write; ranges see the writes of earlier steps. All writes get one revision.
 */
export interface NestedTxn {
  readonly compare: readonly RangeCompare[];
  readonly then: readonly NestedStep[];
  readonly otherwise: readonly NestedStep[];
}

/** Result of a step. `revision` is that of the store after the step. */
export type NestedResponse =
  /** `prev`: null if the key is new, or if the step did not ask for the entry. */
  | { readonly type: 'put'; readonly revision: number; readonly prev: KvEntry | null }
  | { readonly type: 'delete'; readonly revision: number; readonly deleted: number; readonly prev: readonly KvEntry[] }
  | {
      readonly type: 'range';
      readonly revision: number;
      readonly entries: readonly (KvEntry | KeyEntry)[];
      /** Number of all keys in the range, whatever the limit and the filters. */
      readonly count: number;
      /** Whether the limit has left out entries. */
      readonly more: boolean;
    }
  | ({ readonly type: 'txn' } & NestedOutcome);

export interface NestedOutcome {
  readonly succeeded: boolean;
  /** One response for each step of the branch that ran, in order. */
  readonly responses: readonly NestedResponse[];
}

export interface NestedTxnResult extends NestedOutcome {
  readonly ok: true;
  readonly type: 'nestedTxn';
  /** Revision of its writes; the current revision if it wrote nothing. */
  readonly revision: number;
}

/** `details.fault` of the ERR_INVALID_ARGUMENT with which a nested transaction is refused. */
export type NestedFault = 'tooManyOperations' | 'duplicateKey' | 'keyNotFound';
