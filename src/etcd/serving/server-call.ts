/**
 * One call from its admission to its end: reads the requests, runs the handler and applies the
 * limits. Subclasses move the bytes, over gRPC or through the gateway.
 */
import { performance } from 'node:perf_hooks';
import type { TLSSocket } from 'node:tls';

import type { Caller } from '../../api/access.ts';
import { PAUSED_BYTES, READ_BYTES, type Applicant, type GatePass, type GateRequest } from '../../api/api-gate.ts';
import type { KvorumNode } from '../../api/kvorum-node.ts';
import { MAX_TIMEOUT_MS } from '../../api/limits.ts';
import { replicaStatusOf } from '../../api/replica-status.ts';
import type { BlockWriter } from '../../block-writer.ts';
import { KvorumError } from '../../errors.ts';
import { Outflow, Pace, timeToRead, type Sink } from '../../outflow.ts';
import { EtcdError, etcdError } from '../errors.ts';
import type { StreamCall } from '../handler.ts';
import { LongResponse } from '../long-message.ts';
import type { Message } from '../messages.ts';
import {
  clientErrorOf,
  deadlineExceeded,
  isLoginOutdated,
  metricStatusOf,
  notStarted,
  STATUS_HUNG_UP,
  streamTokenEnded,
} from './call-errors.ts';
import { RequestQueue } from './request-queue.ts';
import type { Endpoint, ServerState, Supervised } from './server-state.ts';

/** Cuts received bytes into requests. Its methods throw an EtcdError for bad input. */
export interface RequestReader {
  /** Bytes that were pushed and are not part of a returned request. */
  readonly bufferedBytes: number;
  /** Size that `bufferedBytes` may reach until the next request is complete. */
  readonly expectedBytes: number;
  push(chunk: Buffer): void;
  /** Returns the next request; null if it is not complete. `isLast`: no more bytes follow. */
  read(isLast: boolean): object | null;
}

type AnyHandler = (input: object, call: ServerCall) => object | undefined | Promise<object | undefined>;

/** Default time limit of the node's calls. It holds for a write if the leader is not stable. */
const NODE_TIMEOUT_MS = 4000;

/** Methods that make at most one write. They wait for the budget until their own deadline. */
const PATIENT: ReadonlySet<string> = new Set(['Range', 'Put', 'DeleteRange', 'Txn']);

/**
 * Methods that only wait for a commit, and pass `writeOptions`. While the leader stays, they wait
 * until their deadline. Freeing calls need not, because they pass the waiting writes.
 */
const WRITES: ReadonlySet<string> = new Set(['Put', 'DeleteRange', 'Txn', 'Compact', 'LeaseGrant', 'Proclaim']);

/** Longest delay that a timer can have. */
const MAX_TIMER_MS = 2 ** 31 - 1;

export abstract class ServerCall implements StreamCall<object>, Supervised, Applicant {
  protected readonly server: ServerState;
  protected readonly endpoint: Endpoint;
  /** A part of a long response is sent, and its rest is not. */
  protected isMidMessage = false;
  readonly #request: GateRequest;
  readonly #reader: RequestReader;
  readonly #pass: GatePass;
  /** Times by the monotonic clock. */
  readonly #deadline: number;
  #tokenCheckedAt: number;
  /** Revision of the access policy when the call began. */
  readonly #policyRevision: number;
  /** The call began before the node had joined, so its caller is not checked yet. */
  readonly #isEarly: boolean;
  /** End of the waits for the node; null while the node's default holds. */
  #patientUntil: number | null = null;
  /** Term and time at which a write has begun under a leader; null for other calls. */
  #writing: { readonly term: number; readonly since: number } | null = null;
  /** Begin of the wait for the rest of a request; null if none is awaited. */
  #readingSince: number | null;
  /** Begin of the wait for the client to read; null if it does not lag. */
  #laggingSince: number | null = null;
  /** Earlier waits for the client to read the only response, which holds its memory meanwhile. */
  #laggedMs = 0;
  #queue: RequestQueue<object> | null = null;
  /** Continues the call after its wait for a limit of the server; null if it does not wait. */
  #afterWait: (() => void) | null = null;
  /** The call has its place, and takes its requests. */
  #isReading = false;
  /** The only request has arrived, and waits for its turn to be decoded. */
  #awaitsTurn = false;
  #isPaused = false;
  #isWaiter = false;
  #isInputEnded = false;
  #isStarted = false;
  #isRunning = false;
  #hasSent = false;
  #isEnded = false;
  /** Status for the metrics, once the call has ended. */
  #status = 200;
  #outflow: Outflow | null = null;
  #controller: AbortController | null = null;
  #deadlineTimer: NodeJS.Timeout | null = null;
  #drain: PromiseWithResolvers<void> | null = null;

