/**
 * ServerCall runs one call: it checks the caller, runs the handler, keeps the deadline, and ends
 * the call. Subclasses move the bytes, over gRPC or through the gateway.
 */
import type { IncomingHttpHeaders } from 'node:http';
import { performance } from 'node:perf_hooks';
import { clearTimeout, setTimeout } from 'node:timers';
import type { TLSSocket } from 'node:tls';

import type { Caller } from '../../api/access.ts';
import type { GatePass, GateRequest } from '../../api/api-gate.ts';
import type { KvorumNode } from '../../api/kvorum-node.ts';
import { MAX_TIMEOUT_MS } from '../../api/limits.ts';
import { replicaStatusOf } from '../../api/replica-status.ts';
import type { BlockWriter } from '../../base/block-writer.ts';
import { KvorumError } from '../../errors.ts';
import { Pace, type Sink } from '../../base/outflow.ts';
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
import { RequestIntake, type ReceivingCall, type RequestReader } from './request-intake.ts';
import { ResponseWriter } from './response-writer.ts';
import type { Endpoint, ServerState, Supervised } from './server-state.ts';

type AnyHandler = (input: object, call: ServerCall) => object | undefined | Promise<object | undefined>;

/** Default time limit of the node's calls. It holds for a write if the leader is not stable. */
const NODE_TIMEOUT_MS = 4000;

/** Methods that make at most one write. They wait for the budget until their own deadline. */
const PATIENT: ReadonlySet<string> = new Set(['Range', 'Put', 'DeleteRange', 'Txn']);

/**
 * Methods that only wait for a commit, and pass `writeOptions`. While the leader stays, they wait
 * until their deadline. Priority calls need not, because they pass the waiting writes.
 */
const WRITES: ReadonlySet<string> = new Set(['Put', 'DeleteRange', 'Txn', 'Compact', 'LeaseGrant', 'Proclaim']);

/** Longest delay that a timer can have. */
const MAX_TIMER_MS = 2 ** 31 - 1;

export abstract class ServerCall implements StreamCall<object>, Supervised, ReceivingCall {
  readonly endpoint: Endpoint;
  protected readonly server: ServerState;
  protected readonly intake: RequestIntake;
  /** A part of a long response is sent, and its rest is not. */
  protected isMidMessage = false;
  readonly #request: GateRequest;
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
  /** Null until a stream or a long response sends its first bytes. */
  #writer: ResponseWriter | null = null;
  #isWaiter = false;
  #isRunning = false;
  #isEnded = false;
  /** Status for the metrics, once the call has ended. */
  #status = 200;
  #controller: AbortController | null = null;
  #deadlineTimer: NodeJS.Timeout | null = null;

