/** HTTP client of a service for one other service or host. */
import { Backoff } from '../../base/backoff.ts';
import { durationMs } from '../../base/duration-option.ts';
import { reasonOf, sleep } from '../../base/environment.ts';
import { withOutcome } from '../../base/retry.ts';
import type { Duration, Picker } from '../../client/index.ts';
import { http1Fetch } from '../../client/transport/http1-fetch.ts';
import { invalidOption, KvorumError, messageOf, type ErrorCode } from '../../errors.ts';
import { NonRetryableError } from '../calls/non-retryable-error.ts';
import { checkOptions, type OptionNames } from '../options.ts';
import type { KitContext } from '../types.ts';
import { Bulkhead } from '../../base/bulkhead.ts';
import { currentContext, takeIdempotencyKey, type Trace } from '../calls/call-context.ts';
import type { CallResult, CircuitBreaker } from './circuit-breaker.ts';
import { exchange, retryAfterMs, urlOf, type HttpAnswer, type HttpRequest } from './http-exchange.ts';
import { uuidOfKey } from '../calls/short-keys.ts';
import { encodedBody } from './request-body.ts';
import { InstanceWait } from './instance-wait.ts';
import { currentAttempt, mayHaveTakenEffect, mistake, noteWrite, statusOf } from '../calls/attempt-calls.ts';
import { keepSingleTraceparent } from './single-traceparent.ts';

/** Options of `service.httpClient`: time limit, retries, circuit breaker and concurrency. */
export interface HttpClientOptions {
  /**
   * Base URL of a host that is not in the service registry. Default: each request goes to an
   * instance of the service whose name the client has.
   *
   * An instance of a sharded service may refuse a request because another instance owns the shard.
   * Without `url`, the client then sends the request to that owner. With `url`, it can only retry
   * the same URL, which helps behind a load balancer. If the URL is the address of an instance that
   * is not the owner, the call fails without a retry.
   */
  readonly url?: string | undefined;
  /**
   * Time limit of a call: waiting for its turn, all attempts, and the whole response. Default
   * '10s'. If a call has waited for its turn for half of that time, it rejects with ERR_OVERLOADED,
   * and is not sent.
   */
  readonly timeout?: Duration | undefined;
  /**
   * Retries within one call. Only requests with GET or an idempotency key are repeated. By default,
   * a call has 3 `attempts`, and one attempt may use the whole `timeout`. Set a shorter
   * `attemptTimeout` if the call should also retry a request that gets no response.
   *
   * In a step with `attempts: 1`, a write is sent only once, whatever this option says.
   */
  readonly retry?:
    | {
        /** Number of attempts, including the first one. Default 3. */
        readonly attempts?: number | undefined;
        /** Time limit of one attempt. Default: that of the call. */
        readonly attemptTimeout?: Duration | undefined;
      }
    | undefined;
  /**
   * Circuit breaker. After 5 `failures` in a row, calls reject with ERR_BREAKER_OPEN without being
   * sent. After `resetAfter`, by default '10s', a single call tries again. Timeouts, failed
   * connections and responses with status 5xx are failures, but a declined card or another 4xx is
   * not.
   */
  readonly breaker?:
    | {
        /** Failures in a row after which no more calls are sent. Default 5. */
        readonly failures?: number | undefined;
        /** Time after which a single call tries again. Default '10s'. */
        readonly resetAfter?: Duration | undefined;
      }
    | undefined;
  /** Requests at the same time. Further ones wait in order. Default 100. */
  readonly concurrency?: number | undefined;
  /** Largest response in bytes. Default 10 MiB. */
  readonly maxResponseBytes?: number | undefined;
  /**
   * Headers of all requests, for example `authorization`. A header of a request replaces the header
   * of the same name, in any case.
   */
  readonly headers?: Readonly<Record<string, string>> | undefined;
  /**
   * Form in which the provider gets idempotency keys. Do not change it while a run may repeat a
   * request, because the provider would take the repetition for a new request. Give the new form to
   * a second client instead, and use that client in a new `version` of the flow.
   *
   * @example
   * orders.httpClient('pay', { url, idempotency: { header: 'PayPal-Request-Id', short: true } });
   */
  readonly idempotency?:
    | {
        /** Name of the header. Default `Idempotency-Key`. */
        readonly header?: string | undefined;
        /** Sends each key as a UUID of 36 characters, like the `shortKey` of a step. */
        readonly short?: boolean | undefined;
      }
    | undefined;
  /** Replaces the global `fetch`. */
  readonly fetch?: typeof fetch | undefined;
}

