/** Sends HTTP requests to one node with common headers, and turns failures into errors. */
import { MIN_REVISION_HEADER } from '../../api/min-revision.ts';
import type { ClientEnvironment } from '../../base/environment.ts';
import { invalid, KvorumError } from '../../errors.ts';
import type { Attempt, Stream } from './api.ts';
import { currentOf } from '../credential-file.ts';
import { EventStream, type AnswerBody, type ServerSentEvent } from './event-stream.ts';
import { isOfNode, outageOf, retryAfterOf, type AnswerHead } from './node-answer.ts';
import { networkError, problemOfText } from './problem.ts';
import { doubts, malformed, object, parseJson, type Json } from './wire-json.ts';

/** The used part of the global `fetch`. */
export type Fetch = (url: string, init: RequestInit) => Promise<Response>;

/** Sends a request as `fetch` does. The headers are a plain object. */
export type SendRequest<A = HttpAnswer> = (url: string, init: RequestInit) => Promise<A>;

/** The used part of a `Response`. */
export interface HttpAnswer extends AnswerHead {
  readonly url?: string;
  readonly body: AnswerBody | null;
  text(): Promise<string>;
}

export interface HttpLinkOptions<A = HttpAnswer> {
  readonly fetch: SendRequest<A>;
  /** Takes the place of `fetch` for the calls, which may then share a request. */
  readonly batch?: ((path: string, init: RequestInit, attempt: Attempt) => Promise<A>) | undefined;
  /** Sends `Attempt.minRevision`. Otherwise such a read is linearizable. */
  readonly hasLocalReads?: boolean;
  /** Bearer token; null for none. */
  readonly token: string | null | (() => string | null);
  readonly environment: ClientEnvironment;
  /**
   * Gets an answer without the header of a node. Resolves with an answer that counts all the same,
   * with the error of the attempt, or with null for an outage. Default: always an outage.
   */
  readonly judge?: ((answer: A, sent: SentRequest) => Promise<A | KvorumError | null>) | undefined;
}

export interface SentRequest {
  readonly base: string;
  /** Path and query. */
  readonly path: string;
  readonly init: RequestInit;
  readonly fetch: SendRequest;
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

export class HttpLink<A extends HttpAnswer = HttpAnswer> {
  /** Without a trailing slash. */
  readonly base: string;
  readonly environment: ClientEnvironment;
  servedBy: string | null = null;
  readonly #fetch: SendRequest<A>;
  readonly #token: HttpLinkOptions['token'];
  readonly #judge: HttpLinkOptions<A>['judge'];
  readonly #batch: HttpLinkOptions<A>['batch'];
  readonly #hasLocalReads: boolean;

  constructor(base: string, { fetch, token, environment, judge, batch, hasLocalReads = false }: HttpLinkOptions<A>) {
    this.base = base;
    this.environment = environment;
    this.#fetch = fetch;
    this.#token = token;
    this.#judge = judge;
    this.#batch = batch;
    this.#hasLocalReads = hasLocalReads;
  }