  /** `timeoutMs`: time limit that the client has set, Infinity for none. */
  constructor(server: ServerState, endpoint: Endpoint, request: GateRequest, reader: RequestReader, timeoutMs: number) {
    this.server = server;
    this.endpoint = endpoint;
    this.#request = request;
    this.#reader = reader;
    const now = performance.now();
    this.#deadline = now + timeoutMs;
    this.#tokenCheckedAt = now;
    this.#readingSince = now;
    this.#policyRevision = server.gate.access?.revision ?? 0;
    this.#isEarly = !server.hasJoined() && endpoint.name !== 'Check';
    this.#pass = endpoint.route.enter(request);
  }

  /** Stream or response to which the responses are written. */
  protected abstract readonly sink: Sink;

  /** Sends the only response of a call, and ends the call. */
  protected abstract writeOnly(response: object): void;
  /** Returns the bytes of a response of a stream. */
  protected abstract encodeNext(response: object): Uint8Array | string;
  /** Yields the chunks of a `LongMessage`. */
  protected abstract encodeLong(message: object, pace: Pace): AsyncIterable<readonly Uint8Array[]>;
  /** Sends the headers, unless they are sent. Returns false if the client is gone. */
  protected abstract beginResponses(): boolean;
  /** Ends the call; null: with success. */
  protected abstract writeEnd(error: EtcdError | null): void;
  /** Drops the call with its unsent responses. */
  protected abstract reset(): void;
  /** Stops or resumes the delivery of received bytes. */
  protected abstract setPaused(isPaused: boolean): void;

  /** Called when the call has become a stream, or only waits. */
  protected onLasting(): void {}

  /** Called when a lagging client has taken its responses. */
  protected onRead(): void {}

  /** Called with the memory of the only response, before the end of the call. */
  protected recycleWhenSent(_blocks: BlockWriter): void {}

  get node(): KvorumNode {
    return this.server.gate.node;
  }

  get caller(): Caller | null {
    return this.#pass.caller;
  }

  get address(): string | undefined {
    return this.#request.socket.remoteAddress;
  }

