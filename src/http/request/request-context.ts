/**
 * Takes one request through admission to its handler, and turns each failure into a problem. The
 * handler reads through `body`, and responds through `reply`.
 */
import { Buffer } from 'node:buffer';
import type { IncomingMessage, ServerResponse } from 'node:http';
import { performance } from 'node:perf_hooks';

import { PAUSED_BYTES, type Applicant } from '../../api/api-gate.ts';
import type { Key } from '../../api/kvorum-node.ts';
import { DEFAULT_TIMEOUT_MS } from '../../api/limits.ts';
import { KvorumError } from '../../errors.ts';
import { PROBLEM_TYPE, problemOf, reportable, unknownPath } from '../problem.ts';
import type { ServerContext } from '../server-context.ts';
import { withNamelessCertificate } from '../tls/refused-certificate.ts';
import { errorEvent, eventStreamType } from './event-stream.ts';
import { REPLAYED } from './idempotency.ts';
import { KEY_PREFIX, keyOfPath, type KeyEncoding } from './key-path.ts';
import { Pass, type ServedRoute } from './pass.ts';
import { parseQuery, timeoutIn, type QueryOf, type QuerySpec } from './query.ts';
import { Reply, type BatchPart } from './reply.ts';
import { RequestBody } from './request-body.ts';

/**
 * Request after `rewriteUrl`: `url` is the path for the router, `originalUrl` the one of the
 * client.
 */
type Request = IncomingMessage & { originalUrl?: string };

/** Statuses of errors that pass, as while a node starts, closes or is overloaded. */
const PASSING_STATUSES: ReadonlySet<number> = new Set([429, 503, 504]);

export class RequestContext implements Applicant {
  readonly server: ServerContext;
  readonly request: Request;
  readonly requestId: string;
  readonly response: ServerResponse;
  readonly pass: Pass;
  readonly body: RequestBody<RequestContext>;
  readonly reply: Reply;
  readonly #part: BatchPart | null;
  /** Continues the request after its wait for a limit. */
  #afterWait: (() => void) | null = null;
  /** Time that the request has waited for its slot. */
  #queuedMs = 0;

  constructor(
    server: ServerContext,
    route: ServedRoute,
    request: IncomingMessage,
    response: ServerResponse,
    part: BatchPart | null = null,
  ) {
    this.#part = part;
    this.server = server;
    this.request = request;
    this.response = response;
    this.requestId = server.requestId(request.headers['x-request-id']);
    this.pass = new Pass(server, route, request, request.method ?? '', this.requestId);
    this.body = new RequestBody<RequestContext>(this, part);
    this.reply = new Reply(this, part);
    if (part === null) this.pass.connection.last = response;
  }

  /**
   * Returns the context of a call of this batch. The batch leaves its slot and its share to its
   * calls: otherwise batches could take all slots, and wait for their own calls.
   */
  openPart(route: ServedRoute, request: IncomingMessage, part: BatchPart): RequestContext {
    this.pass.load.leave();
    this.pass.leaveShare();
    return new RequestContext(this.server, route, request, this.response, part);
  }

  get isBatched(): boolean {
    return this.#part !== null;
  }

