/**
 * Keeps a list over HTTP in the range that its call names. Supported nodes check the cursor too.
 * But a list does not tell the version of its node, and without any check an edited cursor would
 * show the keys of other customers.
 */
import { checkCursorRange, invalidCursor, readCursor, type NamedBounds } from '../../base/list-cursor.ts';
import { prefixEnd } from '../../base/prefix-end.ts';
import { byteKeyOf, byteKeyOfText, bytesOfByteKey } from '../bytes.ts';
import type { Key, KeySpan, ListRequest } from './api.ts';

/** Throws ERR_INVALID_ARGUMENT if the cursor reaches outside of the range of the request. */
export function checkCursor(request: ListRequest): void {
  const { cursor } = request;
  if (typeof cursor !== 'string') return;
  const named = namedBounds(request);
  if (named.prefix === '' && named.start === '' && named.end === '') return;
  // A lenient decoder takes the low byte of such a character, and so may read another cursor.
  if (/[\u0100-\u{10ffff}]/u.test(cursor)) throw invalidCursor();
  const read = readCursor(cursor);
  // Any other text is for the node to judge, which may be newer, or a mock.
  if (read !== null) checkCursorRange(read, named);
}

/** Returns the part of the prefix that is between `start` and `end`. HTTP takes only one form. */
export function commonRange(request: ListRequest): KeySpan {
  const { prefix, start, end } = namedBounds(request);
  const [least] = [prefixEnd(prefix) ?? '', end].filter((bound) => bound !== '').toSorted();
  return {
    start: bytesOfByteKey(start > prefix ? start : prefix),
    end: least === undefined ? null : bytesOfByteKey(least),
  };
}

function namedBounds({ prefix, start, end }: ListRequest): NamedBounds {
  return { prefix: boundOf(prefix), start: boundOf(start), end: boundOf(end) };
}

function boundOf(bound: Key | undefined): string {
  return typeof bound === 'string' ? byteKeyOfText(bound) : byteKeyOf(bound ?? new Uint8Array());
}