/** Options of one request of an HttpClient. */
export interface HttpRequestOptions {
  readonly headers?: Readonly<Record<string, string>> | undefined;
  /**
   * Lets the receiver recognize a repetition, so that the client may repeat the request. Printable
   * ASCII. By default, the first request of a step other than GET has the step's key. A further
   * such request needs this option, or the run is held. In an event handler, further requests have
   * `KEY/2`, `KEY/3` and so on. Use this option instead of a header `Idempotency-Key`.
   */
  readonly idempotencyKey?: string | undefined;
  readonly signal?: AbortSignal | undefined;
}

/**
 * Body of a request. Bytes, `Blob`, `FormData` and `URLSearchParams` are sent as `fetch` sends
 * them, and so is a string if the headers have a `content-type`. Any other value is sent as JSON.
 * A stream is refused, and so is a value whose content JSON would drop, such as a `Map` or `NaN`.
 */
export type HttpBody = unknown;

const OPTIONS: OptionNames<HttpClientOptions> = {
  url: true,
  timeout: true,
  retry: true,
  breaker: true,
  concurrency: true,
  maxResponseBytes: true,
  headers: true,
  idempotency: true,
  fetch: true,
};
const REQUEST_OPTIONS: OptionNames<HttpRequestOptions> = { headers: true, idempotencyKey: true, signal: true };

const DEFAULT_CONCURRENCY = 100;
const DEFAULT_RESPONSE_BYTES = 10 * 2 ** 20;
/** Longest wait for the shard map after a refusal. Without the map, the request is repeated. */
const LOOKUP_MS = 500;

/** Time after which `fetch` gives up on a silent server, unless its limits are lifted. */
const FETCH_LIMIT_MS = 300_000;

/** Retryable errors that only the caller should repeat, later. */
const FINAL: ReadonlySet<ErrorCode> = new Set<ErrorCode>(['ERR_BREAKER_OPEN', 'ERR_OVERLOADED', 'ERR_CLOSED']);

/** Parts of the service that a client uses. */
export interface HttpClientParts {
  readonly breaker: CircuitBreaker;
  /** Picker of the instances. Throws ERR_CLOSED before `start` and after `close`. */
  pick(): Picker;
}

/**
 * Calls another service. Responses other than 2xx are errors: a NonRetryableError for 3xx and 4xx
 * (except 408, 425 and 429), otherwise ERR_HTTP_RESPONSE. Both have the response as
 * `details.status`, `details.headers` and `details.body`, and their message quotes the start of the
 * body. Headers that may be credentials, such as `set-cookie`, are left out. The `cause` of such a
 * NonRetryableError is an ERR_HTTP_RESPONSE.
 *
 * If the service has no registered instance, calls wait for one: up to 3 s from the first such
 * call, and at most half of their time limit. After that, they fail at once with ERR_NO_INSTANCE.
 *
 * If an instrumentation of `fetch` adds a `traceparent` of the same trace, its header is kept.
 *
 * @example
 * const payments = orders.httpClient('payments', { timeout: '5s' });
 * const { body } = await payments.post<{ id: string }>('/charges', { order: '42', total: 900 });
 */
export class HttpClient {
  readonly name: string;
  readonly #context: KitContext;
  readonly #parts: HttpClientParts;
  readonly #options: HttpClientOptions;
  readonly #timeoutMs: number;
  readonly #attemptMs: number;
  readonly #attempts: number;
  readonly #maxResponseBytes: number;
  readonly #bulkhead: Bulkhead;
  readonly #instanceWait: InstanceWait;

