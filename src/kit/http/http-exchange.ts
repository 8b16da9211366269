/** One HTTP request of an `HttpClient` and its answer. */
import { hintIn } from '../../client/shards/not-owner.ts';
import { invalidOption, KvorumError } from '../../errors.ts';
import { NonRetryableError, withResponse } from '../calls/non-retryable-error.ts';
import type { RequestBody } from './request-body.ts';
import { readBody, type ResponseBody } from './response-body.ts';
import { withoutSecrets } from '../calls/secret-headers.ts';

/** Response of another service. A step can return it, unless the flow needs a body of bytes. */
export interface HttpAnswer<Body = unknown> {
  readonly status: number;
  /** By name in lower case. */
  readonly headers: Readonly<Record<string, string>>;
  /**
   * Parsed JSON if the response says that it is JSON. A string for text, XML, or a response without
   * a content type. A `Uint8Array` for any other type, such as a PDF, and for text that is not
   * valid in its charset. Null without a body.
   */
  readonly body: Body;
}

export interface HttpRequest {
  readonly method: string;
  readonly headers: Headers;
  readonly body: RequestBody;
  readonly signal: AbortSignal;
  readonly maxResponseBytes: number;
  readonly fetch: (url: URL, init: RequestInit) => Promise<Response>;
}

/** Codes of a failed connection after which the request was certainly not sent. */
const NOT_SENT: ReadonlySet<unknown> = new Set(['ECONNREFUSED', 'ENOTFOUND']);
/** Codes that an open connection can get too, after the receiver has got the request. */
const UNREACHABLE: ReadonlySet<unknown> = new Set(['EHOSTUNREACH', 'ENETUNREACH']);
/** Characters of a body that the message of an error quotes. */
const QUOTED_LENGTH = 200;

/** Statuses 4xx after which the same request may succeed. */
const TRANSIENT: ReadonlySet<number> = new Set([408, 425, 429]);

/** Headers with which Adyen and Stripe say that a response is no refusal, whatever its status. */
const RETRY_HEADERS = ['transient-error', 'stripe-should-retry'];

/** Longest wait that a receiver can ask for. Quotas are mostly renewed within a day. */
export const MAX_RETRY_AFTER_MS = 86_400_000;
const SECONDS = /^\d+$/u;
/** Number of errors in a chain of causes that are searched for an answer. */
const MAX_CAUSES = 5;

/**
 * Returns the URL of a request. `path` begins with a slash and follows the base, or is a URL of the
 * same origin, for example the link to the next page.
 */
export function urlOf(base: string, path: string): URL {
  const text = path.startsWith('/') ? base.replace(/\/$/u, '') + path : path;
  if (URL.canParse(text)) {
    const url = new URL(text);
    if (url.origin === new URL(base).origin) return url;
  }
  throw invalidOption('path', `must begin with "/", or be a URL below ${base}`);
}

/**
 * Sends a request and reads the answer. Throws NonRetryableError for an answer that a repetition
 * would get again, otherwise a KvorumError: ERR_HTTP_RESPONSE, ERR_UNAVAILABLE or ERR_TOO_LARGE.
 */
export async function exchange(url: URL, request: HttpRequest): Promise<HttpAnswer> {
  const { method, headers, body, signal, maxResponseBytes } = request;
  const what = `${method} ${url.origin}${url.pathname}`;
  let response: Response;
  let content: ResponseBody;
  try {
    // A redirection could lead the request and its credentials to another host.
    response = await request.fetch(url, { method, headers, body, signal, redirect: 'manual' });
    content = await readBody(response, maxResponseBytes, what);
  } catch (error) {
    if (signal.aborted) throw signal.reason;
    throw KvorumError.is(error) ? error : connectionError(what, method, error);
  }
  const answer = { status: response.status, headers: Object.fromEntries(response.headers), body: content.body };
  if ((response.ok || response.status === 304) && !content.isMalformed) return answer;
  throw statusError(what, answer, content.text);
}

/**
 * Returns the milliseconds for which the receiver has asked the caller to wait, in this error or in
 * one of its causes. `now`: milliseconds since 1970.
 */
