/**
 * One request and its answer. It writes a flat list of headers and one string directly to the
 * response of Node.js, which sends both in one write.
 */
import { Buffer } from 'node:buffer';
import type { IncomingMessage, ServerResponse } from 'node:http';
import { performance } from 'node:perf_hooks';

import { checkJsonItems } from '../../api/request-items.ts';
import { budgetOf } from '../../base/budget.ts';
import { KvorumError } from '../../errors.ts';
import type { Role } from '../../machine/access/policy.ts';
import type { Written } from '../../api/coordination.ts';
import type { AnswerHead, Key } from '../../api/kvorum-node.ts';
import { holdUntilSent, STEP_WEIGHT } from '../../base/outflow.ts';
import { PAUSED_BYTES, READ_BYTES, type Applicant } from '../../api/api-gate.ts';
import { BATCH_OFFER, MAX_BATCHED_ANSWER_BYTES, STATUS_SEND_ALONE, type BatchedAnswer } from '../../api/batch.ts';
import { DEFAULT_TIMEOUT_MS } from '../../api/limits.ts';
import type { BodyParser } from './body.ts';
import type { BodyReader } from '../connection.ts';
import { sendParts, sendPieces, type Download } from './download.ts';
import { checkStreamForm, isChunked } from './chunked-sink.ts';
import { errorEvent, EventStream, eventStreamType, type EventSource } from './event-stream.ts';
import { KEY_PREFIX, keyOfPath, type KeyEncoding } from './key-path.ts';
import { STATUS_HUNG_UP } from '../metrics.ts';
import { REPLAYED } from './idempotency.ts';
import { MAX_JSON_BYTES } from '../options.ts';
import { Pass, type ServedRoute } from './pass.ts';
import { PROBLEM_TYPE, problemOf, reportable, unknownPath } from '../problem.ts';
import { parseQuery, timeoutIn, type QueryOf, type QuerySpec } from './query.ts';
import { withNamelessCertificate } from '../tls/refused-certificate.ts';
import type { ServerContext } from '../server-context.ts';

/**
 * Request after `rewriteUrl`: `url` is the path for the router, `originalUrl` the one of the
 * client.
 */
type Request = IncomingMessage & { originalUrl?: string };

const CACHE_CONTROL = { revalidate: 'no-cache', immutable: 'public, max-age=31536000, immutable' } as const;

const NO_BYTES: Uint8Array = Buffer.alloc(0);

/**
 * Limits the bytes of a refused body that are read and dropped, so that the client reads the
 * answer. A longer body ends the connection.
 */
const MAX_DISCARDED_BYTES = 8 * 1024 * 1024;

/** Values up to this size are copied, so that headers and value are one write. */
const ONE_WRITE_BYTES = 8 * 1024;

/** Statuses of errors that pass, as while a node starts, closes or is overloaded. */
const PASSING_STATUSES: ReadonlySet<number> = new Set([429, 503, 504]);

/** A call in a batch. It neither reads from its connection, nor writes to it. */
export interface BatchPart {
  readonly body: Uint8Array;
  readonly isFirst: boolean;
  /** Called once, also if the client is gone. */
  answer(answer: BatchedAnswer): void;
}