  /** `timeoutMs`: time limit that the client has set, Infinity for none. */
  constructor(server: ServerState, endpoint: Endpoint, request: GateRequest, reader: RequestReader, timeoutMs: number) {
    this.server = server;
    this.endpoint = endpoint;
    this.#request = request;
    const now = performance.now();
    this.#deadline = now + timeoutMs;
    this.#tokenCheckedAt = now;
    this.#policyRevision = server.gate.access?.revision ?? 0;
    this.#isEarly = !server.hasJoined() && endpoint.class !== 'probe';
    this.#pass = endpoint.route.enter(request);
    this.intake = new RequestIntake(this, reader, this.#pass, server.budget, now);
  }

  /** Stream or response to which the responses are written. */
  protected abstract readonly sink: Sink;

  /** Sends the only response of a call, and ends the call. */
  protected abstract writeOnly(response: object): void;
  /** Returns the chunks of a response of a stream. */
  protected abstract encodeNext(response: object): readonly (Uint8Array | string)[];
  /** Yields the chunks of a `LongMessage`. */
  protected abstract encodeLong(message: object, pace: Pace): AsyncIterable<readonly Uint8Array[]>;
  /** Sends the headers, unless they are sent. Returns false if the client is gone. */
  protected abstract beginResponses(): boolean;
  /** Ends the call; null: with success. */
  protected abstract writeEnd(error: EtcdError | null): void;
  /** Drops the call with its unsent responses. */
  protected abstract reset(): void;
  abstract setPaused(isPaused: boolean): void;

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

  get isEnded(): boolean {
    return this.#isEnded;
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

  metadata(name: string): string | undefined {
    const value = this.#request.headers[name];
    return Array.isArray(value) ? value[0] : value;
  }

  header(revision?: number): Message<'ResponseHeader'> {
    return this.server.header(revision);
  }

  send(...responses: readonly object[]): boolean {
    return this.#isEnded || this.#write(responses.flatMap((response) => this.encodeNext(response)));
  }

  async sendLong(message: object): Promise<void> {
    const { signal } = this;
    const pace = new Pace(this.server.budget, signal);
    try {
      for await (const chunks of this.encodeLong(message, pace)) {
        if (this.#writer?.isLagging === true) {
          await this.drained();
          pace.endStep();
        }
        signal.throwIfAborted();
        this.isMidMessage = true;
        this.#write(chunks);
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

  #write(chunks: readonly (Uint8Array | string)[]): boolean {
    if (chunks.length === 0 || !this.beginResponses()) return true;
    this.#writer ??= new ResponseWriter(
      this.server.budget,
      this.sink,
      this.endpoint.kind === 'unary',
      this.onRead.bind(this),
    );
    return this.#writer.write(chunks);
  }

  drained(): Promise<void> {
    return !this.#isEnded && this.#writer?.isLagging === true ? this.#writer.drained() : Promise.resolve();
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

  becomeStream(): boolean {
    const hasSlot = this.#pass.becomeStream();
    this.onLasting();
    this.#armDeadline();
    return hasSlot;
  }

  /** Admits the call, or answers with the reason for refusing it. */
  begin(): void {
    this.server.supervise(this);
    try {
      if (this.#isEarly) this.#admitEarly();
      else this.#admit();
      this.intake.begin();
    } catch (error) {
      this.fail(error);
    }
  }

  checkLimits(now: number): void {
    const { requestTimeoutMs, stallMs, tokenCheckMs } = this.server.gate.timing;
    if (this.#writer?.isStalled(now, stallMs) === true) {
      this.onGone();
      this.reset();
    } else if (now >= this.#deadline) {
      this.fail(deadlineExceeded());
    } else if (this.#isWriteStranded(now)) {
      this.fail(etcdError('timeout'));
    } else if (now - (this.intake.readingSince ?? now) > requestTimeoutMs) {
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

  /** Called when the client has cancelled the call, is gone, or has received the whole response. */
  protected onGone(): void {
    this.#writer?.close();
    if (!this.#isEnded) this.#end(STATUS_HUNG_UP, null);
  }

  fail(thrown: unknown): void {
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
    if (this.#writing === null || this.#writer !== null || now - this.#writing.since < NODE_TIMEOUT_MS) return false;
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

  start(input: object): void {
    const { name, service } = this.endpoint;
    const handler = this.server.handlers[name] as AnyHandler | undefined;
    if (handler === undefined) throw new EtcdError('UNIMPLEMENTED', `unknown method ${name} for service ${service}`);
    // An agent cannot take back a write that waits at its member.
    if (WRITES.has(name) && (replicaStatusOf(this.node)?.leaderId ?? null) !== null) {
      this.#writing = { term: this.node.head().term, since: performance.now() };
      this.#patientUntil = this.#endOfWait();
    }
    // The call can end before the handler returns, if a malformed request has arrived meanwhile.
    this.#isRunning = true;
    try {
      const isStarting = this.endpoint.kind === 'unary' && (this.#isEarly || this.server.isStarting());
      this.#answerWith(isStarting ? this.#runAtStart(handler, input) : this.#run(handler, input));
    } catch (error) {
      if (this.#endHandler()) this.fail(error);
    }
  }

  #run(handler: AnyHandler, input: object): Promise<object | undefined> {
    return PATIENT.has(this.endpoint.name) ? this.#runPatiently(handler, input) : this.#runOnce(handler, input);
  }

  #runOnce(handler: AnyHandler, input: object): Promise<object | undefined> {
    return Promise.resolve(this.#pass.run(() => handler(input, this)));
  }

  /**
   * Repeats a call that has waited for the node's budget in vain, and so had no effect. The first
   * attempt has the node's short time-out, so that a member without a leader says so soon. A range
   * that is not confirmed in time is repeated only once: this member may lag behind the others.
   */
  async #runPatiently(handler: AnyHandler, input: object): Promise<object | undefined> {
    const until = this.#endOfWait();
    for (let attempt = 1; ; attempt++) {
      try {
        return await this.#runOnce(handler, input);
      } catch (error) {
        const hasWaited = KvorumError.is(error, 'ERR_OVERLOADED') && error.details['hasWaited'] === true;
        const isLateRead = attempt === 1 && this.endpoint.name === 'Range' && KvorumError.is(error, 'ERR_TIMEOUT');
        if (!(hasWaited || isLateRead) || this.#isEnded || performance.now() >= until) throw error;
        if (hasWaited) this.#patientUntil = until;
      }
    }
  }

  /** Holds a call until the starting node can serve it. Without a leader, it has no effect. */
  async #runAtStart(handler: AnyHandler, input: object): Promise<object | undefined> {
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
      return await this.#run(handler, input);
    } catch (error) {
      if (!KvorumError.is(error, 'ERR_NO_LEADER') || server.hasStarted()) throw error;
      await waitFor(() => server.hasStarted());
      if (!server.hasStarted()) throw error;
    }
    return await this.#run(handler, input);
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
    this.intake.wake();
    this.#writer?.endLag();
  }
}

/** Returns the token in the metadata `token` or `authorization`, with or without `Bearer`. */
export function tokenOf({ token, authorization }: IncomingHttpHeaders): string | undefined {
  const given = (typeof token === 'string' && token) || authorization;
  return given?.replace(/^Bearer +/iu, '') || undefined;
}
