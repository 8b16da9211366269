/**
 * Headers for exactly-once execution. The replicated state stores the key or sequence number with a
 * fingerprint of the operation (Raft thesis, §6.3), so HTTP only passes them on.
 */
import type { IncomingMessage } from 'node:http';

import { KvorumError, type ErrorCode } from '../../errors.ts';
import type { Once } from '../../machine/types.ts';
import { isId } from './body.ts';

/** Request headers of routes that may change something. */
export const ONCE_HEADERS = {
  'Idempotency-Key': '1 to 255 printable ASCII characters: requests with the same key take effect only once',
  'Kvorum-Session': 'Client session: id of a lease, with Kvorum-Sequence; instead of Idempotency-Key',
  'Kvorum-Sequence': 'Number of this write in its session, from 1',
  'Kvorum-Unanswered':
    'Lowest sequence number without an answer: results below it are deleted. Default: 1, which deletes nothing',
} as const;

export const ONCE_ERRORS = ['ERR_IDEMPOTENCY_MISMATCH', 'ERR_SESSION_EXPIRED'] as const satisfies ErrorCode[];

export const ONCE_ANSWER_HEADERS = {
  'Idempotency-Replayed': 'true: the request had taken effect before, and this is its answer from then',
} as const;

/** Header of an answer to a repeated request. */
export const REPLAYED = ['Idempotency-Replayed', 'true'] as const;

const KEY = /^[\x20-\x7e]{1,255}$/u;
const NUMBER = /^[1-9]\d{0,15}$/u;

/**
 * Returns the idempotency key, or the session and sequence number of a request. Undefined if it has
 * none. Throws ERR_INVALID_ARGUMENT (`details.header`).
 */
export function onceOf(request: IncomingMessage): Once | undefined {
  const { headers } = request;
  const key = headers['idempotency-key'];
  const session = headers['kvorum-session'];
  const sequence = headers['kvorum-sequence'];
  const unanswered = headers['kvorum-unanswered'];
  if (key === undefined && session === undefined && sequence === undefined && unanswered === undefined) {
    return undefined;
  }
  for (const name of ['idempotency-key', 'kvorum-session', 'kvorum-sequence', 'kvorum-unanswered']) {
    // Node.js joins repeated headers by a comma, which may also be part of a key. `headersDistinct`
    // reads all headers a second time, so it is used only then.
    if (headers[name]?.includes(',') === true && (request.headersDistinct[name]?.length ?? 1) > 1)
      throw invalidHeader(name, 'was given twice');
  }
  if (key !== undefined) {
    const other = session ?? sequence ?? unanswered;
    if (other !== undefined) throw invalidHeader('idempotency-key', 'cannot be combined with Kvorum-Session');
    if (typeof key !== 'string' || !KEY.test(key)) {
      throw invalidHeader('idempotency-key', 'must be 1 to 255 printable ASCII characters');
    }
    return { key };
  }
  if (typeof session !== 'string') throw invalidHeader('kvorum-session', 'is missing');
  if (!isId(session)) throw invalidHeader('kvorum-session', 'must be the id of a lease');
  if (sequence === undefined) throw invalidHeader('kvorum-sequence', 'is missing');
  const number = numberOf('kvorum-sequence', sequence);
  const lowestUnanswered = unanswered === undefined ? 1 : numberOf('kvorum-unanswered', unanswered);
  if (lowestUnanswered > number) {
    throw invalidHeader('kvorum-unanswered', 'must not be above Kvorum-Sequence, which has no answer yet');
  }
  return { session, sequence: number, lowestUnanswered };
}

function numberOf(header: string, text: string | string[]): number {
  const number = typeof text === 'string' && NUMBER.test(text) ? Number(text) : Number.NaN;
  if (!Number.isSafeInteger(number)) throw invalidHeader(header, 'must be a whole number, at least 1');
  return number;
}

function invalidHeader(header: string, reason: string): KvorumError {
  return new KvorumError('ERR_INVALID_ARGUMENT', `header ${header} ${reason}`, { details: { header } });
}
