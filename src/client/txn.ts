/**
 * Transactions: functions that build conditions and operations, and the types of their responses.
 *
 * @example
 * const { succeeded, responses } = await client.txn({
 *   if: [value('stock/7').is('3')],
 *   then: [put('stock/7', '2')],
 *   else: [get('stock/7')],
 * });
 * if (!succeeded) console.log('there are', responses[0].entry?.value);
 */
import type {
  TxnCompare,
  CompareOperator,
  Key,
  KeySpan,
  TxnAnswer,
  TxnAnswerStep,
  TxnRequest,
  TxnRequestStep,
} from './transport/api.ts';
import { checkedBound, checkedSpan, copied, deletedSpan } from './bytes.ts';
import { encoded, type Codec } from './codec.ts';
import { entriesOf, entryOrNull, keyEntryOf, type Entry, type KeyEntry } from './entry.ts';
import { invalid, invalidOption, KvorumError } from '../errors.ts';
import { asText } from './calls/loose-values.ts';
import { checkType } from './calls/run-options.ts';
import { checkNames } from './calls/unknown-options.ts';

// --- conditions ----------------------------------------------------------------------------------

/**
 * Condition of a transaction. The codec of the client encodes a value of type `I`, and the cluster
 * compares the bytes.
 */
export type Guard<I = string> =
  | Exclude<TxnCompare, { readonly target: 'value' | 'number' }>
  | { readonly target: 'value'; readonly key: Key; readonly operator: CompareOperator; readonly value: I };

/** Compares the value of a key, by the order of bytes. For a missing key, only `isNot` holds. */
export function value(key: Key): {
  is<I>(other: I): Guard<I>;
  isNot<I>(other: I): Guard<I>;
  lessThan<I>(other: I): Guard<I>;
  greaterThan<I>(other: I): Guard<I>;
} {
  // The declared types are those of any value.
  return numbers((operator, other) => ({ target: 'value', key, operator, value: other as never })) as never;
}

/** Comparisons of a number, such as the version of a key. Each returns a condition for `if`. */
export interface NumberGuards {
  is(other: number): Guard<never>;
  isNot(other: number): Guard<never>;
  lessThan(other: number): Guard<never>;
  greaterThan(other: number): Guard<never>;
}

function numbers(make: (operator: CompareOperator, other: number) => Guard<never>): NumberGuards {
  return {
    is: (other) => make('=', other),
    isNot: (other) => make('!=', other),
    lessThan: (other) => make('<', other),
    greaterThan: (other) => make('>', other),
  };
}

/** Compares the number of puts since the key was created; 0 for a missing key. */
export function version(key: Key): NumberGuards {
  return numbers((operator, other) => ({ target: 'version', key, operator, value: other }));
}

/**
 * @internal Says that a step of the run with this key has made the transaction, which gives it the
 * run's share in a full store: see src/kv/reserve.ts. Always holds, so it changes no result.
 */
export function onBehalfOf(run: Key): Guard<never> {
  return version(run).lessThan(Number.MAX_SAFE_INTEGER);
}

/** Compares the revision at which the key was created; 0 for a missing key. */
export function createRevision(key: Key): NumberGuards {
  return numbers((operator, other) => ({ target: 'createRevision', key, operator, value: other }));
}

/** Compares the revision of the last put of the key; 0 for a missing key. */
export function modRevision(key: Key): NumberGuards {
  return numbers((operator, other) => ({ target: 'modRevision', key, operator, value: other }));
}

/** Compares the id of the lease that a key is attached to; null for none. */
export function lease(key: Key): { is(id: string | null): Guard<never>; isNot(id: string | null): Guard<never> } {
  const make =
    (operator: CompareOperator) =>
    (id: string | null): Guard<never> => ({ target: 'lease', key, operator, value: id });
  return { is: make('='), isNot: make('!=') };
}

/** Condition that holds if the key exists. */
export function exists(key: Key): Guard<never> {
  return version(key).greaterThan(0);
}

/** Condition that holds if the key does not exist. */
export function missing(key: Key): Guard<never> {
  return version(key).is(0);
}

