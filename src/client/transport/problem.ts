/** Turns problem documents (RFC 9457) and network errors into a KvorumError. */
import { ERRORS, KvorumError, type ErrorCode, type Outcome } from '../../errors.ts';
import { proxyNote } from './node-answer.ts';
import { parseJson } from './wire-json.ts';

/** Returns null if the text is no problem document. */
export function problemOfText(text: string, retryAfterMs = 0): KvorumError | null {
  const problem: Record<string, unknown> = parseJson(text) ?? {};
  const { type: _, code, detail, title, outcome, status, retryable, ...details } = problem;
  if (typeof code !== 'string') return null;
  if (retryAfterMs > 0) details['retryAfterMs'] = retryAfterMs;
  const isKnown = Object.hasOwn(ERRORS, code);
  if (!isKnown) details['code'] = code;
  const message = typeof detail === 'string' ? detail : typeof title === 'string' ? title : code;
  return new KvorumError(isKnown ? (code as ErrorCode) : unknownCode(status, retryable), message, {
    // A newer node may use an unknown outcome, which is read as `unknown`.
    outcome: outcome === 'none' ? outcome : 'unknown',
    details,
  });
}

function unknownCode(status: unknown, retryable: unknown): ErrorCode {
  if (retryable === true) return 'ERR_UNAVAILABLE';
  return typeof status === 'number' && status < 500 ? 'ERR_INVALID_ARGUMENT' : 'ERR_INTERNAL';
}

/** Errors of Node, Bun and Deno for a connection that failed before anything was sent. */
const NEVER_SENT = /ECONNREFUSED|ENOTFOUND|EAI_AGAIN|ConnectionRefused|UND_ERR_CONNECT_TIMEOUT|connection refused/iu;

/** Error of a rejected `fetch`, or of a body that broke off (`connected`). */
export function networkError(error: unknown, endpoint: string, connected: boolean): KvorumError {
  const outcome: Outcome = !connected && neverSent(error, 0) ? 'none' : 'unknown';
  const reason = reasonText(error) + proxyNote(endpoint);
  return new KvorumError('ERR_UNAVAILABLE', `${endpoint} ${connected ? 'broke off' : 'cannot be reached'}: ${reason}`, {
    outcome,
    cause: error,
  });
}

function neverSent(error: unknown, depth: number): boolean {
  if (typeof error !== 'object' || error === null || depth > 4) return false;
  const { code, syscall, message, cause, errors } = error as Readonly<Record<string, unknown>>;
  // A name may have several addresses. All of them must have refused.
  if (Array.isArray(errors) && errors.length > 0) return errors.every((each) => neverSent(each, depth + 1));
  if (typeof code === 'string' && NEVER_SENT.test(code)) return true;
  if (syscall === 'connect') return true;
  if (cause !== undefined) return neverSent(cause, depth + 1);
  return typeof message === 'string' && NEVER_SENT.test(message);
}

function reasonText(error: unknown): string {
  if (!(error instanceof Error)) return String(error);
  const { cause } = error;
  // The error has no message if several addresses of a name have failed.
  return (cause instanceof Error && cause.message) || error.message || String(Reflect.get(error, 'code') ?? error.name);
}
