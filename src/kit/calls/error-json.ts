/** Turns anything that was thrown into the JSON that journals and parked events store. */
import { KvorumError, messageOf } from '../../errors.ts';
import { withInnermostCause } from './error-text.ts';
import { NonRetryableError } from './non-retryable-error.ts';
import { withoutSecrets } from './secret-headers.ts';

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
/** Longest JSON text of fields that keep the headers of a response. Its body matters more. */
const MAX_WITH_HEADERS = 2000;
/** Longest message that is made of the fields of a thrown object, in characters. */
const MAX_QUOTED = 200;
/** Number of causes that are stored, one behind the other. The last of them is the innermost. */
const MAX_CAUSES = 3;
/** Depth to which the innermost cause is searched. Causes may form a cycle. */
const MAX_DEPTH = 20;
/** Fields on which programs decide. They are stored even if the others are too long. */
const KEPT: ReadonlySet<string> = new Set(['code', 'status', 'statusCode', 'outcome']);
/** Longest text of such a field, in characters. */
const MAX_KEPT = 100;

/** Names of the classes of JavaScript and of Kvorum, which no program has chosen. */
const BASE_NAME = /^(?:Aggregate|Eval|Range|Reference|Syntax|Type|URI|Kvorum|NonRetryable)?Error$/u;

/** An escaped backslash, or the escape of NUL or of half of a surrogate pair. */
const ESCAPE = /\\\\|\\u(?:0000|d[89a-f][\da-f]{2})/gu;

/**
 * Never throws. All texts of the result are well-formed and have no NUL, because one such text in
 * `kit_runs` makes the JSON functions of PostgreSQL fail for the whole query.
 */
export function storedError(error: unknown): StoredError {
  let whole: StoredError;
  try {
    whole = stored(error, MAX_FIELDS, MAX_CAUSES);
  } catch {
    // A field cannot be read.
    whole = { name: 'Error', message: messageOf(error).slice(0, MAX_MESSAGE) };
  }
  const text = JSON.stringify(whole).replaceAll(ESCAPE, (escape) => (escape.length === 2 ? escape : '\uFFFD'));
  return JSON.parse(text) as StoredError;
}

/** Returns the message of anything that was thrown, with its innermost cause. Never throws. */
export function storedMessage(error: unknown): string {
  return withInnermostCause(storedError(error)).slice(0, MAX_MESSAGE).toWellFormed();
}

/** `room`: longest JSON text of the fields and causes. */
function stored(error: unknown, room: number, causes: number): StoredError {
  const message = ownMessage(error);
  if (!isObject(error) || Array.isArray(error)) return { name: 'Error', message };
  const type = NonRetryableError.is(error) ? 'nonRetryable' : KvorumError.is(error) ? 'kvorum' : undefined;
  const fields = shortened(fieldsOf(error), room);
  const cause = storedCause(error, room - JSON.stringify(fields).length, causes);
  return {
    name: nameOf(error),
    message,
    ...(type !== undefined && { type }),
    ...(Object.keys(fields).length > 0 && { fields }),
    ...(cause !== null && { cause }),
  };
}

function storedCause(error: Fields, room: number, causes: number): StoredError | null {
  let cause = causes === 0 ? null : nextCause(error);
  if (cause === null) return null;
  for (let depth = 0; causes === 1 && depth < MAX_DEPTH; depth++) cause = nextCause(cause) ?? cause;
  const whole = ownMessage(cause);
  // The error of `httpClient` is recognized by having the message of its cause.
  const isRepeated = causes === MAX_CAUSES && KvorumError.is(cause) && whole === ownMessage(error);
  const message = isRepeated ? whole : whole.slice(0, Math.max(room, MAX_KEPT));
  return { ...stored(cause, room - message.length, causes - 1), message };
}

/** If a host has several addresses, the error of a connection has only `errors`, and no message. */
function nextCause(error: Fields): Fields | null {
  const cause: unknown = error['cause'] ?? (error instanceof AggregateError ? error.errors[0] : null);
  return isObject(cause) && typeof cause['message'] === 'string' ? cause : null;
}

function ownMessage(error: unknown): string {
  if (!isObject(error) || error instanceof Error) return messageOf(error).slice(0, MAX_MESSAGE);
  const { message } = error;
  if (typeof message === 'string') return message.slice(0, MAX_MESSAGE);
  const text = messageOf(error);
  if (!Array.isArray(error) && !text.startsWith('[object ') && 'toString' in error) return text.slice(0, MAX_MESSAGE);
  const json = jsonOf(Array.isArray(error) ? error : shortened(fieldsOf(error), MAX_FIELDS));
  return (json === null || json === '{}' ? text : json).slice(0, MAX_QUOTED);
}

/**
 * A subclass that sets no name has that of a base class, such as `Error`. The flow gets only a copy
 * of the error, and could not tell it from any other.
 */
function nameOf(error: Fields): string {
  const { name } = error;
  if (typeof name !== 'string') return 'Error';
  const own: unknown = error.constructor?.name;
  // That name would decide the class of the restored error.
  if (typeof own !== 'string' || own === '' || own === 'CancelledError') return name;
  return error instanceof Error && own !== 'Error' && BASE_NAME.test(name) ? own : name;
}

function fieldsOf(error: Fields): Fields {
  const { name: _name, message: _message, stack: _stack, cause, ...own } = error;
  if (error instanceof Error) return own;
  // The status of a thrown `Response` is a getter of its class.
  const kept = Object.fromEntries([...KEPT].map((name) => [name, error[name]]));
  // A `cause` that is no error is plain data, such as a list of reasons.
  return { ...kept, ...own, ...(nextCause(error) === null && { cause }) };
}

function isObject(value: unknown): value is Fields {
  return typeof value === 'object' && value !== null;
}

/**
 * Returns the fields as JSON has them. If their text is longer than `room`, or if one refers to
 * itself, like the request of an HTTP library, only short ones remain.
 */
function shortened({ details, ...others }: Fields, room: number): Fields {
  const hasHeaders = isObject(details) && 'headers' in details && 'body' in details;
  let all = jsonOf({ ...others, details });
  if (hasHeaders && all !== null && all.length > Math.min(room, MAX_WITH_HEADERS)) {
    all = jsonOf({ ...others, details: { ...details, headers: undefined } });
  }
  if (all !== null && all.length <= room) return JSON.parse(all) as Fields;
  const kept = shortFields(others, room);
  if (!isObject(details)) return kept;
  // The status of an HTTP response is a detail of a KvorumError.
  return { ...kept, details: shortFields(details, room - JSON.stringify(kept).length) };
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
    const text: unknown = JSON.stringify(value, storedPart);
    return typeof text === 'string' ? text : null;
  } catch {
    return null;
  }
}

/** Leaves out bytes, and the credentials in the `headers` that the errors of SDKs have. */
function storedPart(name: string, part: unknown): unknown {
  if (name === '__proto__' || ArrayBuffer.isView(part)) return undefined;
  if (name !== 'headers' || !isObject(part) || Array.isArray(part)) return part;
  return withoutSecrets(part instanceof Headers ? Object.fromEntries(part) : part);
}