  get isSecure(): boolean {
    return (this.#request.socket as Partial<TLSSocket>).encrypted === true;
  }

  get isLoginOutdated(): boolean {
    return isLoginOutdated(this.server.gate.access, this.caller, this.#policyRevision);
  }

  get isAbandoned(): boolean {
    return this.#isEnded && this.#writing !== null && performance.now() - this.#writing.since >= NODE_TIMEOUT_MS;
  }

  get signal(): AbortSignal {
    if (this.#controller === null) {
      this.#controller = new AbortController();
      if (this.#isEnded) this.#controller.abort();
      else this.#armDeadline();
    }
    return this.#controller.signal;
  }

  get timeoutMs(): number | undefined {
    if (this.#patientUntil !== null)
      return Math.min(MAX_TIMEOUT_MS, Math.max(0, Math.ceil(this.#patientUntil - performance.now())));
    if (this.#deadline === Infinity) return undefined;
    const leftMs = Math.ceil(this.#deadline - performance.now());
    return leftMs < NODE_TIMEOUT_MS ? Math.max(0, leftMs) : undefined;
  }

  get maxWaitMs(): number {
    if (this.#deadline === Infinity) return this.server.gate.timing.requestTimeoutMs;
    // A timer may fire a little early, and the client should learn that its deadline has passed.
    return Math.min(MAX_TIMER_MS, Math.max(0, this.#deadline - performance.now()) + 2);
  }

  get heldBytes(): number {
    const { bufferedBytes } = this.#reader;
    return this.#isPaused || bufferedBytes >= READ_BYTES ? bufferedBytes + PAUSED_BYTES : bufferedBytes;
  }

  onTurn(refusal: KvorumError | null): void {
    const next = this.#afterWait!;
    this.#afterWait = null;
    if (this.#isEnded) return;
    try {
      if (refusal !== null) throw refusal;
      next();
    } catch (error) {
      this.fail(error);
    }
  }

  metadata(name: string): string | undefined {
    const value = this.#request.headers[name];
    return Array.isArray(value) ? value[0] : value;
  }

  header(revision?: number): Message<'ResponseHeader'> {
    return this.server.header(revision);
  }

  send(response: object): boolean {
    return this.#isEnded || this.#write(this.encodeNext(response));
  }

  async sendLong(message: object): Promise<void> {
    const { signal } = this;
    const pace = new Pace(this.server.budget, signal);
    try {
      for await (const chunks of this.encodeLong(message, pace)) {
        if (this.#laggingSince !== null) {
          await this.drained();
          pace.endStep();
        }
        signal.throwIfAborted();
        this.isMidMessage = true;
        this.sink.cork();
        for (const chunk of chunks) this.#write(chunk);
        this.sink.uncork();
      }
      this.isMidMessage = false;
    } catch (error) {
      if (this.isMidMessage && KvorumError.is(error, 'ERR_COMPACTED')) {
        // The client resumes its watches, and learns then which of them are compacted.
        this.fail(new EtcdError('UNAVAILABLE', `kvorum: ${error.message}`, { cause: error }));
      } else if (this.isMidMessage) this.fail(error);
      throw error;
    }
  }

  #write(chunk: Uint8Array | string): boolean {
    if (!this.beginResponses()) return true;
    this.#hasSent = true;
    this.#outflow ??= new Outflow(this.server.budget, this.sink, () => {
      this.onRead();
      this.#onDrain();
    });
    if (this.#outflow.write(chunk)) return true;
    this.#laggingSince ??= performance.now();
    return false;
  }

  drained(): Promise<void> {
    if (this.#isEnded || this.#laggingSince === null) return Promise.resolve();
    return (this.#drain ??= Promise.withResolvers()).promise;
  }

  holdStream(): () => void {
    return this.#pass.holdWatch();
  }

  becomeWaiter(): void {
    if (this.#isWaiter) return;
    this.#pass.becomeWaiter();
    this.#isWaiter = true;
    this.onLasting();
  }

  /** Admits the call, or answers with the reason for refusing it. */
  begin(): void {
    this.server.supervise(this);
    try {
      if (this.#isEarly) this.#admitEarly();
      else this.#admit();
      if (this.#pass.takePlace(this)) this.#enter();
      else this.#await(() => this.#enter());
    } catch (error) {
      this.fail(error);
    }
  }

  checkLimits(now: number): void {
    const { requestTimeoutMs, stallMs, tokenCheckMs } = this.server.gate.timing;
    if (now - (this.#laggingSince ?? now) > timeToRead(this.server.budget, stallMs, this.#laggedMs)) {
      this.onGone();
      this.reset();
    } else if (now >= this.#deadline) {
      this.fail(deadlineExceeded());
    } else if (this.#isWriteStranded(now)) {
      this.fail(etcdError('timeout'));
    } else if (now - (this.#readingSince ?? now) > requestTimeoutMs) {
      this.fail(new KvorumError('ERR_REQUEST_TIMEOUT', 'the request did not arrive in time'));
    } else if (this.endpoint.kind !== 'unary' && this.server.isLeaderLost && this.#needsLeader) {
      this.fail(this.server.noLeader());
    } else if (this.endpoint.kind !== 'unary' && now - this.#tokenCheckedAt > tokenCheckMs) {
      this.#tokenCheckedAt = now;
      if (!this.#pass.isAdmitted()) this.fail(streamTokenEnded());
    }
  }

  stopAccepting(): void {
    if (this.endpoint.kind !== 'unary') this.fail(etcdError('stopped'));
  }

  /** Called with received bytes. A call with one request ignores all bytes behind it. */
  protected onData(chunk: Buffer): void {
    if (this.#isEnded || (this.#isStarted && this.#queue === null)) return;
    try {
      this.#reader.push(chunk);
      if (this.#queue?.isAwaited === true) {
        this.#queue.wake();
      } else if (this.#queue !== null) {
        this.#pause(true);
        this.#reserve();
      } else if (this.#isReading) {
        this.#readOnlyRequest();
      } else {
        this.#reserve();
      }
    } catch (error) {
      this.fail(error);
    }
  }

  /** Called when the client has closed its side. */
  protected onInputEnd(): void {
    this.#isInputEnded = true;
    this.#queue?.end();
    if (this.#isEnded || this.#isStarted || !this.#isReading) return;
    try {
      this.#readOnlyRequest();
    } catch (error) {
      this.fail(error);
    }
  }

  /** Called when a lagging client has caught up. */
  #onDrain(): void {
    if (this.endpoint.kind === 'unary' && this.#laggingSince !== null) {
      this.#laggedMs += performance.now() - this.#laggingSince;
    }
    this.#laggingSince = null;
    this.#drain?.resolve();
    this.#drain = null;
  }

  /** Called when the client has cancelled the call, is gone, or has received the whole response. */
  protected onGone(): void {
    this.#outflow?.close();
    if (!this.#isEnded) this.#end(STATUS_HUNG_UP, null);
  }

  protected fail(thrown: unknown): void {
    if (this.#isEnded) return;
    const { access, logger } = this.server.gate;
    const { caller, endpoint, isLoginOutdated: isOutdated } = this;
    const call = {
      access,
      caller,
      hasToken: this.#hasToken,
      isResumed: endpoint.isResumed,
      isLoginOutdated: isOutdated,
    };
    const error = performance.now() >= this.#deadline ? deadlineExceeded() : clientErrorOf(thrown, call);
    if (error.status === 'INTERNAL' && error !== thrown) {
      logger?.error({ err: thrown, method: this.endpoint.name }, 'etcd call failed with an internal error');
    }
    this.writeEnd(error);
    this.#end(metricStatusOf(error), error.cause);
  }

  /** A write whose leader is gone may never get an answer. Its client can use another member. */
  #isWriteStranded(now: number): boolean {
    if (this.#writing === null || this.#hasSent || now - this.#writing.since < NODE_TIMEOUT_MS) return false;
    return !this.server.hasLeader() || this.node.head().term !== this.#writing.term;
  }

  /** Returns the time at which a wait that begins now ends. */
  #endOfWait(): number {
    return this.#deadline === Infinity ? performance.now() + this.server.gate.timing.requestTimeoutMs : this.#deadline;
  }

  get #hasToken(): boolean {
    return this.#request.token !== undefined;
  }

  get #needsLeader(): boolean {
    return this.metadata('hasleader') === 'true';
  }

  #admit(): void {
    const { refusal, caller } = this.#pass;
    if (refusal !== null) throw refusal;
    // The HTTP API treats an unknown token as none. A client of etcd must learn to replace it.
    if (this.#hasToken && caller?.tokenId === null) {
      throw new KvorumError('ERR_UNAUTHENTICATED', 'this call has an unknown token');
    }
    if (!this.#needsLeader || this.server.isStarting() || this.server.hasLeader()) return;
    // Go's client ends its watches for good at this error, and resumes them during an election. So
    // a new stream gets as much time as an open one, and the login before it passes.
    const isRefused = this.endpoint.kind === 'unary' ? !this.endpoint.isResumed : this.server.isLeaderLost;
    if (isRefused) throw this.server.noLeader();
  }

  /** Clients open a stream again, but do not repeat a write. So other calls wait for the start. */
  #admitEarly(): void {
    const { refusal } = this.#pass;
    if (refusal !== null && refusal.code !== 'ERR_UNAUTHENTICATED') throw refusal;
    if (this.endpoint.kind !== 'unary') throw notStarted();
  }

  #await(next: () => void): void {
    this.#afterWait = next;
    // The client is not to blame for the rest of its request while the call does not read.
    this.#readingSince = null;
  }

  #pause(isPaused: boolean): void {
    if (isPaused === this.#isPaused) return;
    this.#isPaused = isPaused;
    this.setPaused(isPaused);
  }

  /** Goes on with a call that has its place among the requests. */
  #enter(): void {
    if (this.endpoint.kind !== 'twoWay') {
      this.#isReading = true;
      this.#readOnlyRequest();
      return;
    }
    this.#readingSince = null;
    this.#startStream(() => {
      this.#isReading = true;
      this.#queue = new RequestQueue({ take: () => this.#takeFromStream() });
      if (this.#isInputEnded) this.#queue.end();
      this.#reserve();
      this.#start(this.#queue);
    });
  }

  /** Reserves memory for the request that is arriving. Returns false if the call waits. */
  #reserve(): boolean {
    if (this.#pass.reserveBody(this.#reader.bufferedBytes, this.#reader.expectedBytes)) {
      this.#afterWait = null;
      return true;
    }
    // A short request arrives meanwhile, so that its queue counts what it really holds.
    if (this.#reader.bufferedBytes >= READ_BYTES) this.#pause(true);
    this.#await(this.#afterWait ?? (() => (this.#queue === null ? this.#readOnlyRequest() : this.#queue.wake())));
    return false;
  }

  #readOnlyRequest(): void {
    if (this.#awaitsTurn || !this.#reserve()) return;
    const { bufferedBytes, expectedBytes } = this.#reader;
    const { budget } = this.server;
    const isComplete = this.#isInputEnded || bufferedBytes >= expectedBytes;
    if (!isComplete || budget.takesAtOnce(bufferedBytes)) return this.#decodeOnlyRequest();
    this.#awaitsTurn = true;
    this.#pause(true);
    this.#await(() => {
      this.#awaitsTurn = false;
      this.#decodeOnlyRequest();
    });
    budget.turn(bufferedBytes).then(
      () => this.onTurn(null),
      (error: KvorumError) => this.onTurn(error),
    );
  }

  #decodeOnlyRequest(): void {
    const { bufferedBytes } = this.#reader;
    const request = this.#reader.read(this.#isInputEnded);
    this.#pause(false);
    if (request === null) {
      this.#readingSince ??= performance.now();
      return;
    }
    this.#readingSince = null;
    if (this.timeoutMs === 0) throw deadlineExceeded();
    this.#isStarted = true;
    // JSON of unknown length has reserved more than it needs.
    if (bufferedBytes > READ_BYTES) this.#pass.reserveBody(bufferedBytes, bufferedBytes);
    if (this.endpoint.kind === 'unary') this.#start(request);
    else this.#startStream(() => this.#start(request));
  }

  /** A complete request never waits for memory: taking it frees its bytes. */
  #takeFromStream(): object | null {
    if (this.#isEnded) return null;
    try {
      const reader = this.#reader;
      const request = reader.bufferedBytes === 0 ? null : reader.read(this.#isInputEnded);
      const mayRead = this.#reserve() && request === null;
      const isPartial = mayRead && reader.bufferedBytes > 0;
      this.#readingSince = isPartial ? (this.#readingSince ?? performance.now()) : null;
      if (mayRead) this.#pause(false);
      return request;
    } catch (error) {
      this.fail(error);
      return null;
    }
  }

  #startStream(start: () => void): void {
    const hasPlace = this.#pass.becomeStream();
    this.onLasting();
    this.#armDeadline();
    if (hasPlace) start();
    else this.#await(start);
  }

  #start(input: object): void {
    const { name, service } = this.endpoint;
    const handler = this.server.handlers[name] as AnyHandler | undefined;
    if (handler === undefined) throw new EtcdError('UNIMPLEMENTED', `unknown method ${name} for service ${service}`);
    this.#isStarted = true;
    // An agent cannot take back a write that waits at its member.
    if (WRITES.has(name) && (replicaStatusOf(this.node)?.leaderId ?? null) !== null) {
      this.#writing = { term: this.node.head().term, since: performance.now() };
      this.#patientUntil = this.#endOfWait();
    }
    const run = (): Promise<object | undefined> => Promise.resolve(this.#pass.run(() => handler(input, this)));
    // The call can end before `run` returns, if a malformed request has arrived while it waited.
    this.#isRunning = true;
    try {
      const attempt = PATIENT.has(name) ? () => this.#runPatiently(run) : run;
      const isStarting = this.endpoint.kind === 'unary' && (this.#isEarly || this.server.isStarting());
      this.#answerWith(isStarting ? this.#runAtStart(attempt) : attempt());
    } catch (error) {
      if (this.#endHandler()) this.fail(error);
    }
  }

  /**
   * Repeats a call that has waited for the node's budget in vain, and so had no effect. The first
   * attempt has the node's short time-out, so that a member without a leader says so soon. A range
   * that is not confirmed in time is repeated only once: this member may lag behind the others.
   */
  async #runPatiently(run: () => Promise<object | undefined>): Promise<object | undefined> {
    const until = this.#endOfWait();
    for (let attempt = 1; ; attempt++) {
      try {
        return await run();
      } catch (error) {
        const hasWaited = KvorumError.is(error, 'ERR_OVERLOADED') && error.details['hasWaited'] === true;
        const isLateRead = attempt === 1 && this.endpoint.name === 'Range' && KvorumError.is(error, 'ERR_TIMEOUT');
        if (!(hasWaited || isLateRead) || this.#isEnded || performance.now() >= until) throw error;
        if (hasWaited) this.#patientUntil = until;
      }
    }
  }

  /** Holds a call until the starting node can serve it. Without a leader, it has no effect. */
  async #runAtStart(run: () => Promise<object | undefined>): Promise<object | undefined> {
    const { server } = this;
    const waitFor = async (isMet: () => boolean): Promise<void> => {
      while (!isMet() && server.isStarting() && !this.signal.aborted) await server.pause();
      this.signal.throwIfAborted();
    };
    if (this.#isEarly) {
      await waitFor(() => server.hasJoined());
      if (!server.hasJoined() && this.#hasToken) throw notStarted();
      this.#pass.checkCallerAgain();
      this.#admit();
    }
    try {
      return await run();
    } catch (error) {
      if (!KvorumError.is(error, 'ERR_NO_LEADER') || server.hasStarted()) throw error;
      await waitFor(() => server.hasStarted());
      if (!server.hasStarted()) throw error;
    }
    return await run();
  }

  #answerWith(result: Promise<object | undefined>): void {
    result.then(
      (response) => {
        if (response instanceof LongResponse) this.#answerWith(this.#sendOnlyLong(response));
        else if (this.#endHandler()) this.#succeed(response);
      },
      (error: unknown) => {
        if (this.#endHandler()) this.fail(error);
      },
    );
  }

  async #sendOnlyLong({ message, hold, blocks }: LongResponse): Promise<undefined> {
    try {
      await this.sendLong(message);
      await this.drained();
      if (blocks !== null) this.recycleWhenSent(blocks);
    } finally {
      hold.release();
    }
  }

  /** Returns false if the call has ended before its handler. */
  #endHandler(): boolean {
    this.#isRunning = false;
    if (this.#isEnded) this.#pass.finish(this.#status);
    return !this.#isEnded;
  }

  #succeed(response: object | undefined): void {
    try {
      if (this.endpoint.kind === 'unary' && response !== undefined) this.writeOnly(response);
      else this.writeEnd(null);
      this.#end(200, null);
    } catch (thrown) {
      this.fail(thrown);
    }
  }

  /** Sets an exact timer for a call that waits. Short calls pass `timeoutMs` to the node. */
  #armDeadline(): void {
    const leftMs = this.#deadline - performance.now();
    if (leftMs > MAX_TIMER_MS) return;
    this.#deadlineTimer ??= setTimeout(() => this.fail(deadlineExceeded()), Math.max(0, leftMs)).unref();
  }

  #end(status: number, cause: unknown): void {
    this.#isEnded = true;
    this.#status = status;
    this.server.forget(this);
    if (this.#deadlineTimer !== null) clearTimeout(this.#deadlineTimer);
    // A cancelled call counts until its handler returns. Else a client could exceed every limit.
    if (!this.#isRunning) this.#pass.finish(status, cause);
    this.#controller?.abort();
    this.#queue?.end();
    this.#onDrain();
  }
}
