/** Sends HTTP requests to one node with common headers, and turns failures into errors. */
import { KvorumError } from '../../errors.ts';
import type { Attempt, Stream } from './api.ts';
import { currentOf } from '../credential-file.ts';
import type { ClientEnvironment } from '../environment.ts';
import { networkError, problemOfResponse } from './problem.ts';
import type { ServerSentEvent } from './sse.ts';
import { malformed, object } from './wire-json.ts';
import type { Json } from './wire-json.ts';

/** The used part of the global `fetch`. */
export type Fetch = (url: string, init: RequestInit) => Promise<Response>;

export interface HttpLinkOptions {
  readonly fetch: Fetch;
  /** Bearer token; null for none. */
  readonly token: string | null | (() => string | null);
  readonly environment: ClientEnvironment;
}

export interface HttpRequest {
  readonly method: 'GET' | 'PUT' | 'POST' | 'DELETE';
  /** Path and query. */
  readonly path: string;
  readonly headers?: Readonly<Record<string, string>>;
  /** JSON to send. */
  readonly json?: Json;
  /** Bytes to send. */
  readonly body?: Uint8Array | string;
}

/** A body of up to this size arrives at once: it fits the first window of TCP. */
const SMALL_BODY_BYTES = 14_000;

export class HttpLink {
  /** Without a trailing slash. */
  readonly base: string;
  readonly environment: ClientEnvironment;
  servedBy: string | null = null;
  readonly #fetch: Fetch;
  readonly #token: HttpLinkOptions['token'];

  constructor(base: string, { fetch, token, environment }: HttpLinkOptions) {
    this.base = base;
    this.environment = environment;
    this.#fetch = fetch;
    this.#token = token;
  }

  /** Returns a successful response, with its body unread. */
  async send(request: HttpRequest, attempt: Attempt, signal: AbortSignal = attempt.signal): Promise<Response> {
    const { method, json } = request;
    const headers: Record<string, string> = { accept: 'application/json', ...request.headers };
    if (json !== undefined) headers['content-type'] = 'application/json';
    const token = currentOf(this.#token);
    if (token !== null) headers['authorization'] = `Bearer ${token}`;
    const { once, timeoutMs } = attempt;
    if (once !== null && method !== 'GET') {
      if ('key' in once) {
        headers['idempotency-key'] = once.key;
      } else {
        headers['kvorum-session'] = once.session;
        headers['kvorum-sequence'] = String(once.sequence);
        headers['kvorum-unanswered'] = String(once.lowestUnanswered);
      }
    }
    const { path } = request;
    const url = `${this.base}${path}${path.includes('?') ? '&' : '?'}timeout=${timeoutMs}`;
    const init: RequestInit = { method, headers, signal, cache: 'no-store' };
    if (json !== undefined) init.body = JSON.stringify(json);
    // TypeScript distinguishes bytes in shared memory, which nobody sends.
    else if (request.body !== undefined) init.body = request.body as string | Uint8Array<ArrayBuffer>;
    let response: Response;
    try {
      response = await this.#fetch(url, init);
    } catch (error) {
      throw networkError(error, this.base, false);
    }
    this.servedBy = response.headers.get('x-served-by') ?? this.servedBy;
    if (response.ok) return response;
    throw await problemOfResponse(response, this.base);
  }

  /** Returns the JSON object of the response. */
  async call(request: HttpRequest, attempt: Attempt): Promise<Json> {
    const response = await this.send(request, attempt);
    let text: string;
    try {
      text = await this.#textOf(response, attempt);
    } catch (error) {
      throw networkError(error, this.base, true);
    }
    let value: unknown;
    try {
      value = JSON.parse(text);
    } catch {
      // A SyntaxError would show the text but not its source.
      throw malformed('it is not JSON');
    }
    return object(value, 'the answer');
  }

  /** Reads a body, and reports its progress to the attempt. */
  async #textOf(response: Response, attempt: Attempt): Promise<string> {
    const isSmall = Number(response.headers.get('content-length') ?? Infinity) <= SMALL_BODY_BYTES;
    // The `fetch` of a user may have no web streams.
    const reader = isSmall ? undefined : response.body?.getReader?.();
    if (reader === undefined) return response.text();
    const decoder = new TextDecoder();
    for (let text = ''; ;) {
      attempt.inflow = { arrivedAt: this.environment.now() };
      const { done, value } = (await reader.read()) as { readonly done: boolean; readonly value?: Uint8Array };
      text += decoder.decode(value, { stream: !done });
      if (done) return text;
    }
  }

  /** Opens a stream of server-sent events. `after`: id of the last event that was read. */
  async stream<T>(
    path: string,
    after: string | null,
    idleMs: number,
    attempt: Attempt,
    parse: (event: ServerSentEvent) => T,
  ): Promise<Stream<T>> {
    const { EventStream } = await import('./event-stream.ts');
    // The request lives as long as the stream. The attempt ends when the stream is open.
    const request = new AbortController();
    const abort = (): void => request.abort();
    attempt.signal.addEventListener('abort', abort, { once: true });
    if (attempt.signal.aborted) abort();
    try {
      const headers = { accept: 'text/event-stream', ...(after !== null && { 'last-event-id': after }) };
      const token = currentOf(this.#token);
      const isOutdated = (): boolean => currentOf(this.#token) !== token;
      const { body } = await this.send({ method: 'GET', path, headers }, attempt, request.signal);
      if (body === null) throw malformed('a stream without a body');
      const { environment } = this;
      return new EventStream<T>(body, { endpoint: this.base, environment, idleMs, abort, parse, isOutdated });
    } finally {
      attempt.signal.removeEventListener('abort', abort);
    }
  }
}

/** Base URL of an endpoint, without a trailing slash. Throws ERR_INVALID_ARGUMENT. */
export function baseUrlOf(endpoint: string): string {
  const url = parseUrl(endpoint);
  if (url === null || (url.protocol !== 'http:' && url.protocol !== 'https:')) {
    throw new KvorumError(
      'ERR_INVALID_ARGUMENT',
      `an endpoint is a URL such as http://127.0.0.1:7101; ${JSON.stringify(endpoint)} is not`,
      { details: { endpoint } },
    );
  }
  if (url.search !== '' || url.hash !== '' || url.username !== '') {
    throw new KvorumError('ERR_INVALID_ARGUMENT', 'an endpoint has no query, fragment or user', {
      details: { endpoint: `${url.protocol}//${url.host}` },
    });
  }
  return (url.origin + url.pathname).replace(/\/+$/u, '');
}

function parseUrl(text: string): URL | null {
  try {
    return new URL(text);
  } catch {
    // A TypeError, which says only that the URL is malformed.
    return null;
  }
}