  /** @internal Use `service.httpClient`. */
  constructor(context: KitContext, name: string, options: HttpClientOptions, parts: HttpClientParts) {
    const { timeout = '10s', retry = {}, url } = options;
    this.name = name;
    this.#context = context;
    this.#parts = parts;
    this.#options = options;
    this.#timeoutMs = durationMs('timeout', timeout);
    this.#attemptMs = durationMs('retry.attemptTimeout', retry.attemptTimeout ?? this.#timeoutMs);
    this.#attempts = positive('retry.attempts', retry.attempts ?? 3);
    this.#maxResponseBytes = positive('maxResponseBytes', options.maxResponseBytes ?? DEFAULT_RESPONSE_BYTES);
    this.#bulkhead = new Bulkhead(name, positive('concurrency', options.concurrency ?? DEFAULT_CONCURRENCY));
    this.#instanceWait = new InstanceWait(context.environment, Math.min(this.#timeoutMs, this.#attemptMs));
    if (url !== undefined && !/^https?:\/\/[^?#]+$/iu.test(url))
      throw invalidOption('url', 'must begin with http(s)://');
  }

  /** Sends a GET request, which is retried after a failure. */
  get<Body = unknown>(path: string, options?: HttpRequestOptions): Promise<HttpAnswer<Body>> {
    return this.#call<Body>('GET', path, undefined, options);
  }

  /** Sends a POST request, which is retried only if it has an idempotency key. */
  post<Body = unknown>(path: string, body?: HttpBody, options?: HttpRequestOptions): Promise<HttpAnswer<Body>> {
    return this.#call<Body>('POST', path, body, options);
  }

  /** Sends a PUT request, which is retried only if it has an idempotency key. */
  put<Body = unknown>(path: string, body?: HttpBody, options?: HttpRequestOptions): Promise<HttpAnswer<Body>> {
    return this.#call<Body>('PUT', path, body, options);
  }

  /** Sends a PATCH request, which is retried only if it has an idempotency key. */
  patch<Body = unknown>(path: string, body?: HttpBody, options?: HttpRequestOptions): Promise<HttpAnswer<Body>> {
    return this.#call<Body>('PATCH', path, body, options);
  }

  /** Sends a DELETE request, which is retried only if it has an idempotency key. */
  delete<Body = unknown>(path: string, body?: HttpBody, options?: HttpRequestOptions): Promise<HttpAnswer<Body>> {
    return this.#call<Body>('DELETE', path, body, options);
  }

  async #call<Body>(
    method: string,
    path: string,
    body: HttpBody,
    options: HttpRequestOptions = {},
  ): Promise<HttpAnswer<Body>> {
    checkOptions(method.toLowerCase(), options, REQUEST_OPTIONS);
    const { headers, idempotencyKey, signal } = options;
    const own = headersFrom(this.#options.headers);
    for (const [name, value] of headersFrom(headers)) own.set(name, value);
    // Taken before the first await, so that parallel calls keep their order.
    const whole = idempotencyKey ?? (method === 'GET' ? undefined : takeIdempotencyKey(`${method} ${path}`));
    const key = whole === undefined ? undefined : addKey(own, whole, this.#options.idempotency);
    const context = currentContext();
    const made = withTrace(own, context);
    if (context.trace !== undefined) keepSingleTraceparent();
    const request = { method, headers: made, body: encodedBody(body, made), refusedShards: new Set<string>() };
    const isRepeatable = method === 'GET' || key !== undefined;
    const late = new KvorumError('ERR_TIMEOUT', `${method} ${path}: ${this.name} did not answer in time`, {
      outcome: method === 'GET' ? 'none' : 'unknown',
    });
    const attempt = currentAttempt();
    const isRead = method === 'GET';
    const isSingle = attempt?.step.isLimited === true || (!isRead && attempt?.step.isAtMostOnce === true);
    const attempts = !isRepeatable || isSingle ? 1 : this.#attempts;
    const send = (): Promise<HttpAnswer> =>
      this.#within(this.#timeoutMs, late, [signal, context.signal], (ends) =>
        this.#repeat({ isRepeatable, isRead, attempts }, ends, (ended) =>
          this.#attempt(path, late, { ...request, isRepeatable, signal: ended }),
        ),
      );
    const id = isRead ? null : [this.name, method, path, key].join(' ');
    const tracked = { id, isOwnService: this.#options.url === undefined, breaker: this.#parts.breaker };
    const answer = await (attempt?.send(tracked, send) ?? send());
    return answer as HttpAnswer<Body>;
  }

  /** Runs the attempts of a request, with pauses between them. */
  async #repeat(
    {
      isRepeatable,
      isRead,
      attempts,
    }: { readonly isRepeatable: boolean; readonly isRead: boolean; readonly attempts: number },
    signal: AbortSignal,
    attempt: (signal: AbortSignal) => Promise<HttpAnswer>,
  ): Promise<HttpAnswer> {
    const { environment } = this.#context;
    const backoff = new Backoff(environment);
    const endsAt = environment.now() + this.#timeoutMs;
    let last: KvorumError | null = null;
    /** A request was sent that may take effect later. */
    let isUncertain = false;
    for (let left = attempts; ; left--) {
      try {
        return await attempt(signal);
      } catch (thrown) {
        // The request before this one may be in progress: some receivers then answer 409.
        const error = isUncertain && statusOf(thrown) === 409 ? (thrown as NonRetryableError).cause : thrown;
        // The queue has refused a repetition, but the request before it was sent.
        if (last !== null && KvorumError.is(error, 'ERR_OVERLOADED')) throw last;
        if (KvorumError.is(error) && error.outcome === 'unknown') isUncertain = !isRead;
        last = isUncertain && KvorumError.is(error) ? withOutcome(error, 'unknown') : (error as KvorumError);
        const isFinal = !KvorumError.is(error) || !error.retryable || FINAL.has(error.code);
        const pauseMs = Math.max(backoff.next(), retryAfterMs(error, environment.wallNow()));
        const isOver = signal.aborted || environment.now() + pauseMs >= endsAt;
        // A handoff may take seconds, so a refusal costs no attempt.
        if (KvorumError.is(error, 'ERR_NOT_OWNER')) left++;
        if (!isRepeatable || left <= 1 || isFinal || isOver) throw last;
        if (!isRead && mayHaveTakenEffect(thrown)) noteWrite();
        await sleep(environment, pauseMs, signal);
        // The error of the last attempt says more than that of the breaker.
        if (this.#parts.breaker.isOpen) throw last;
      }
    }
  }

  async #attempt(
    path: string,
    late: KvorumError,
    request: Omit<CallRequest, 'fetch' | 'maxResponseBytes'>,
  ): Promise<HttpAnswer> {
    const { breaker } = this.#parts;
    const usual = this.#attemptMs > FETCH_LIMIT_MS ? unlimitedFetch : http1Fetch;
    const send = this.#options.fetch ?? this.#context.environment.fetch ?? usual;
    const count = (result: string): void => this.#context.metrics.calls.inc({ client: this.name, result });
    try {
      // Before the wait, and again after it.
      breaker.check();
      return await this.#inTurn(request.signal, async () => {
        const call = breaker.enter();
        try {
          const answer = await this.#within(this.#attemptMs, late, [request.signal], (signal) =>
            this.#send(path, { ...request, signal, fetch: send, maxResponseBytes: this.#maxResponseBytes }),
          );
          call.end('succeeded');
          count('succeeded');
          return answer;
        } catch (error) {
          const result = error === late || !request.signal.aborted ? resultOf(error) : 'ignored';
          call.end(result);
          count(result === 'succeeded' ? 'refused' : 'failed');
          throw call.isTrial && result === 'failed' ? failedTrial(this.name, error) : error;
        }
      });
    } catch (error) {
      if (KvorumError.is(error, 'ERR_BREAKER_OPEN') && error.cause === undefined) count('rejected');
      throw error;
    }
  }

  /**
   * Runs `call` when it is its turn. A call that has waited for half of its time is refused: it
   * would be cut off, and take the turn of a later call that can succeed.
   */
  async #inTurn<T>(signal: AbortSignal, call: () => Promise<T>): Promise<T> {
    const refused = new AbortController();
    const cancel = this.#context.environment.after(this.#timeoutMs / 2, () => {
      const text = `too many calls of ${JSON.stringify(this.name)} are waiting for their turn`;
      refused.abort(new KvorumError('ERR_OVERLOADED', text, { details: { refusedBy: `calls ${this.name}` } }));
    });
    try {
      return await this.#bulkhead.run(AbortSignal.any([signal, refused.signal]), () => {
        cancel();
        return call();
      });
    } finally {
      cancel();
    }
  }

  #send(path: string, request: CallRequest): Promise<HttpAnswer> {
    const { url } = this.#options;
    if (url !== undefined) return this.#sendToUrl(urlOf(url, path), request);
    const picker = this.#parts.pick();
    return this.#sendToInstance(picker, path, request).catch(async (error: unknown) => {
      if (!KvorumError.is(error, 'ERR_NO_INSTANCE')) throw error;
      await this.#instanceWait.wait(picker, request.signal);
      return await this.#sendToInstance(picker, path, request);
    });
  }

  async #sendToUrl(url: URL, request: CallRequest): Promise<HttpAnswer> {
    const isFirst = request.refusedShards.size === 0;
    try {
      return await exchangeForOneShard(url, request);
    } catch (error) {
      const isFinal = isFirst && KvorumError.is(error, 'ERR_NOT_OWNER') && (await this.#isOtherInstance(url, error));
      throw isFinal ? asFinal(error) : error;
    }
  }

  /**
   * Whether `url` is the address of an instance other than the owner that `refusal` names. Any
   * other URL may be that of a load balancer, through which a repetition can reach the owner.
   */
  async #isOtherInstance({ origin }: URL, { details: { space, address } }: KvorumError): Promise<boolean> {
    const isAt = (each: unknown): boolean => typeof each === 'string' && URL.parse(baseOf(each))?.origin === origin;
    if (typeof address !== 'string' || isAt(address)) return false;
    try {
      const timeout = Math.ceil(Math.min(LOOKUP_MS, this.#attemptMs / 4));
      const { instances } = await this.#context.client.shards(String(space)).get({ timeout });
      return instances.some((instance) => isAt(instance.address));
    } catch {
      // The space may be in another cluster.
      return false;
    }
  }

  #sendToInstance(picker: Picker, path: string, request: CallRequest): Promise<HttpAnswer> {
    const sendTo = (address: string): Promise<HttpAnswer> => {
      request.signal.throwIfAborted();
      return exchangeForOneShard(urlOf(baseOf(address), path), request);
    };
    const picked = picker.use(({ address }) => sendTo(address), { isFailure: (error) => resultOf(error) === 'failed' });
    return picked.catch((error: unknown) => {
      const named = KvorumError.is(error, 'ERR_NOT_OWNER') ? error.details['address'] : null;
      // An answer must not lead the request and its credentials to any other host.
      const isKnown =
        typeof named === 'string' && picker.instances.some(({ address }) => baseOf(address) === baseOf(named));
      if (isKnown && request.isRepeatable) return sendTo(named);
      throw error;
    });
  }

  /** Rejects with `late` after `ms`, and with the reason of the first signal that aborts. */
  async #within<T>(
    ms: number,
    late: KvorumError,
    signals: readonly (AbortSignal | undefined)[],
    run: (signal: AbortSignal) => Promise<T>,
  ): Promise<T> {
    const ended = new AbortController();
    const given = signals.filter((signal) => signal !== undefined);
    const signal = AbortSignal.any([ended.signal, ...given]);
    const { promise: aborted, reject } = Promise.withResolvers<never>();
    const onAbort = (): void => reject(reasonOf(signal));
    if (signal.aborted) throw reasonOf(signal);
    signal.addEventListener('abort', onAbort, { once: true });
    const cancel = this.#context.environment.after(ms, () => ended.abort(late));
    try {
      return await Promise.race([run(signal), aborted]);
    } finally {
      cancel();
      signal.removeEventListener('abort', onAbort);
    }
  }
}