export class RequestContext implements BodyReader, Applicant {
  readonly server: ServerContext;
  readonly request: Request;
  readonly requestId: string;
  readonly #route: ServedRoute;
  readonly #response: ServerResponse;
  readonly #pass: Pass;
  readonly #part: BatchPart | null;
  /** Continues the request after its wait for a limit. */
  #afterWait: (() => void) | null = null;
  /** Time that the request has waited for its slot. */
  #queuedMs = 0;
  /** Source of a stream that waits for its slot. */
  #source: EventSource | null = null;
  /** Status of an error that was sent as an event. */
  #refusedWith: number | null = null;
  #done = false;
  #isReading = false;
  #receivedBytes = 0;
  #discardedBytes = 0;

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
    this.#route = route;
    this.#response = response;
    this.requestId = server.requestId(request.headers['x-request-id']);
    this.#pass = new Pass(server, route, request, request.method ?? '', this.requestId);
    if (part === null) this.#pass.connection.last = response;
  }

  /**
   * Returns the context of a call of this batch. The batch leaves its slot and its share to its
   * calls: otherwise batches could take all slots, and wait for their own calls.
   */
  openPart(route: ServedRoute, request: IncomingMessage, part: BatchPart): RequestContext {
    this.#pass.load.leave();
    this.#pass.leaveShare();
    return new RequestContext(this.server, route, request, this.#response, part);
  }

  get isBatched(): boolean {
    return this.#part !== null;
  }

  /** Runs `handle` when the request has a slot, or answers with the reason for refusing it. */
  begin(handle: (context: RequestContext) => void): void {
    try {
      if (!this.#admit()) return;
      if (this.#pass.load.enter(this)) {
        this.run(() => handle(this));
        return;
      }
      this.#await(() => {
        this.#queuedMs = Math.floor(performance.now() - this.#pass.startedAt);
        this.run(() => handle(this));
      });
    } catch (error) {
      this.fail(error);
    }
  }

  get maxWaitMs(): number {
    const timeoutMs = timeoutIn(this.#rawQuery) ?? DEFAULT_TIMEOUT_MS;
    return Math.max(1, this.#pass.startedAt + timeoutMs - performance.now());
  }

  get heldBytes(): number {
    const { 'content-length': length, 'transfer-encoding': encoding } = this.request.headers;
    const announced = encoding === undefined ? Number(length ?? 0) : Infinity;
    return this.#target.length + Math.min(announced, this.#receivedBytes + PAUSED_BYTES);
  }

  onTurn(refusal: KvorumError | null): void {
    const next = this.#afterWait!;
    this.#afterWait = null;
    try {
      if (refusal !== null) this.fail(refusal);
      else if (this.request.socket.destroyed) this.hangUp();
      else next();
    } catch (error) {
      this.fail(error);
    }
  }

  #await(next: () => void): void {
    this.#afterWait = next;
    // The connection tells only its newest request that it has closed.
    this.request.once('close', () => {
      if (this.request.socket.destroyed && (this.#pass.load.isWaiting || this.#isReading)) this.hangUp();
    });
  }

  /** Checks the caller. Answers with the reason if it is refused. */
  #admit(): boolean {
    const { server, request } = this;
    const refused = this.#pass.portRefusal(this.isBatched ? null : request);
    if (refused !== null) {
      this.fail(refused);
      return false;
    }
    const caller = this.#route.open ? 'everyone' : server.callerOf(request, this.#pass.startedAt);
    if (caller === null) {
      this.fail(server.unauthenticated(request), ['WWW-Authenticate', 'Bearer realm="kvorum"']);
      return false;
    }
    // RFC 9112 §3.2. Node.js would refuse it without a problem document.
    if (request.headers.host === undefined && request.httpVersion === '1.1') {
      this.fail(new KvorumError('ERR_INVALID_ARGUMENT', 'the Host header is missing'));
      return false;
    }
    const limited = this.#pass.admit(caller, this.#part?.isFirst);
    // A caller with too many connections must not keep this one.
    if (limited !== null)
      this.fail(limited, limited.details['reason'] === 'connections' ? ['Connection', 'close'] : []);
    return limited === null;
  }

  /** Checks the token again, for an answer that lasts. */
  isAdmitted(): boolean {
    return this.#route.open || this.server.callerOf(this.request, performance.now()) !== null;
  }

  /** Runs a part of the request for its caller, whose permissions the node checks. */
  run(task: () => void): void {
    this.#pass.run(task);
  }

  /** Aborts when the client disconnects. */
  get signal(): AbortSignal {
    return this.#pass.connection.signal;
  }

  /**
   * Declares a long wait: the call ends as soon as the client is gone, and leaves its slot to
   * other requests. Throws ERR_OVERLOADED if too many calls wait.
   */
  wait(): void {
    if (this.isBatched) return;
    this.#pass.becomeWaiter();
    this.#pass.connection.waiting = true;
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

  /** Reads the whole body, up to the limit of the route, and passes it to `next`. */
  readBody(next: (context: RequestContext, body: Uint8Array) => void): void {
    const limit = this.#route.body?.maxBytes?.(this.server.node.limits) ?? MAX_JSON_BYTES;
    if (this.#part !== null) {
      if (this.#part.body.length > limit) throw tooLarge(limit);
      return next(this, this.#part.body);
    }
    const { headers } = this.request;
    const length = headers['content-length'];
    const encoding = headers['content-encoding'];
    if (encoding !== undefined && encoding !== 'identity') {
      // The encoding is not stored, so readers could not decode the value.
      throw new KvorumError(
        'ERR_UNSUPPORTED_MEDIA_TYPE',
        'Content-Encoding is not supported; send the value without it',
      );
    }
    if (headers['content-range'] !== undefined) {
      throw new KvorumError('ERR_INVALID_ARGUMENT', 'Content-Range is not supported; send the whole value'); // RFC 9110 §14.5
    }
    if (length === '0' || (length === undefined && headers['transfer-encoding'] === undefined)) {
      next(this, NO_BYTES);
      return;
    }
    if (length !== undefined && Number(length) > limit) throw tooLarge(limit);
    if (headers.expect !== undefined && awaitsContinue(this.request)) this.#response.writeContinue();

    const { request } = this;
    let first: Buffer | null = null;
    let chunks: Buffer[] | null = null;
    const complete = (): void => {
      this.#isReading = false;
      // With pipelining, the body of the next request may be arriving already.
      if (this.#pass.connection.reading === this) this.#pass.connection.reading = null;
      const budget = budgetOf(this.server.node);
      if (budget.takesAtOnce(this.#receivedBytes)) handOver();
      else this.settle(budget.turn(this.#receivedBytes, { timeoutMs: this.maxWaitMs }), handOver);
    };
    const handOver = (): void => {
      if (this.#done) return;
      const size = this.#receivedBytes;
      try {
        if (length === undefined) this.#pass.load.reserveBody(size, size);
        const body = chunks === null ? (first ?? NO_BYTES) : Buffer.concat(chunks, size);
        // The listeners last as long as the request, and must not keep a second copy.
        chunks = null;
        // This event has lost the context of the request.
        this.run(() => next(this, body));
      } catch (error) {
        this.fail(error);
      }
    };
    this.#isReading = true;
    if (!request.complete) this.#pass.connection.reading = this;
    request.on('data', (chunk: Buffer) => {
      if (this.#done) {
        this.#discard(chunk);
        return;
      }
      const size = (this.#receivedBytes += chunk.length);
      if (first === null) first = chunk;
      else (chunks ??= [first]).push(chunk);
      try {
        if (size > limit) throw tooLarge(limit);
        // A long body of unknown length may reach the limit.
        const expected = Number(length ?? (size > READ_BYTES ? limit : size));
        if (this.#pass.load.reserveBody(size, expected)) return;
        request.pause();
        this.#await(() => (request.readableEnded ? complete() : request.resume()));
      } catch (error) {
        this.fail(error);
      }
    });
    request.on('end', () => {
      if (!this.#done && !this.#pass.load.isWaiting) complete();
    });
  }

  /**
   * Reads a JSON body, and passes the result of `parse` to `next`. Throws or answers
   * ERR_UNSUPPORTED_MEDIA_TYPE and ERR_INVALID_ARGUMENT.
   */
  readJson<T>(parse: BodyParser<T>, next: (context: RequestContext, body: T) => void): void {
    this.#wantJson();
    this.readBody((context, bytes) => next(context, parse(jsonOf(bytes))));
  }

  /** Reads an optional JSON body. A body that exists must be valid. */
  readOptionalJson<T>(parse: BodyParser<T>, next: (context: RequestContext, body: T) => void): void {
    this.readBody((context, bytes) => {
      if (bytes.length > 0) this.#wantJson();
      next(context, parse(bytes.length > 0 ? jsonOf(bytes) : {}));
    });
  }

  #wantJson(): void {
    const type = this.request.headers['content-type'] ?? '';
    if (type.split(';', 1)[0]!.trim().toLowerCase() === 'application/json') return;
    throw new KvorumError('ERR_UNSUPPORTED_MEDIA_TYPE', 'this call needs Content-Type: application/json');
  }

  /** Appends the common headers of all answers to `headers`. */
  #head(status: number, headers: string[], head: AnswerHead, revision: number): string[] {
    headers.push(
      'Cache-Control',
      status < 400 && this.#route.cache !== undefined ? CACHE_CONTROL[this.#route.cache] : 'no-store',
      // Pages of other origins cannot embed the answer either: old browsers do not say where a
      // request comes from.
      'Cross-Origin-Resource-Policy',
      'same-origin',
      'X-Group',
      String(head.group),
      'X-Revision',
      String(revision),
      'X-Raft-Term',
      String(head.term),
      'X-Served-By',
      head.servedBy,
      'X-Request-Id',
      this.requestId,
      BATCH_OFFER,
      '1',
    );
    const { limiter } = this.server;
    const cors = this.server.corsOf(this.request);
    if (cors !== null) headers.push(...cors);
    if (limiter.closing) headers.push('Connection', 'close');
    return headers;
  }

  /**
   * Answers with `body`. A string must be ASCII, because its length is sent as its size in bytes.
   */
  send(status: number, headers: string[], revision: number | null, body: string | Buffer): void {
    if (this.#done) return;
    if (this.isBatched) return this.#finish(status, body);
    const head = this.server.node.head();
    headers.push('Content-Length', String(body.length));
    this.#write(status, this.#head(status, headers, head, revision ?? head.revision), body);
  }

  /** Answers with a value. Small values are sent in one write with the headers. */
  sendValue(headers: string[], revision: number, value: Buffer): void {
    this.send(200, headers, revision, value.length <= ONE_WRITE_BYTES ? value.toString('latin1') : value);
  }

  sendJson(status: number, json: string, revision: number | null = null, type = 'application/json'): void {
    this.sendText(status, json, type, revision);
  }

  /** Answers a request that may have changed the state. */
  sendWritten(status: number, json: string, { revision, replayed }: Written): void {
    const headers = ['Content-Type', 'application/json', 'X-Content-Type-Options', 'nosniff'];
    if (replayed === true) headers.push(...REPLAYED);
    this.send(status, headers, revision, Buffer.from(json, 'utf8'));
  }

  /** Answers 200 with JSON of entries of this weight. Much of it is converted and sent in steps. */
  sendEntries(json: Iterable<string>, weight: number, written: Written): void {
    if (this.#done) return;
    if (weight <= STEP_WEIGHT) return this.sendWritten(200, [...json].join(''), written);
    if (this.isBatched) return this.#finish(STATUS_SEND_ALONE);
    if (this.request.socket.destroyed) return this.#finish(STATUS_HUNG_UP);
    const { revision, replayed } = written;
    const { logger, node, streams } = this.server;
    const headers = ['Content-Type', 'application/json', 'X-Content-Type-Options', 'nosniff'];
    if (replayed === true) headers.push(...REPLAYED);
    this.#response.writeHead(200, this.#head(200, headers, node.head(), revision));
    this.#done = true;
    sendPieces(this.#response, json, weight, streams.limits)
      .catch((error: unknown) => logger?.error({ err: error, requestId: this.requestId }, 'sending an answer failed'))
      .finally(() => this.#finish(200));
  }

  sendText(status: number, text: string, type: string, revision: number | null = null): void {
    const headers = ['Content-Type', type, 'X-Content-Type-Options', 'nosniff'];
    this.send(status, headers, revision, Buffer.from(text, 'utf8'));
  }

  /** Answers without content, such as 304. */
  sendNothing(status: number, headers: string[], revision: number | null = null): void {
    if (this.#done) return;
    if (this.isBatched) return this.#finish(status);
    const head = this.server.node.head();
    this.#write(status, this.#head(status, headers, head, revision ?? head.revision), '');
  }

  /** Answers with a problem. Any error other than a KvorumError is logged as ERR_INTERNAL. */
  fail(thrown: unknown, headers: string[] = []): void {
    if (this.#done) return;
    this.#pass.auditRefusal(thrown, this.#target);
    if (this.request.socket.destroyed) {
      // The client is gone, which has most likely caused the error through `signal`.
      this.#finish(STATUS_HUNG_UP);
      return;
    }
    const error = withNamelessCertificate(reportable(thrown, this.#route.mutating), this.request);
    if (error.code === 'ERR_INTERNAL') {
      this.server.logger?.error({ err: thrown, requestId: this.requestId }, 'request failed with an internal error');
    }
    const problem = problemOf(error, this.requestId);
    if (this.isBatched) return this.#finish(problem.status, Buffer.from(problem.json, 'utf8'), problem.retryAfter);
    const isEvent = PASSING_STATUSES.has(problem.status) && this.#isEventSource;
    const type = isEvent ? eventStreamType(this.request) : PROBLEM_TYPE;
    headers.push('Content-Type', type, 'X-Content-Type-Options', 'nosniff');
    if (error.details['replayed'] === true) headers.push(...REPLAYED);
    if (problem.retryAfter !== null) headers.push('Retry-After', String(problem.retryAfter));
    if (this.#isReading) this.request.resume();
    else this.request.on('data', (chunk: Buffer) => this.#discard(chunk));
    if (!isEvent) return this.send(problem.status, headers, null, Buffer.from(problem.json, 'utf8'));
    // The metrics count the refusal.
    this.#refusedWith = problem.status;
    this.send(200, headers, null, errorEvent(problem.json));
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
    return this.#route.isStream === true && asksForEvents && timeoutIn(this.#rawQuery) === null;
  }

  /**
   * Starts an event stream. From now on the stream counts towards the limits, not the request.
   * `source` is always closed in the end, even if the client is gone already.
   */
  stream(source: EventSource): void {
    if (this.#done || this.request.socket.destroyed) {
      source.close();
      this.hangUp();
      return;
    }
    this.#source = source;
    try {
      checkStreamForm(this.request);
      if (this.#pass.load.becomeStream()) this.#startStream(source);
      else this.#await(() => this.#startStream(source));
    } catch (error) {
      this.fail(error);
    }
  }

  onStreamEnd(): void {
    this.#pass.load.leave();
  }

  #startStream(source: EventSource): void {
    const { streams, node } = this.server;
    const headers = ['Content-Type', eventStreamType(this.request), 'X-Accel-Buffering', 'no'];
    headers.push('X-Content-Type-Options', 'nosniff', 'Connection', 'close');
    if (this.request.method === 'HEAD') {
      this.sendNothing(200, headers);
      return;
    }
    const response = this.#response;
    // Without chunks, a stream ends with its connection.
    if (!isChunked(this.request)) response.removeHeader('Transfer-Encoding');
    const head = node.head();
    response.writeHead(200, this.#head(200, headers, head, head.revision));
    this.#source = null;
    this.#record(200);
    const stream = new EventStream(streams, response, source, this);
    this.#pass.connection.probe = () => stream.sendHeartbeat();
    streams.add(stream);
  }

  /**
   * Sends a file of unknown length, and closes it in the end. From now on the request does not
   * count towards the limits, because it may take long. The download breaks off if the caller loses
   * its token or the role.
   */
  download(type: string, role: Role, download: Download): void {
    const { file, revision } = download;
    const { limiter, logger, node, streams } = this.server;
    const refused = limiter.closing ? this.server.shed('closing') : null;
    const headers = ['Content-Type', type, 'X-Content-Type-Options', 'nosniff', 'Connection', 'close'];
    if (this.#done || this.request.socket.destroyed || refused !== null || this.request.method === 'HEAD') {
      download.close();
      if (refused === null) this.sendNothing(200, headers, revision);
      else this.fail(refused);
      return;
    }
    this.#response.writeHead(200, this.#head(200, headers, node.head(), revision));
    this.#finish(200);
    // The connection ends with the file, and is not idle until then.
    this.#pass.connection.calls++;
    sendParts(this.#response, file, streams.limits.stallMs, () => this.#checkLasting(role))
      .catch((error: unknown) => {
        const { requestId } = this;
        if (KvorumError.is(error, 'ERR_UNAUTHENTICATED') || KvorumError.is(error, 'ERR_FORBIDDEN')) {
          logger?.warn({ requestId, reason: error.message }, 'download ended: the caller has lost its permission');
        } else {
          logger?.error({ err: error, requestId }, 'sending a file failed');
        }
      })
      .finally(() => download.close());
  }

  /** Throws if the node would refuse the request now. */
  #checkLasting(role: Role): void {
    if (!this.isAdmitted()) {
      throw new KvorumError('ERR_UNAUTHENTICATED', 'the token of this download is not valid any more');
    }
    this.run(() => {
      // The policy counts each refusal of `checkRole`, also while it refuses nothing.
      if (this.server.access?.permits([{ role }]) === false) this.server.checkRole(role);
    });
  }

  get arrived(): boolean {
    return this.request.complete;
  }

  /** Called if the client disconnects while its body is read. */
  hangUp(): void {
    if (!this.#done) this.#finish(STATUS_HUNG_UP);
  }

  #write(status: number, headers: string[], body: string | Buffer): void {
    const response = this.#response;
    if (this.request.socket.destroyed) {
      this.#finish(STATUS_HUNG_UP);
      return;
    }
    response.writeHead(status, headers);
    response.end(body, 'latin1');
    const { budget, stallMs } = this.server.streams.limits;
    holdUntilSent(budget, response, stallMs);
    this.#finish(status);
  }

  /** Ends the request. A call in a batch also hands over its answer: `body` and `retryAfter`. */
  #finish(status: number, body: string | Buffer = '', retryAfter: number | null = null): void {
    if (body.length > MAX_BATCHED_ANSWER_BYTES) return this.#finish(STATUS_SEND_ALONE);
    this.#record(status);
    // Before the slot is free, since a node that closes waits only for the slots.
    this.#part?.answer({ status, body: body.toString(), ...(retryAfter !== null && { retryAfter }) });
    this.#pass.load.leave();
    this.#source?.close();
  }

  #record(status: number): void {
    this.#done = true;
    if (this.#pass.connection.reading === this) this.#pass.connection.reading = null;
    this.#pass.end(this.#refusedWith ?? status);
  }

  #discard(chunk: Buffer): void {
    this.#discardedBytes += chunk.length;
    if (this.#discardedBytes > MAX_DISCARDED_BYTES) this.request.socket.destroy();
  }
}

const utf8 = new TextDecoder('utf-8', { fatal: true });

/**
 * True if the client waits for `100 Continue` before it sends the body. HTTP/1.0 does not have that
 * status.
 */
function awaitsContinue({ headers, httpVersion }: IncomingMessage): boolean {
  return httpVersion !== '1.0' && /(?:^|\W)100-continue(?:$|\W)/iu.test(headers.expect ?? '');
}

function jsonOf(bytes: Uint8Array): unknown {
  checkJsonItems(bytes);
  try {
    return JSON.parse(utf8.decode(bytes));
  } catch (error) {
    throw new KvorumError('ERR_INVALID_ARGUMENT', `the body is not JSON: ${(error as Error).message}`);
  }
}

function tooLarge(limit: number): KvorumError {
  return new KvorumError('ERR_TOO_LARGE', `the body is larger than ${limit} bytes`, { details: { limit } });
}
