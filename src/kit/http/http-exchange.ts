/** One HTTP request of an `HttpClient` and its answer. */
import { hintIn } from '../../client/shards/not-owner.ts';
import { KvorumError } from '../../errors.ts';
import { NonRetryableError } from '../calls/non-retryable-error.ts';

/** Response of another service. Plain data, so a step can return it. */
export interface HttpAnswer<Body = unknown> {
  readonly status: number;
  /** By name in lower case. */
  readonly headers: Readonly<Record<string, string>>;
  /** Parsed JSON if the response says that it is JSON, otherwise text. Null without a body. */
  readonly body: Body;
}

export interface HttpRequest {
  readonly method: string;
  readonly headers: Headers;
  readonly body: string | Uint8Array<ArrayBuffer> | URLSearchParams | null;
  readonly signal: AbortSignal;
  readonly maxResponseBytes: number;
  readonly fetch: (url: URL, init: RequestInit) => Promise<Response>;
}

/** Codes of a failed connection after which the request was certainly not sent. */
const NOT_SENT: ReadonlySet<unknown> = new Set(['ECONNREFUSED', 'ENOTFOUND', 'EHOSTUNREACH', 'ENETUNREACH']);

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
  throw new KvorumError('ERR_INVALID_ARGUMENT', `path must begin with "/", or be a URL below ${base}`, {
    details: { option: 'path' },
  });
}

/**
 * Sends a request and reads the answer. Throws NonRetryableError for an answer that a repetition
 * would get again, otherwise a KvorumError: ERR_HTTP_RESPONSE, ERR_UNAVAILABLE or ERR_TOO_LARGE.
 */
export async function exchange(url: URL, request: HttpRequest): Promise<HttpAnswer> {
  const { method, headers, body, signal, maxResponseBytes } = request;
  const what = `${method} ${url.origin}${url.pathname}`;
  let response: Response;
  let text: string;
  try {
    // A redirection could lead the request and its credentials to another host.
    response = await request.fetch(url, { method, headers, body, signal, redirect: 'manual' });
    text = await readText(response, maxResponseBytes, what);
  } catch (error) {
    if (signal.aborted) throw signal.reason;
    throw KvorumError.is(error) ? error : connectionError(what, method, error);
  }
  const answer = { status: response.status, headers: Object.fromEntries(response.headers) };
  const isJson = /^application\/(?:[\w.-]+\+)?json\b/iu.test(response.headers.get('content-type') ?? '');
  let parsed: unknown = text === '' ? null : text;
  let isMalformed = false;
  try {
    if (isJson && text !== '') parsed = JSON.parse(text);
  } catch {
    // Reported below, with the status.
    isMalformed = true;
  }
  if ((response.ok || response.status === 304) && !isMalformed) return { ...answer, body: parsed };
  throw statusError(what, { ...answer, body: parsed });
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

function statusError(what: string, { status, headers, body }: HttpAnswer): Error {
  const { location, date, 'retry-after': retryAfter } = headers;
  const isDate = retryAfter !== undefined && !SECONDS.test(retryAfter) && date !== undefined;
  const problem = status < 300 ? 'is not the JSON that it claims to be' : `has status ${status}`;
  const target = status >= 300 && status < 400 && location !== undefined ? `, a redirection to ${location}` : '';
  const isTransient = isTransientResponse(headers);
  const error = new KvorumError('ERR_HTTP_RESPONSE', `the answer to ${what} ${problem}${target}`, {
    outcome: 'unknown',
    details: {
      status,
      body,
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
      details: { ...hint, status, body },
    });
  }
  const isFinal = status >= 300 && status < 500 && !TRANSIENT.has(status) && !isTransient;
  return isFinal ? new NonRetryableError(error.message, { cause: error }) : error;
}

function connectionError(what: string, method: string, error: unknown): KvorumError {
  const cause = error instanceof Error && error.cause instanceof Error ? error.cause : error;
  const code = typeof cause === 'object' && cause !== null && 'code' in cause ? cause.code : undefined;
  const reason = cause instanceof Error && cause.message !== '' ? cause.message : String(code ?? cause);
  const outcome = method === 'GET' || NOT_SENT.has(code) ? 'none' : 'unknown';
  return new KvorumError('ERR_UNAVAILABLE', `${what} failed: ${reason}`, { cause: error, outcome });
}

async function readText(response: Response, limit: number, what: string): Promise<string> {
  const reader = response.body?.getReader();
  if (reader === undefined) return '';
  const decoder = new TextDecoder();
  let text = '';
  let length = 0;
  for (;;) {
    const { done, value } = await reader.read();
    if (done) return text + decoder.decode();
    length += value.byteLength;
    if (length > limit) {
      await reader.cancel();
      throw new KvorumError('ERR_TOO_LARGE', `the answer to ${what} is longer than maxResponseBytes (${limit})`, {
        outcome: 'unknown',
        details: { limit },
      });
    }
    text += decoder.decode(value, { stream: true });
  }
}
