/** Checks and conversions of keys and bytes that use only functions of every JavaScript runtime. */
import { textOf } from '../base/utf8.ts';
import { invalidOption, KvorumError } from '../errors.ts';
import type { ByteKey, Key, KeySpan } from './transport/api.ts';

/** Keys of a deletion: those with a prefix, those in [start, end), or all keys. */
export type DeletedRange =
  | { readonly prefix: Key }
  | { readonly start: Key; readonly end?: Key | null }
  | { readonly all: true };

const encoder = new TextEncoder();
const ASCII = /^[\0-\u007f]*$/u;

export function bytesOfByteKey(key: ByteKey): Uint8Array {
  const bytes = new Uint8Array(key.length);
  for (let i = 0; i < key.length; i++) bytes[i] = key.charCodeAt(i);
  return bytes;
}

export function byteKeyOf(bytes: Uint8Array): ByteKey {
  return latin1(bytes);
}

export function byteKeyOfText(text: string): ByteKey {
  return ASCII.test(text) ? text : latin1(encoder.encode(text));
}

/** Returns null for a key that is not UTF-8. */
export function textOfByteKey(key: ByteKey): string | null {
  return ASCII.test(key) ? key : textOf(bytesOfByteKey(key));
}

/**
 * Returns a copy of bytes, and anything else as it is. A call copies its keys and values before it
 * returns its promise, since the caller may change them before the last retry.
 */
export function copied<T>(given: T): T {
  // The tag also identifies the bytes of another realm, which `instanceof` does not.
  return (given as Uint8Array | undefined)?.[Symbol.toStringTag] === 'Uint8Array'
    ? (new Uint8Array(given as Uint8Array) as T)
    : given;
}

/**
 * Returns a copy of a key, or of a bound of a range, which may be empty. Throws ERR_BAD_KEY for a
 * missing bound, which would select every key.
 */
export function checkedBound<K extends Key>(key: K): K {
  if (typeof key === 'string' ? key.isWellFormed() : ArrayBuffer.isView(key)) return copied(key);
  throw new KvorumError(
    'ERR_BAD_KEY',
    `a key is a string or bytes, not ${typeof key === 'string' ? 'a lone surrogate' : typeof key}`,
  );
}

export function checkedKey(key: Key): Key {
  const checked = checkedBound(key);
  if (checked.length > 0) return checked;
  throw new KvorumError('ERR_BAD_KEY', 'the key is empty');
}

/**
 * Throws ERR_INVALID_ARGUMENT for text in place of the options, which would select every key, and
 * ERR_BAD_KEY for a bound that is no key.
 */
export function checkBounds(bounds: unknown): void {
  if (typeof bounds !== 'object') throw invalidOption('range', "must be an object, such as { prefix: 'orders/' }");
  const { key = '', prefix = '', start, end } = bounds as Partial<Record<string, Key>>;
  for (const bound of [key, prefix, start ?? '', end ?? '']) checkedBound(bound);
}

/**
 * Returns a range. An empty `end` is the same as none. Throws ERR_BAD_KEY without `prefix` and
 * `start`.
 */
export function checkedSpan(
  span: { readonly prefix: Key } | { readonly start: Key; readonly end?: Key | null },
): KeySpan {
  checkBounds(span);
  if ('prefix' in span) return { prefix: checkedBound(span.prefix) };
  const { start, end = null } = span;
  return { start: checkedBound(start), end: end?.length === 0 ? null : copied(end) };
}

/**
 * Like `checkedSpan`, but refuses what would delete more than the caller wants: an empty variable
 * as a bound, bounds alongside a prefix, and all keys without `all: true`.
 */
export function deletedSpan(range: DeletedRange): KeySpan {
  checkBounds(range);
  const { all, prefix, start, end } = range as Partial<Record<string, Key | null>>;
  if (all !== undefined) {
    if ((all as unknown) === true && (prefix ?? start ?? end) === undefined) return { prefix: '' };
    throw invalidOption('all', 'must be true, and cannot be given with prefix, start or end');
  }
  const checked = checkedSpan(range as KeySpan);
  if ('prefix' in checked) {
    if (start?.length || end?.length) throw invalidOption('prefix', 'cannot be given with start or end');
  } else if ('end' in range && end !== null && !end?.length) {
    throw invalidOption('end', 'must not be empty or undefined in a deletion');
  }
  if ((prefix ?? start)!.length > 0 || end?.length) return checked;
  throw invalidOption('prefix' in checked ? 'prefix' : 'start', 'is empty: to delete all keys, pass { all: true }');
}

/**
 * Throws ERR_INVALID_ARGUMENT for a cursor without a range. A cursor may come back from a browser,
 * whose user can edit it, so the range inside of it proves nothing.
 */
export function checkCursorHasRange({ cursor, prefix, start, end }: Partial<Record<string, unknown>>): void {
  if ((cursor ?? null) === null || (prefix ?? start ?? end ?? null) !== null) return;
  throw invalidOption('cursor', "needs the range of its list: repeat prefix, start or end. All keys are prefix: ''");
}

/** Returns a key as text if its bytes are UTF-8, which is the shorter representation. */
export function tidyKey(key: Key): Key {
  return typeof key === 'string' ? key : (textOf(checkedBound(key)) ?? key);
}

/** Returns the key right after `key`. A range from `key` to it contains `key` alone. */
export function keyAfter(key: Key): Key {
  if (typeof key === 'string') return `${key}\0`;
  const next = new Uint8Array(key.length + 1);
  next.set(key);
  return next;
}

/**
 * Number of bytes converted in one call. Each byte is an argument, and the call stack is limited.
 */
const CHUNK = 8192;

function latin1(bytes: Uint8Array): string {
  if (bytes.length <= CHUNK) return String.fromCharCode(...bytes);
  let text = '';
  for (let i = 0; i < bytes.length; i += CHUNK) text += String.fromCharCode(...bytes.subarray(i, i + CHUNK));
  return text;
}

export function base64url(bytes: Uint8Array): string {
  return bytes.toBase64({ alphabet: 'base64url', omitPadding: true });
}

/** Decodes base64 or base64url. Throws a SyntaxError for other text. */
export function bytesOfBase64(text: string): Uint8Array {
  return Uint8Array.fromBase64(text, { alphabet: /[-_]/u.test(text) ? 'base64url' : 'base64' });
}