  currentToken(): string | null {
    return currentOf(this.#token);
  }

  /**
   * Returns a successful answer of a node, with its body unread.
   *
   * Many proxies decode `%2F`, and then merge slashes and resolve `..`: the lock `a//b` would
   * become the lock `a/b`. So a slash in a name travels as `~1`.
   */
  async send(request: HttpRequest, attempt: Attempt, signal: AbortSignal = attempt.signal): Promise<A> {
    const [route, query] = request.path.split('?') as [string, string?];
    const path = route.includes('%2F')
      ? `${route.replaceAll('~', '~0').replaceAll('%2F', '~1')}?nameEncoding=tilde${query ? `&${query}` : ''}`
      : request.path;
    const answer = await this.exchange({ ...request, path }, attempt, signal);
    if (answer.status < 300) return answer;
    throw problemOfText(await answer.text().catch(() => ''), retryAfterOf(answer)) ?? outageOf(answer, this.base);
  }

  /** Returns the answer of a node, with any status. */
  async exchange(request: HttpRequest, attempt: Attempt, signal: AbortSignal = attempt.signal): Promise<A> {
    const { method, json } = request;
    const headers: Record<string, string> = { accept: 'application/json', ...request.headers };
    if (json !== undefined) headers['content-type'] = 'application/json';
    const token = this.currentToken();
    if (token !== null) headers['authorization'] = `Bearer ${token}`;
    const { once, timeoutMs, minRevision } = attempt;
    if (minRevision !== undefined && this.#hasLocalReads) headers[MIN_REVISION_HEADER] = String(minRevision);
    if (once !== null && method !== 'GET') {
      if ('key' in once) {
        headers['idempotency-key'] = once.key;
      } else {
        headers['kvorum-session'] = once.session;
        headers['kvorum-sequence'] = String(once.sequence);
        headers['kvorum-unanswered'] = String(once.lowestUnanswered);
      }
    }
    let { path } = request;
    // Probes and metrics refuse the option.
    if (path.startsWith('/v1')) path += `${path.includes('?') ? '&' : '?'}timeout=${timeoutMs}`;
    // Following any redirect could turn a POST into a GET.
    const init: RequestInit = { method, headers, signal, cache: 'no-store', redirect: 'manual' };
    try {
      const body = json ? JSON.stringify(json) : request.body;
      // TypeScript distinguishes bytes in shared memory, which nobody sends.
      if (body !== undefined) init.body = body as string | Uint8Array<ArrayBuffer>;
    } catch (cause) {
      throw invalid('an argument is no JSON', { cause });
    }
    // `fetch` would reject, which looks like an outage of the endpoint.
    for (const name in headers) {
      if (/[^\t -~\x80-\xFF]/u.test(headers[name]!)) throw invalid(`${name} has a character that HTTP cannot send`);
    }
    let answer: A;
    try {
      answer = await (this.#batch?.(path, init, attempt) ?? this.#fetch(this.base + path, init));
    } catch (error) {
      throw networkError(error, this.base, false);
    }
    if (!isOfNode(answer)) {
      const { base } = this;
      const verdict = await this.#judge?.(answer, { base, path, init, fetch: this.#fetch }).catch((cause: unknown) =>
        outageOf(answer, base, cause),
      );
      if (!verdict || KvorumError.is(verdict)) {
        discard(answer);
        throw verdict ?? outageOf(answer, base);
      }
      answer = verdict;
    }
    this.servedBy = answer.headers.get('x-served-by');
    return answer;
  }

  /** Returns the JSON object of the answer. */
  async call(request: HttpRequest, attempt: Attempt): Promise<Json> {
    const answer = await this.send(request, attempt);
    let json: Json | undefined;
    try {
      json = parseJson(await this.#textOf(answer, attempt));
    } catch (error) {
      throw networkError(error, this.base, true);
    }
    // If a node fails in the middle of a long answer, a proxy may end that answer in good order.
    if (json === undefined) throw outageOf(answer, this.base);
    if (!isOfNode(answer)) doubts.set(json, outageOf(answer, this.base));
    return object(json, 'the answer');
  }

  get(path: string, attempt: Attempt): Promise<Json> {
    return this.call({ method: 'GET', path }, attempt);
  }

  post(path: string, json: Json, attempt: Attempt): Promise<Json> {
    return this.call({ method: 'POST', path, json }, attempt);
  }

  /** Reads a body, and reports its progress to the attempt. */
  async #textOf(response: A, attempt: Attempt): Promise<string> {
    const isSmall = Number(response.headers.get('content-length') ?? Infinity) <= SMALL_BODY_BYTES;
    // The `fetch` of a user may have no web streams.
    const reader = isSmall ? undefined : response.body?.getReader?.();
    if (reader === undefined) return response.text();
    const decoder = new TextDecoder();
    for (let text = ''; ;) {
      attempt.inflow = { arrivedAt: this.environment.now() };
      const { done, value } = await reader.read();
      text += decoder.decode(value, { stream: !done });
      if (done) return text;
    }
  }
}

/** Opens a stream of server-sent events. `more`: further headers of the request. */
export async function openStream<T>(
  link: HttpLink,
  path: string,
  idleMs: number,
  attempt: Attempt,
  parse: (event: ServerSentEvent) => T,
  more?: Readonly<Record<string, string>>,
): Promise<Stream<T>> {
  // The request lives as long as the stream. The attempt ends when the stream is open.
  const request = new AbortController();
  const abort = (): void => request.abort();
  attempt.signal.addEventListener('abort', abort, { once: true });
  if (attempt.signal.aborted) abort();
  try {
    const headers = { accept: 'text/event-stream', ...more };
    const token = link.currentToken();
    const isOutdated = (): boolean => link.currentToken() !== token;
    const { body } = await link.send({ method: 'GET', path, headers }, attempt, request.signal);
    if (body === null) throw malformed('a stream without a body');
    const { environment } = link;
    return new EventStream<T>(body, { endpoint: link.base, environment, idleMs, abort, parse, isOutdated });
  } finally {
    attempt.signal.removeEventListener('abort', abort);
  }
}

/** The page may be endless. Cancelling fails if it was read or has broken off, which is fine. */
export function discard({ body }: HttpAnswer): void {
  body?.cancel?.().catch(() => undefined);
}

/** Base URL of an endpoint, without a trailing slash. Throws ERR_INVALID_ARGUMENT. */
export function baseUrlOf(endpoint: string): string {
  const url = URL.canParse(endpoint) ? new URL(endpoint) : null;
  if (url === null || (url.protocol !== 'http:' && url.protocol !== 'https:')) {
    throw invalid(`an endpoint is a URL such as http://127.0.0.1:7101; ${JSON.stringify(endpoint)} is not`, {
      details: { endpoint },
    });
  }
  if (url.search !== '' || url.hash !== '' || url.username !== '') {
    throw invalid('an endpoint has no query, fragment or user', { details: { endpoint: url.origin } });
  }
  return (url.origin + url.pathname).replace(/\/+$/u, '');
}
