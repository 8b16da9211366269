/**
 * Reads the cursor of a list, and checks that it stays in the range that its call names.
 *
 * A cursor has its own range, so that it can continue a list alone. But a service often gets its
 * cursors back from a browser, whose user can exchange or edit them. If the range of the cursor
 * counted, `list({ prefix: 'mine/bob/', cursor })` could return the keys of any customer. Nodes
 * make this check, and so does the client, because its nodes may be older.
 *
 * Each character of a key in this file stands for one byte.
 */
import { invalid, type KvorumError } from '../errors.ts';
import { isCount } from './count.ts';
import { prefixEnd } from './prefix-end.ts';
import { textOf } from './utf8.ts';

export const CURSOR_VERSION = 1;

/** A cursor pins a revision, and holds the position and the total count of the first page. */
export interface Cursor {
  readonly revision: number;
  /** Last key of the page. */
  readonly after: string;
  readonly start: string;
  readonly end: string | null;
  /** Keys in the whole range at that revision. */
  readonly count: number;
}

/** The bounds that a call names. An empty bound is the same as none. */
export interface NamedBounds {
  readonly prefix: string;
  readonly start: string;
  readonly end: string;
}

/**
 * Returns null for text that is no cursor. It accepts each ASCII text that released nodes accept:
 * their `Buffer.from` stops at `=`, and skips other characters, such as quotes.
 */
export function readCursor(text: string): Cursor | null {
  const digits = text.split('=', 1)[0]!.replaceAll(/[^\w+/-]/gu, '');
  const whole = digits.length % 4 === 1 ? digits.slice(0, -1) : digits;
  const bytes = atob(whole.replaceAll('-', '+').replaceAll('_', '/'));
  let fields: unknown;
  try {
    fields = JSON.parse(textOf(Uint8Array.from(bytes, (byte) => byte.charCodeAt(0))) ?? '');
  } catch {
    // Text that is not JSON is no cursor.
    return null;
  }
  if (!Array.isArray(fields) || fields.length !== 6 || fields[0] !== CURSOR_VERSION) return null;
  const [, revision, count, after, start, end] = fields as unknown[];
  const isValid = isCount(revision) && isCount(count) && isKey(after) && isKey(start) && (end === null || isKey(end));
  return isValid ? { revision, count, after, start, end } : null;
}

/**
 * Throws ERR_INVALID_ARGUMENT if the pages after the cursor could have a key outside of the bounds.
 * Earlier pages do not count, so a call may move its `start` along with the cursor.
 */
export function checkCursorRange({ after, start, end }: Cursor, named: NamedBounds): void {
  const first = after < start ? start : `${after}\0`;
  const endsBy = (bound: string | null): boolean => bound === null || (end !== null && end <= bound);
  const startsBy = (bound: string): boolean => first >= bound;
  if (startsBy(named.prefix) && startsBy(named.start) && endsBy(prefixEnd(named.prefix)) && endsBy(named.end || null)) {
    return;
  }
  throw invalid('the cursor reaches outside of the range of this list; pass nextCursor of the previous page');
}

export function invalidCursor(): KvorumError {
  return invalid('the cursor is invalid; pass nextCursor of the previous page');
}

function isKey(value: unknown): value is string {
  return typeof value === 'string' && /^[\u0000-\u00ff]*$/u.test(value);
}