interface CallRequest extends HttpRequest {
  /** A GET, or a request with an idempotency key. No other request is sent twice. */
  readonly isRepeatable: boolean;
  /** Shards that the refusals of this call have named. */
  readonly refusedShards: Set<string>;
}

/** Makes a refusal final like any 409. It keeps its brand, so `KvorumError.is` still knows it. */
function asFinal(refusal: KvorumError): NonRetryableError {
  const { message, cause, code, details, outcome } = refusal;
  const final = new NonRetryableError(message, { cause });
  for (const brand of Object.getOwnPropertySymbols(refusal)) Object.defineProperty(final, brand, { value: true });
  return Object.assign(final, { code, details, outcome, retryable: false });
}

/** A handler that needs two owners succeeds nowhere, and each attempt may repeat its first half. */
async function exchangeForOneShard(url: URL, request: CallRequest): Promise<HttpAnswer> {
  try {
    return await exchange(url, request);
  } catch (error) {
    if (!KvorumError.is(error, 'ERR_NOT_OWNER')) throw error;
    const { details } = error;
    if (request.refusedShards.add(JSON.stringify([details['space'], details['shard']])).size === 1) throw error;
    if (request.method !== 'GET') noteWrite();
    const message = `${request.method} ${url.pathname} was refused for two different shards, and may be half done`;
    const cause = new KvorumError('ERR_HTTP_RESPONSE', message, { outcome: 'unknown', details });
    throw new NonRetryableError(message, { cause });
  }
}

