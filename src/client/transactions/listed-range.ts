/**
 * Ranges of `tx.list`. A full page protects only the keys up to its last one, so the pop of the
 * first key of a queue does not conflict with an append.
 */
import { MAX_PAGE } from '../../api/client-limits.ts';
import { prefixEnd } from '../../base/prefix-end.ts';
import { invalid, invalidOption } from '../../errors.ts';
import { byteKeyOfText, bytesOfByteKey, checkedBound, keyAfter, tidyKey } from '../bytes.ts';
import { checkNames } from '../calls/unknown-options.ts';
import type { KeySpan } from '../transport/api.ts';
import type { TransactionListOptions } from './transaction-types.ts';

export interface ListedRange {
  /** Equal for the ranges with the same prefix and the same start. */
  readonly name: string;
  readonly prefix: string;
  /** The range begins after this key; null: with the prefix. */
  readonly after: string | null;
  /** Last key of the range; null: it ends with the prefix. */
  readonly last: string | null;
  readonly limit: number | undefined;
}

/** Throws ERR_INVALID_ARGUMENT for invalid options. */
export function rangeOf(scope: string, options: TransactionListOptions): ListedRange {
  if (typeof options?.prefix !== 'string') throw invalid("tx.list() needs a prefix, for example { prefix: 'orders/' }");
  checkNames('tx.list', options, { prefix: 1, limit: 1, after: 1 });
  const { limit, after: given = '' } = options;
  if (limit !== undefined && !(Number.isInteger(limit) && limit >= 1 && limit <= MAX_PAGE)) {
    throw invalidOption('limit', `must be a whole number from 1 to ${MAX_PAGE}`);
  }
  // Any other key would give all keys or none, and a loop over pages might never end.
  if (given !== '' && !(typeof given === 'string' && given.startsWith(options.prefix))) {
    throw invalidOption('after', 'must be a whole key with the prefix, such as the last key of a page');
  }
  const prefix = scope + checkedBound(options.prefix);
  const after = given === '' ? null : scope + checkedBound(given);
  return { name: after === null ? prefix : `${prefix}\0${after}`, prefix, after, last: null, limit };
}

/** Whether a key precedes another in the order of their bytes. */
export function precedes(key: string, other: string): boolean {
  return byteKeyOfText(key) < byteKeyOfText(other);
}

export function includes({ prefix, after, last }: ListedRange, key: string): boolean {
  return key.startsWith(prefix) && (after === null || precedes(after, key)) && (last === null || !precedes(last, key));
}

/** Returns the longer of two ranges with the same name. */
export function longer(known: ListedRange | undefined, range: ListedRange): ListedRange {
  if (known === undefined || range.last === null) return range;
  return known.last !== null && precedes(known.last, range.last) ? range : known;
}

export function spanOf({ prefix, after, last }: ListedRange): KeySpan {
  if (after === null && last === null) return { prefix };
  const start = after === null ? prefix : keyAfter(after);
  if (last !== null) return { start, end: keyAfter(last) };
  const end = prefixEnd(byteKeyOfText(prefix));
  return { start, end: end === null ? null : tidyKey(bytesOfByteKey(end)) };
}
