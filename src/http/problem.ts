/** Converts errors to RFC 9457 problem details. */
import { ERRORS, KvorumError } from '../errors.ts';
import type { KvEntry } from '../kv/types.ts';
import { entryJson } from './request/entry-json.ts';

export const PROBLEM_TYPE = 'application/problem+json';

export interface Problem {
  readonly status: number;
  readonly json: string;
  /** Value of Retry-After in seconds, null for none. */
  readonly retryAfter: number | null;
}

/**
 * Returns the problem details of an error. `status` overrides the status of the code if HTTP has a
 * more exact one, such as 431 for headers that are too large.
 */
export function problemOf(error: KvorumError, requestId: string, status: number = ERRORS[error.code].status): Problem {
  const row = ERRORS[error.code];
  const members = JSON.stringify({
    type: `/docs#${error.code}`,
    title: row.title,
    status,
    detail: error.message,
    code: error.code,
    retryable: row.retryable,
    outcome: error.outcome,
    requestId,
  });
  let json = members.slice(0, -1);
  for (const [name, value] of Object.entries(error.details)) {
    const text = isEntry(value) ? entryJson(value) : JSON.stringify(value);
    // Details never override a standard member. Values that JSON cannot represent are left out.
    if (text !== undefined && !STANDARD.has(name)) json += `,${JSON.stringify(name)}:${text}`;
  }
  // Clients and proxies pause all calls to a node that sends Retry-After.
  const isBusy = (status === 503 || status === 429) && error.details['isFull'] !== true;
  return { status, json: `${json}}`, retryAfter: isBusy ? 1 : null };
}

/** Error for a path without a route. */
export function unknownPath(advice = ''): KvorumError {
  return new KvorumError('ERR_NOT_FOUND', `no such resource${advice}`, { details: { isUnknownPath: true } });
}

/**
 * Converts anything that was thrown to the error for the client. Any error other than a KvorumError
 * is a bug. Its message stays in the log, and the outcome of a write is unknown.
 */
export function reportable(error: unknown, mutating: boolean): KvorumError {
  if (KvorumError.is(error)) return error;
  return new KvorumError('ERR_INTERNAL', "internal error; see this node's log for this requestId", {
    outcome: mutating ? 'unknown' : 'none',
    cause: error,
  });
}

const STANDARD: ReadonlySet<string> = new Set([
  'type',
  'title',
  'status',
  'detail',
  'code',
  'retryable',
  'outcome',
  'requestId',
  // Sent as a header.
  'replayed',
]);

function isEntry(value: unknown): value is KvEntry {
  return typeof value === 'object' && value !== null && 'modRevision' in value && 'value' in value;
}