  /** Runs `handle` when the request has a slot, or answers with the reason for refusing it. */
  begin(handle: (context: RequestContext) => void): void {
    try {
      if (!this.#admit()) return;
      if (this.pass.load.enter(this)) {
        this.run(() => handle(this));
        return;
      }
      this.awaitTurn(() => {
        this.#queuedMs = Math.floor(performance.now() - this.pass.startedAt);
        this.run(() => handle(this));
      });
    } catch (error) {
      this.fail(error);
    }
  }

  get maxWaitMs(): number {
    const timeoutMs = timeoutIn(this.#rawQuery) ?? DEFAULT_TIMEOUT_MS;
    return Math.max(1, this.pass.startedAt + timeoutMs - performance.now());
  }

  get heldBytes(): number {
    const { 'content-length': length, 'transfer-encoding': encoding } = this.request.headers;
    const announced = encoding === undefined ? Number(length ?? 0) : Infinity;
    return this.#target.length + Math.min(announced, this.body.receivedBytes + PAUSED_BYTES);
  }

  onTurn(refusal: KvorumError | null): void {
    const next = this.#afterWait!;
    this.#afterWait = null;
    try {
      if (refusal !== null) this.fail(refusal);
      else if (this.request.socket.destroyed) this.reply.hangUp();
      else next();
    } catch (error) {
      this.fail(error);
    }
  }

  /** Calls `next` when the limit for which the request waits has room. */
  awaitTurn(next: () => void): void {
    this.#afterWait = next;
    // The connection tells only its newest request that it has closed.
    this.request.once('close', () => {
      if (this.request.socket.destroyed && (this.pass.load.isWaiting || this.body.isReading)) this.reply.hangUp();
    });
  }

  /** Checks the caller. Answers with the reason if it is refused. */
  #admit(): boolean {
    const { server, request } = this;
    const refused = this.pass.portRefusal(this.isBatched ? null : request);
    if (refused !== null) {
      this.fail(refused);
      return false;
    }
    const caller = this.pass.route.open ? 'everyone' : server.callerOf(request, this.pass.startedAt);
    if (caller === null) {
      this.fail(server.unauthenticated(request), ['WWW-Authenticate', 'Bearer realm="kvorum"']);
      return false;
    }
    // RFC 9112 §3.2. Node.js would refuse it without a problem document.
    if (request.headers.host === undefined && request.httpVersion === '1.1') {
      this.fail(new KvorumError('ERR_INVALID_ARGUMENT', 'the Host header is missing'));
      return false;
    }
    const limited = this.pass.admit(caller, this.#part?.isFirst);
    // A caller with too many connections must not keep this one.
    if (limited !== null)
      this.fail(limited, limited.details['reason'] === 'connections' ? ['Connection', 'close'] : []);
    return limited === null;
  }

  /** Checks the token again, for an answer that lasts. */
  isAdmitted(): boolean {
    return this.pass.route.open || this.server.callerOf(this.request, performance.now()) !== null;
  }

  /** Runs a part of the request for its caller, whose permissions the node checks. */
  run(task: () => void): void {
    this.pass.run(task);
  }

  /** Aborts when the client disconnects. */
  get signal(): AbortSignal {
    return this.pass.connection.signal;
  }

  /**
   * Declares a long wait: the call ends as soon as the client is gone, and leaves its slot to
   * other requests. Throws ERR_OVERLOADED if too many calls wait.
   */
  wait(): void {
    if (this.isBatched) return;
    this.pass.becomeWaiter();
    this.pass.connection.waiting = true;
  }

  /** Parses the query. Its `timeout` is what the wait for a slot has left. */
  query<S extends QuerySpec>(spec: S): QueryOf<S> {
    const options = parseQuery(this.#rawQuery, spec);
    if (this.#queuedMs === 0 || typeof options['timeout'] !== 'number') return options;
    return { ...options, timeout: Math.max(1, options['timeout'] - this.#queuedMs) };
  }

  get #rawQuery(): string {
    const target = this.#target;
    const at = target.indexOf('?');
    return at === -1 ? '' : target.slice(at + 1);
  }

  /** Returns the key in the path. */
  key(encoding: KeyEncoding | undefined): Key {
    const target = this.#target;
    if (!target.startsWith(KEY_PREFIX)) {
      // The router decodes the path, so /v1/%6Bv/a also gets here. Such prefixes are not supported.
      throw unknownPath();
    }
    const end = target.indexOf('?', KEY_PREFIX.length);
    return keyOfPath(target.slice(KEY_PREFIX.length, end === -1 ? target.length : end), encoding);
  }

  /** Returns the segment of the path after `prefix`, without decoding it. */
  segment(prefix: string): string {
    const target = this.#target;
    // As in `key`.
    if (!target.startsWith(prefix)) throw unknownPath();
    const rest = target.slice(prefix.length);
    const end = rest.search(/[/?]/u);
    return end === -1 ? rest : rest.slice(0, end);
  }

  get #target(): string {
    return this.request.originalUrl ?? this.request.url ?? '/';
  }

  /** Calls `answer` with the value of the promise. Answers errors with a problem. */
  settle<T>(promise: Promise<T>, answer: (context: RequestContext, value: T) => void): void {
    promise.then(
      (value) => {
        try {
          answer(this, value);
        } catch (error) {
          this.fail(error);
        }
      },
      (error: unknown) => this.fail(error),
    );
  }

  /** Answers with a problem. Any error other than a KvorumError is logged as ERR_INTERNAL. */
  fail(thrown: unknown, headers: string[] = []): void {
    if (this.reply.isDone) return;
    this.pass.auditRefusal(thrown, this.#target);
    if (this.request.socket.destroyed) {
      // The client is gone, which has most likely caused the error through `signal`.
      this.reply.hangUp();
      return;
    }
    const error = withNamelessCertificate(reportable(thrown, this.pass.route.mutating), this.request);
    if (error.code === 'ERR_INTERNAL') {
      this.server.logger?.error({ err: thrown, requestId: this.requestId }, 'request failed with an internal error');
    }
    const problem = problemOf(error, this.requestId);
    if (this.isBatched) return this.reply.finish(problem.status, Buffer.from(problem.json, 'utf8'), problem.retryAfter);
    const isEvent = PASSING_STATUSES.has(problem.status) && this.#isEventSource;
    const type = isEvent ? eventStreamType(this.request) : PROBLEM_TYPE;
    headers.push('Content-Type', type, 'X-Content-Type-Options', 'nosniff');
    if (error.details['replayed'] === true) headers.push(...REPLAYED);
    if (problem.retryAfter !== null) headers.push('Retry-After', String(problem.retryAfter));
    this.body.skip();
    if (!isEvent) return this.reply.send(problem.status, headers, null, Buffer.from(problem.json, 'utf8'));
    this.reply.refusedWith = problem.status;
    this.reply.send(200, headers, null, errorEvent(problem.json));
  }

  /**
   * True for the request of an EventSource. It reconnects after a stream has ended, but never after
   * another status than 200, so it gets a passing error as an event. Scripts send the same
   * `Accept`, and need the status. `Last-Event-ID` shows an EventSource, and so does `no-cache`:
   * the events of elections and services have no ids. Kvorum's clients always send `timeout`.
   */
  get #isEventSource(): boolean {
    const { accept, 'last-event-id': lastId, 'cache-control': caching } = this.request.headers;
    if (lastId === undefined && caching !== 'no-cache') return false;
    const asksForEvents = accept?.toLowerCase().includes('text/event-stream') === true;
    return this.pass.route.isStream === true && asksForEvents && timeoutIn(this.#rawQuery) === null;
  }

  onStreamEnd(): void {
    this.pass.load.leave();
  }
}