export function retryAfterMs(error: unknown, now: number): number {
  let cause = error;
  for (let i = 0; i < MAX_CAUSES && cause instanceof Error && !KvorumError.is(cause, 'ERR_HTTP_RESPONSE'); i++) {
    ({ cause } = cause);
  }
  if (!KvorumError.is(cause, 'ERR_HTTP_RESPONSE')) return 0;
  const { retryAfter, date } = cause.details;
  if (typeof retryAfter !== 'string') return 0;
  // The clock of the receiver may differ, so its own date counts.
  const ms = SECONDS.test(retryAfter) ? Number(retryAfter) * 1000 : (timeOf(retryAfter) ?? 0) - (timeOf(date) ?? now);
  return Math.min(Math.max(ms, 0), MAX_RETRY_AFTER_MS);
}

/** Reads an HTTP date. Returns null for any other value. */
function timeOf(date: unknown): number | null {
  const time = typeof date === 'string' && date.endsWith(' GMT') ? Date.parse(date) : Number.NaN;
  return Number.isNaN(time) ? null : time;
}

/** `headers`: a `Headers`, or an object with names in lower case, as the errors of SDKs have. */
export function isTransientResponse(headers: unknown): boolean {
  const given = Object(headers) as Readonly<Record<string, unknown>> & Partial<Pick<Headers, 'get'>>;
  return RETRY_HEADERS.some((name) => (typeof given.get === 'function' ? given.get(name) : given[name]) === 'true');
}

function statusError(what: string, { status, headers, body }: HttpAnswer, text: string | null): Error {
  const { location, date, 'retry-after': retryAfter } = headers;
  const isDate = retryAfter !== undefined && !SECONDS.test(retryAfter) && date !== undefined;
  const problem = status < 300 ? 'is not the JSON that it claims to be' : `has status ${status}`;
  const target = status >= 300 && status < 400 && location !== undefined ? `, a redirection to ${location}` : '';
  const isTransient = isTransientResponse(headers);
  // The body of a success may be a token.
  const quote = status < 400 ? '' : quoteOf(text ?? '');
  const response = { status, headers: withoutSecrets(headers), body };
  const error = new KvorumError('ERR_HTTP_RESPONSE', `the answer to ${what} ${problem}${target}${quote}`, {
    outcome: 'unknown',
    details: {
      ...response,
      ...(retryAfter !== undefined && { retryAfter }),
      ...(isDate && { date }),
      ...(isTransient && { isTransient }),
    },
  });
  const hint = hintIn({ headers });
  // The receiver is sharded, and promises that the request had no effect.
  if (hint !== null) {
    return new KvorumError('ERR_NOT_OWNER', `${what} was refused: another instance owns shard ${hint.shard}`, {
      cause: error,
      details: { ...hint, ...response },
    });
  }
  const isFinal = status >= 300 && status < 500 && !TRANSIENT.has(status) && !isTransient;
  return isFinal ? withResponse(new NonRetryableError(error.message, { cause: error })) : error;
}

/** Returns the start of a body as one line, without the control characters of a terminal. */
function quoteOf(text: string): string {
  const line = text
    .slice(0, 10 * QUOTED_LENGTH)
    .replaceAll(/[\s\p{Cc}]+/gu, ' ')
    .trim();
  if (line === '') return '';
  return `: ${line.slice(0, QUOTED_LENGTH).toWellFormed()}${line.length > QUOTED_LENGTH ? '…' : ''}`;
}

function connectionError(what: string, method: string, error: unknown): KvorumError {
  const cause = error instanceof Error && error.cause instanceof Error ? error.cause : error;
  const { code, syscall } = Object(cause) as Readonly<Record<string, unknown>>;
  const reason = cause instanceof Error && cause.message !== '' ? cause.message : String(code ?? cause);
  // Node.js throws an AggregateError if it has tried several addresses of the host.
  const isConnecting = syscall === 'connect' || cause instanceof AggregateError;
  const isUnsent = NOT_SENT.has(code) || (isConnecting && UNREACHABLE.has(code));
  const outcome = method === 'GET' || isUnsent ? 'none' : 'unknown';
  return new KvorumError('ERR_UNAVAILABLE', `${what} failed: ${reason}`, { cause: error, outcome });
}