/**
 * Compares the fencing token of the holder of a lock; 0 if nobody holds it.
 * `token('orders').is(lock.token)` allows a write only while the lock is held.
 */
export function token(lock: string): NumberGuards {
  return numbers((operator, other) => ({ target: 'token', lock, operator, value: other }));
}

/**
 * Holds if the shard still belongs to this ownership. The cluster both grants the shards and
 * applies the write, so no token has to be stored with the data.
 *
 * @example
 * await client.txn({ if: [owned(shard)], then: [put('orders/42/state', 'paid')] });
 */
export function owned(shard: {
  readonly space: string;
  readonly number: number;
  readonly token: number;
}): Guard<never> {
  const { space, number, token: value } = shard;
  return { target: 'shard', space, shard: number, operator: '=', value };
}

/**
 * Holds if no key of a range was written or deleted after `revision`, which is usually that of a
 * `list`. It does not hold if that revision is compacted. The cluster needs feature level 8.
 *
 * @example
 * const { count, revision } = await client.list({ prefix: 'seats/' });
 * const guard = unchanged({ prefix: 'seats/' }, revision);
 * if (count < 100) await client.txn({ if: [guard], then: [put('seats/ann', 'booked')] });
 */
export function unchanged(span: KeySpan, revision: number): Guard<never> {
  return { ...checkedSpan(span), target: 'range', operator: '=', value: revision };
}

// --- operations ----------------------------------------------------------------------------------

/** The write of a key in a transaction, from `put`. */
export interface PutOperation<I = string> {
  readonly type: 'put';
  readonly key: Key;
  readonly value: I;
  /** Id of the lease that the key is attached to. */
  readonly lease?: string | undefined;
  /** Returns the previous entry. */
  readonly prev?: boolean | undefined;
  /** Media type of the value. Default: `contentType` of the codec. */
  readonly contentType?: string | undefined;
}

/** The deletion of a key in a transaction, from `del`. */
export interface DeleteOperation {
  readonly type: 'delete';
  readonly key: Key;
  readonly prev?: boolean | undefined;
}

/** The deletion of all keys with a prefix in a transaction, from `delPrefix`. */
export interface DeletePrefixOperation {
  readonly type: 'deletePrefix';
  readonly prefix: Key;
}

/** Deletes the keys in [start, end). */
export interface DeleteRangeOperation {
  readonly type: 'deleteRange';
  readonly start: Key;
  readonly end: Key;
}

/** The read of a key in a transaction, from `get`. */
export interface GetOperation {
  readonly type: 'get';
  readonly key: Key;
}

/** The read of several keys in a transaction, from `range`. */
export interface RangeOperation<KeysOnly extends boolean = boolean> {
  readonly type: 'range';
  readonly span: KeySpan;
  readonly limit?: number | undefined;
  readonly keysOnly: KeysOnly;
}

/** A write or a read in `then` or `else` of a transaction. */
export type Operation<I = string> =
  | PutOperation<I>
  | DeleteOperation
  | DeletePrefixOperation
  | DeleteRangeOperation
  | GetOperation
  | RangeOperation;

/** Operation that writes a key. */
export function put<I>(
  key: Key,
  written: I,
  options: Pick<PutOperation, 'lease' | 'prev' | 'contentType'> = {},
): PutOperation<I> {
  checkNames('txn.put', options, { lease: 1, prev: 1, contentType: 1 });
  return { type: 'put', key, value: written, ...options };
}

/** Operation that deletes a key. A missing key is no error. */
export function del(key: Key, options: Pick<DeleteOperation, 'prev'> = {}): DeleteOperation {
  checkNames('txn.del', options, { prev: 1 });
  return { type: 'delete', key, ...options };
}

/** Deletes all keys with a prefix, which must not be empty. */
export function delPrefix(prefix: Key): DeletePrefixOperation {
  return { type: 'deletePrefix', prefix };
}

/** Deletes all keys from `start` on and before `end`. */
export function delRange(start: Key, end: Key): DeleteRangeOperation {
  return { type: 'deleteRange', start, end };
}