/** Throws ERR_INVALID_ARGUMENT for an unknown option. */
export function checkClientOptions(options: HttpClientOptions): void {
  const { retry = {}, breaker = {}, idempotency = {} } = options;
  checkOptions('httpClient', options, OPTIONS);
  checkOptions('httpClient', idempotency, { header: true, short: true }, 'idempotency');
  const { header = 'Idempotency-Key', short = false } = idempotency;
  if (typeof header !== 'string' || !/^[\w-]+$/u.test(header))
    throw invalidOption('idempotency.header', 'must be the name of a header');
  if (typeof short !== 'boolean') throw invalidOption('idempotency.short', 'must be true or false');
  checkOptions('httpClient', retry, { attempts: true, attemptTimeout: true }, 'retry');
  checkOptions('httpClient', breaker, { failures: true, resetAfter: true }, 'breaker');
}

/** Meaning of an error for the health of the receiver. */
function resultOf(error: unknown): CallResult {
  // The receiver has answered.
  if (NonRetryableError.is(error) || KvorumError.is(error, 'ERR_TOO_LARGE')) return 'succeeded';
  if (!KvorumError.is(error) || error.code === 'ERR_INVALID_ARGUMENT' || error.code === 'ERR_CLOSED') return 'ignored';
  const { status } = error.details;
  return typeof status === 'number' && status < 500 ? 'ignored' : 'failed';
}

