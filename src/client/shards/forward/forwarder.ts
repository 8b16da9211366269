/**
 * Forwarder implements `ShardInstance.forward`: a request is admitted here, or answered elsewhere.
 *
 * The decision is made before the handler, and holds until the handler ends. If the handler itself
 * met a handoff, its refusal would pass the program's error handler, which may turn it into any
 * answer. The sender could then not tell that the request had no effect.
 */
import type { IncomingMessage, OutgoingHttpHeaders, ServerResponse } from 'node:http';

import { Backoff } from '../../../base/backoff.ts';
import { warn } from '../../../base/warning.ts';
import { invalidOption, KvorumError, messageOf } from '../../../errors.ts';
import type { ClientContext } from '../../client-context.ts';
import { checkId } from '../../updates/instance-entities.ts';
import type { AdmittedRequest } from '../drain/admissions.ts';
import { streamWaitMs, type StreamLimits } from '../drain/stream-wait.ts';
import { ADMITTED_HEADER, hintIn, OWNER_HEADER, ownerHeader, type NotOwnerError } from '../not-owner.ts';
import { Lookup, nextOwner, ROUTE_BACKOFF, withoutAddress } from '../routing.ts';
import { admittedRequest, cutOff, isEventStream, obstacleOf } from './admitted-request.ts';
import { CALLER_HEADER, restoreCaller, signCaller } from './signed-caller.ts';
import { sendToOwner, type Exchange, type Refusal } from './owner-hop.ts';
import { hasMadeHop, headersForOwner, removeMarker } from './proxy-headers.ts';
import { checkBodySize, refuseReadBody, RequestBodies } from './request-bodies.ts';

/** Reason of the signal of an exchange. One for all, since an error costs a stack trace. */
const ENDED = new KvorumError('ERR_CLOSED', 'the response has ended');

const WRONG_SIGNATURE =
  'got a request whose caller has a wrong signature, so the handler sees the sender as the caller. Give all instances ' +
  'the same forwardSecret';

export interface ForwardingInstance {
  readonly space: string;
  /** The option `forwardSecret`. */
  readonly secret: string | undefined;
  lease(): string;
  limits(): StreamLimits;
  /** Keeps the key's shard for the handler. Resolves with false if it is not owned. */
  admit(key: string, request: AdmittedRequest): Promise<boolean>;
  refusalOf(key: string): NotOwnerError;
}

export class Forwarder {
  readonly #context: ClientContext;
  readonly #instance: ForwardingInstance;
  readonly #bodies = new RequestBodies();
  /** Responses that another instance is giving, each with the method of its request. */
  readonly #routed = new Map<ServerResponse, string>();
  readonly #warnings = new Set<string>();

  constructor(context: ClientContext, instance: ForwardingInstance) {
    this.#context = context;
    this.#instance = instance;
  }