/** Reads a key. Sees the writes of earlier operations in the transaction. */
export function get(key: Key): GetOperation {
  return { type: 'get', key };
}

/**
 * Reads up to `limit` entries of a range: 100 by default, at most 1000. Sees the writes of earlier
 * operations in the transaction.
 */
export function range(
  span: KeySpan & { readonly limit?: number | undefined; readonly keysOnly?: false | undefined },
): RangeOperation<false>;
export function range(
  span: KeySpan & { readonly limit?: number | undefined; readonly keysOnly: true },
): RangeOperation<true>;
export function range(
  span: KeySpan & { readonly limit?: number | undefined; readonly keysOnly?: boolean | undefined },
): RangeOperation {
  checkNames('txn.range', span, { prefix: 1, start: 1, end: 1, limit: 1, keysOnly: 1 });
  const { limit, keysOnly = false, ...keys } = span;
  return { type: 'range', span: keys, limit, keysOnly };
}

// --- answers -------------------------------------------------------------------------------------

/** Response to `put` in a transaction. */
export interface PutResponse<V = string> {
  readonly type: 'put';
  /** Previous entry, null if there was none. Only with the option `prev`. */
  readonly prev?: Entry<V> | null;
}

/** Response to `del`, `delPrefix` or `delRange` in a transaction. */
export interface DeleteResponse<V = string> {
  readonly type: 'delete';
  /** Number of deleted keys. */
  readonly deleted: number;
  readonly prev?: Entry<V> | null;
}

/** Response to `get` in a transaction. `entry` is null if the key does not exist. */
export interface GetResponse<V = string> {
  readonly type: 'get';
  readonly entry: Entry<V> | null;
}

/** Response to `range` in a transaction. */
export interface RangeResponse<E = Entry> {
  readonly type: 'range';
  readonly entries: readonly E[];
  /** Number of keys in the range, including those beyond the limit. */
  readonly count: number;
}

/** Type of the response to the operation `O`, with values of type `V`. */
export type ResponseOf<O, V> = O extends { readonly type: 'put' }
  ? PutResponse<V>
  : O extends { readonly type: 'delete' | 'deletePrefix' | 'deleteRange' }
    ? DeleteResponse<V>
    : O extends { readonly type: 'get' }
      ? GetResponse<V>
      : O extends RangeOperation<infer KeysOnly>
        ? RangeResponse<KeysOnly extends true ? KeyEntry : Entry<V>>
        : never;

/** One response for each operation, in their order. */
export type ResponsesOf<O extends readonly unknown[], V> = { readonly [K in keyof O]: ResponseOf<O[K], V> };

/**
 * Runs `then` if all conditions in `if` hold, otherwise `else`. An absent list is empty. At most
 * 128 operations.
 */
export interface Transaction<
  I = string,
  T extends readonly Operation<I>[] = readonly Operation<I>[],
  E extends readonly Operation<I>[] = readonly Operation<I>[],
> {
  readonly if?: readonly Guard<I>[];
  readonly then?: T | undefined;
  readonly else?: E | undefined;
}

/**
 * Result of `client.txn`. `responses` has one response for each operation of the branch that ran.
 */
export type TransactionResult<V, T extends readonly unknown[], E extends readonly unknown[]> =
  | {
      /** All conditions held, and `then` was applied. */
      readonly succeeded: true;
      /** Revision of the writes; the current revision if there were none. */
      readonly revision: number;
      readonly responses: ResponsesOf<T, V>;
    }
  | { readonly succeeded: false; readonly revision: number; readonly responses: ResponsesOf<E, V> };

// --- from and to the protocol --------------------------------------------------------------------