/** A trial of the breaker is no attempt of its caller, who would give up during a long outage. */
function failedTrial(name: string, error: unknown): KvorumError {
  const { message, outcome } = error as KvorumError;
  const text = `the circuit breaker of ${JSON.stringify(name)} stays open: ${message}`;
  return new KvorumError('ERR_BREAKER_OPEN', text, {
    cause: error,
    outcome,
    details: { refusedBy: `breaker ${name}` },
  });
}

function headersFrom(given: Readonly<Record<string, string>> | undefined): Headers {
  try {
    return new Headers(given instanceof Headers ? given : { ...given });
  } catch (error) {
    throw invalidOption('headers', messageOf(error));
  }
}

function withTrace(headers: Headers, { trace, traceState }: Trace): Headers {
  if (trace !== undefined && !headers.has('traceparent')) {
    headers.set('traceparent', trace);
    if (traceState !== undefined && !headers.has('tracestate')) headers.set('tracestate', traceState);
  }
  return headers;
}

/** Returns the key as the receiver gets it. */
function addKey(headers: Headers, whole: string, form: HttpClientOptions['idempotency'] = {}): string {
  if (!/^[\x21-\x7E]{1,4096}$/u.test(whole))
    throw invalidOption('idempotencyKey', 'must be printable ASCII without spaces');
  const { header = 'Idempotency-Key', short = false } = form;
  const key = short ? uuidOfKey(whole) : whole;
  if ((headers.get(header) ?? key) !== key) {
    const remedy =
      'Remove the header, which keeps the keys that open runs have sent. For new runs, you can pass its value as ' +
      'the option idempotencyKey';
    throw mistake(invalidOption('headers', `must not have an ${header} besides the key of the call. ${remedy}`));
  }
  headers.set(header, key);
  return key;
}

function unlimitedFetch(url: URL, init: RequestInit): Promise<Response> {
  return http1Fetch(url, init, { headersTimeout: 0, bodyTimeout: 0 });
}

function baseOf(address: string): string {
  return /^https?:\/\//u.test(address) ? address : `http://${address}`;
}

function positive(option: string, value: number): number {
  if (Number.isSafeInteger(value) && value >= 1) return value;
  throw invalidOption(option, 'must be an integer of at least 1');
}
