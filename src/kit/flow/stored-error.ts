/**
 * Errors as JSON. A flow gets the stored error, also if it has not crashed: otherwise a replay
 * could take another path.
 */
import { ERRORS, KvorumError, messageOf, type ErrorCode } from '../../errors.ts';
import { ownCopy } from '../own-copy.ts';
import { NonRetryableError } from '../calls/non-retryable-error.ts';
import { CancelledError } from './repair/cancelled-error.ts';

export interface StoredError {
  readonly name: string;
  readonly message: string;
  /** Type of the error that is made again; absent for `Error`. */
  readonly type?: 'nonRetryable' | 'kvorum';
  /** Further fields of the error, such as `code` and `status`. */
  readonly fields?: Fields;
  /** Absent in errors that older versions have stored. */
  readonly cause?: StoredError;
}

type Fields = Readonly<Record<string, unknown>>;

/** Longest stored message, in characters. */
const MAX_MESSAGE = 2000;
/** Longest JSON text of the further fields and of the causes, in characters. */
const MAX_FIELDS = 4000;
/** Number of causes that are stored, one behind the other. */
const MAX_CAUSES = 3;
/** Fields on which programs decide. They are stored even if the others are too long. */
const KEPT: ReadonlySet<string> = new Set(['code', 'status', 'statusCode', 'outcome']);
/** Longest text of such a field, in characters. */
const MAX_KEPT = 100;

/** Never throws. */
export function storedError(error: unknown): StoredError {
  try {
    return stored(error, MAX_FIELDS, MAX_CAUSES);
  } catch {
    // A field cannot be read.
    return { name: 'Error', message: storedMessage(error) };
  }
}

/** The call that has failed had no effect, but an earlier one may still have one. */
export function withUnknownOutcome(error: StoredError): StoredError {
  return error.fields?.['outcome'] === 'none' ? { ...error, fields: { ...error.fields, outcome: 'unknown' } } : error;
}

/** `room`: longest JSON text of the fields and causes. */
function stored(error: unknown, room: number, causes: number): StoredError {
  const message = storedMessage(error);
  if (!(error instanceof Error)) return { name: 'Error', message };
  const type = NonRetryableError.is(error) ? 'nonRetryable' : KvorumError.is(error) ? 'kvorum' : undefined;
  const { name, message: _message, stack: _stack, cause: _cause, ...own } = error as Error & object;
  const fields = shortened(own, room);
  const cause = storedCause(error, room - JSON.stringify(fields).length, causes);
  return {
    name,
    message,
    ...(type !== undefined && { type }),
    ...(Object.keys(fields).length > 0 && { fields }),
    ...(cause !== null && { cause }),
  };
}

function storedCause({ cause }: Error, room: number, causes: number): StoredError | null {
  if (causes === 0 || !(cause instanceof Error)) return null;
  const message = storedMessage(cause).slice(0, Math.max(room, MAX_KEPT));
  return { ...stored(cause, room - message.length, causes - 1), message };
}

/** Returns the message of anything that was thrown, cut to the length that is stored. */
export function storedMessage(error: unknown): string {
  return messageOf(error).slice(0, MAX_MESSAGE);
}

/**
 * Returns the fields as JSON has them. If their text is longer than `room`, or if one refers to
 * itself, like the request of an HTTP library, only short ones remain.
 */
function shortened({ details, ...others }: Fields, room: number): Fields {
  const all = jsonOf({ ...others, details });
  if (all !== null && all.length <= room) return JSON.parse(all) as Fields;
  const kept = shortFields(others, room);
  if (typeof details !== 'object' || details === null) return kept;
  // The status of an HTTP response is a detail of a KvorumError.
  return { ...kept, details: shortFields(details as Fields, room - JSON.stringify(kept).length) };
}

function shortFields(fields: Fields, room: number): Fields {
  const kept: Record<string, unknown> = {};
  let left = room;
  for (const [name, value] of Object.entries(fields)) {
    const text = typeof value === 'object' ? null : jsonOf(value);
    if (text === null || text.length > (KEPT.has(name) ? MAX_KEPT : left - name.length)) continue;
    kept[name] = value;
    left -= name.length + text.length;
  }
  return kept;
}

function jsonOf(value: unknown): string | null {
  try {
    const text: unknown = JSON.stringify(value);
    return typeof text === 'string' ? text : null;
  } catch {
    return null;
  }
}

/** `original`: the error that was stored, if it was thrown in this process. Gives its stack. */
export function restoredError(error: StoredError, original?: unknown): Error {
  const { cause = causeOf(error) } = error;
  const isKnown = original instanceof Error;
  const options = cause === undefined ? {} : { cause: restoredError(cause, isKnown ? original.cause : undefined) };
  const restored = errorOf(error, options);
  if (isKnown) Object.defineProperty(restored, 'stack', { value: original.stack, writable: true, configurable: true });
  return restored;
}

/**
 * Older versions have stored the status of an HTTP response only in the message. Today it is in the
 * `details` of the stored cause, which takes precedence.
 */
function causeOf({ type, message }: StoredError): StoredError | undefined {
  const status = /^the answer to \S+ \S+ has status (\d{3})\b/u.exec(message)?.[1];
  if (type !== 'nonRetryable' || status === undefined) return undefined;
  const fields = { code: 'ERR_HTTP_RESPONSE', outcome: 'unknown', details: { status: Number(status) } };
  return { name: 'KvorumError', message, type: 'kvorum', fields };
}

function errorOf({ name, message, type, fields: kept = {} }: StoredError, options: ErrorOptions): Error {
  const fields = ownCopy(kept);
  if (type === 'kvorum') {
    const { code, outcome, details } = fields as Partial<KvorumError>;
    // Older versions have not stored the code beside long details. Newer ones may have other codes.
    const known: ErrorCode = code !== undefined && code in ERRORS ? code : 'ERR_INTERNAL';
    return new KvorumError(known, message, { ...options, outcome, details });
  }
  const Type = type !== 'nonRetryable' ? Error : name === 'CancelledError' ? CancelledError : NonRetryableError;
  const error = new Type(message, options);
  error.name = name;
  return Object.assign(error, fields);
}