  async forward(given: unknown, incoming: object, outgoing: object): Promise<boolean> {
    const [request, response] = [incoming as IncomingMessage, outgoing as ServerResponse];
    if (typeof request?.pipe !== 'function' || typeof response?.writeHead !== 'function') {
      throw invalidOption('request', 'and response must be those of node:http, such as request.raw and reply.raw');
    }
    refuseReadBody(request);
    if (response.destroyed || response.writableEnded) return true;
    // The owner warns too, so that a test with one instance shows the mistake.
    const obstacle = obstacleOf(request);
    if (obstacle !== null) this.#warnOnce(obstacle);
    const { secret } = this.#instance;
    if (secret !== undefined && !restoreCaller(request, response, secret, this.#instance.lease()))
      this.#warnOnce(WRONG_SIGNATURE);
    const exchange = { request, response, ended: endOf(request, response) };
    try {
      const key = checkId(given);
      checkBodySize(Number(request.headers['content-length']));
      const isForwarded = hasMadeHop(request, this.#instance.space);
      // Each hop uses HTTP/1.1.
      if (isForwarded && request.httpVersionMajor === 1) await this.#bodies.awaitArrival(request, exchange.ended);
      const admitted = admittedRequest(exchange);
      const admit = (): Promise<boolean> => this.#admit(key, exchange, admitted);
      if (await admit()) return false;
      if (isForwarded) throw this.#instance.refusalOf(key);
      this.#routed.set(response, admitted.method);
      return await this.#route(key, exchange, admit).finally(() => this.#routed.delete(response));
    } catch (error) {
      if (!exchange.ended.aborted) answerWith(error, exchange);
      return true;
    }
  }

  /**
   * Closes the event streams that pass through this instance, which would keep its server open.
   * `began`: the start of `close`, from which a stream has the same time as in a drain.
   */
  closeStreams(began: number): void {
    const { environment } = this.#context.caller;
    for (const [response, method] of this.#routed) {
      const endsAt = began + streamWaitMs(method, this.#instance.limits());
      const close = (): void => void (this.#routed.has(response) && isEventStream(response) && cutOff(response));
      if (endsAt <= environment.now()) close();
      else environment.after(endsAt - environment.now(), close, true);
    }
  }

  #warnOnce(problem: string): void {
    if (this.#warnings.has(problem)) return;
    this.#warnings.add(problem);
    warn(`shard space ${JSON.stringify(this.#instance.space)}: forward() ${problem}`);
  }

  async #admit(key: string, exchange: Exchange, admitted: AdmittedRequest): Promise<boolean> {
    if (!(await this.#instance.admit(key, admitted))) return false;
    exchange.response.setHeader(ADMITTED_HEADER, '1');
    removeMarker(exchange.request);
    return true;
  }

  /** Resolves with false if the shard has come to this instance meanwhile. */
  async #route(key: string, exchange: Exchange, admit: () => Promise<boolean>): Promise<boolean> {
    const { space } = this.#instance;
    const backoff = new Backoff(this.#context.caller.environment, ROUTE_BACKOFF);
    const newLookup = (): Lookup => new Lookup(this.#context, space, key, { signal: exchange.ended });
    const drainEndsAt = this.#context.now() + this.#instance.limits().drainTimeoutMs;
    let lookup = newLookup();
    let body: Uint8Array | null = null;
    let refusal: Refusal | null = null;
    for (;;) {
      // A drain may last longer than the timeout of the client, and a deploy must fail no request.
      if (lookup.isDraining && this.#context.now() < drainEndsAt) {
        const limits = { timeoutMs: drainEndsAt - this.#context.now(), signal: exchange.ended };
        const waiting = lookup;
        await waiting.feed.until(() => (waiting.isDraining ? null : true), limits);
        if (lookup.leftMs < lookup.timeoutMs / 2) lookup = newLookup();
      }
      const owner = await lookup.owner(true, refusal?.cause);
      const { address } = owner;
      if (body === null && owner.lease === this.#instance.lease()) {
        if (await admit()) return false;
      } else if (address === null) throw withoutAddress(space, owner.instance);
      else if (body === null) {
        // From now on, even this instance gets the request by HTTP.
        body = await this.#bodies.read(exchange.request, exchange.ended);
        // The owner may have changed during a slow upload, whose time does not count.
        lookup = newLookup();
        continue;
      } else {
        const headers = this.#headersFor(owner.lease, exchange, body);
        refusal = await sendToOwner(exchange, { headers, body }, { ...owner, address }, lookup.feed);
        if (refusal === null) return true;
      }
      await nextOwner(lookup, owner, refusal?.version ?? 0, backoff.next());
      if (lookup.leftMs === 0) throw lookup.noOwner(refusal?.cause);
    }
  }

  #headersFor(lease: string, { request, response }: Exchange, body: Uint8Array): OutgoingHttpHeaders {
    const { space, secret } = this.#instance;
    const headers = headersForOwner(request, body.length, response.hasHeader(ADMITTED_HEADER) ? null : space);
    if (secret === undefined) return headers;
    const { [CALLER_HEADER]: _, ...others } = headers;
    // First, because a server may ignore the last of very many headers.
    return { [CALLER_HEADER]: signCaller(request, secret, lease), ...others };
  }
}

/** Returns a signal that aborts when the response has ended, or the caller has hung up. */
function endOf({ socket }: IncomingMessage, response: ServerResponse): AbortSignal {
  const ended = new AbortController();
  // A pipelined response has no socket yet, and gets no event if the caller hangs up.
  const watched = response.socket === null ? socket : null;
  const end = (): void => {
    watched?.off('close', end);
    ended.abort(ENDED);
  };
  watched?.once('close', end);
  response.once('finish', end).once('close', end);
  if (socket.destroyed) end();
  return ended.signal;
}

/** Answers in the format of Kvorum's own HTTP API (RFC 9457). */
function answerWith(thrown: unknown, { request, response }: Exchange): void {
  // The caller must not take half an answer for a whole one.
  if (response.headersSent) return cutOff(response);
  const error = KvorumError.is(thrown)
    ? thrown
    : new KvorumError('ERR_HTTP_RESPONSE', `cannot forward: ${messageOf(thrown)}`);
  const { code, title, outcome, message, cause } = error;
  const hint = hintIn(error);
  // The cluster's refusal of this instance, such as a 401, is no fault of the caller.
  const status =
    hint !== null || code === 'ERR_BAD_KEY' || code === 'ERR_TOO_LARGE' || error.status >= 502 ? error.status : 503;
  // Anybody can ask for a refusal, so it names no address.
  if (hint !== null) response.setHeader(OWNER_HEADER, ownerHeader({ ...hint, address: null }));
  const detail = KvorumError.is(cause) ? `${message}: ${cause.message}` : message;
  response.writeHead(status, { 'content-type': 'application/problem+json' });
  response.end(JSON.stringify({ status, code, title, detail, outcome }));
  request.resume();
}