export async function txnRequest<I>(transaction: Transaction<I>, codec: Codec<unknown, I>): Promise<TxnRequest> {
  const guards = transaction.if ?? [];
  const then = transaction.then ?? [];
  const otherwise = transaction.else ?? [];
  checkList('if', guards, 'target', 'value(key).is(text)');
  checkList('then', then, 'type', 'put(key, value)');
  checkList('else', otherwise, 'type', 'put(key, value)');
  const [compares, onSuccess, onFailure] = await Promise.all([
    Promise.all(guards.map((guard) => compareOf(guard, codec))),
    Promise.all(then.map((operation) => stepOf(operation, codec))),
    Promise.all(otherwise.map((operation) => stepOf(operation, codec))),
  ]);
  return { if: compares, then: onSuccess, else: onFailure };
}

/** Refuses whatever the functions above have not made, such as the promise of `client.put()`. */
function checkList(name: string, list: readonly object[], field: string, example: string): void {
  if (Array.isArray(list) && list.every((item) => field in Object(item))) return;
  throw invalidOption(name, `must be a list such as [${example}], with the functions of 'kvorum/client'`);
}

async function compareOf<I>(guard: Guard<I>, codec: Codec<unknown, I>): Promise<TxnCompare> {
  if ('key' in guard) guard = { ...guard, key: copied(guard.key) };
  return guard.target === 'value' ? { ...guard, value: await encoded(codec, guard.value) } : guard;
}

async function stepOf<I>(operation: Operation<I>, codec: Codec<unknown, I>): Promise<TxnRequestStep> {
  switch (operation.type) {
    case 'put': {
      const { key, prev, contentType = codec.contentType } = operation;
      const id = asText(operation.lease);
      checkType('lease', id ?? '', 'string');
      return { put: { key: copied(key), value: await encoded(codec, operation.value), contentType, lease: id, prev } };
    }
    case 'delete':
      return { delete: { key: copied(operation.key), prev: operation.prev } };
    case 'deletePrefix':
      if (checkedBound(operation.prefix).length === 0) {
        throw invalid('delPrefix() needs a non-empty prefix; an empty one would delete every key');
      }
      return { delete: { prefix: copied(operation.prefix) } };
    case 'deleteRange': {
      const { start, end } = operation;
      // Only `null` selects all keys from `start` on, as in the other ranges.
      if (end === undefined) checkedBound(end);
      return { delete: deletedSpan({ start, end }) };
    }
    case 'get':
      return { get: { key: copied(operation.key) } };
    case 'range':
      return { range: { ...checkedSpan(operation.span), limit: operation.limit, keysOnly: operation.keysOnly } };
  }
}

export async function txnResult<V>(
  { succeeded, revision, responses }: TxnAnswer,
  transaction: Transaction<unknown>,
  codec: Codec<V, never>,
): Promise<TransactionResult<V, readonly unknown[], readonly unknown[]>> {
  const operations = (succeeded ? transaction.then : transaction.else) ?? [];
  if (operations.length !== responses.length) {
    throw new KvorumError(
      'ERR_INTERNAL',
      `a node returned ${responses.length} responses for ${operations.length} operations`,
      { outcome: 'unknown' },
    );
  }
  const typed = await Promise.all(responses.map((response, i) => responseOf(response, operations[i]!, codec)));
  return { succeeded, revision, responses: typed as never };
}

async function responseOf<V>(
  response: TxnAnswerStep,
  operation: Operation<unknown>,
  codec: Codec<V, never>,
): Promise<PutResponse<V> | DeleteResponse<V> | GetResponse<V> | RangeResponse<Entry<V> | KeyEntry>> {
  if ('put' in response) {
    const { prev } = response.put;
    return prev === undefined ? { type: 'put' } : { type: 'put', prev: await entryOrNull(prev, codec) };
  }
  if ('delete' in response) {
    const { deleted, prev } = response.delete;
    if (prev === undefined) return { type: 'delete', deleted };
    return { type: 'delete', deleted, prev: await entryOrNull(prev, codec) };
  }
  if ('get' in response) return { type: 'get', entry: await entryOrNull(response.get, codec) };
  const { entries, count } = response.range;
  const keysOnly = operation.type === 'range' && operation.keysOnly;
  return { type: 'range', entries: keysOnly ? entries.map(keyEntryOf) : await entriesOf(entries, codec), count };
}
