/**
 * Pass takes one request through the HTTP port, for the HTTP API and for a guest alike. Its holder
 * asks for `portRefusal`, finds the caller and calls `admit`, takes a slot with `load`, does the
 * work in `run`, and calls `end`.
 */
import type { IncomingMessage } from 'node:http';
import type { Socket } from 'node:net';
import { performance } from 'node:perf_hooks';

import type { Caller } from '../../api/access.ts';
import { KvorumError } from '../../errors.ts';
import { hasRefusedCall } from '../../node/api/access/audited-call.ts';
import type { CallerShare } from '../../node/api/access/caller-shares.ts';
import { runAs, runFrom, type RequestOrigin } from '../../node/platform/caller.ts';
import { runInSpan } from '../../node/platform/current-span.ts';
import { parseTraceparent, startRemoteChild } from '../../base/remote-parent.ts';
import { STATUS_ERROR, type Span } from '../../base/tracing.ts';
import { connectionOf, type Connection } from '../connection.ts';
import { RequestLoad } from '../load-control/request-load.ts';
import type { RouteMetrics } from '../metrics.ts';
import type { ServerContext } from '../server-context.ts';
import type { RouteRules } from './route-rules.ts';

export interface ServedRoute extends RouteRules {
  readonly metrics: RouteMetrics;
  /** The route can answer with server-sent events. */
  readonly isStream?: boolean;
}

export class Pass<Route extends ServedRoute = ServedRoute> {
  readonly startedAt = performance.now();
  readonly connection: Connection;
  readonly load: RequestLoad;
  readonly route: Route;
  /** Null: nothing restricts the caller. */
  caller: Caller | null = null;
  protected readonly server: ServerContext;
  readonly #socket: Socket;
  readonly #method: string;
  /** Source of the calls; null without an audit log. */
  readonly #origin: RequestOrigin | null;
  /** Null unless the request has a `traceparent`. */
  readonly #span: Span | null = null;
  /** Share of the caller that the request counts towards, while there is an access policy. */
  #share: CallerShare | null = null;

  /** `requestId`: by default it is made only for the audit log. */
  constructor(
    server: ServerContext,
    route: Route,
    { socket, headers }: Pick<IncomingMessage, 'socket' | 'headers'>,
    method: string,
    requestId?: string,
  ) {
    const { audit, limiter, tracer } = server;
    this.server = server;
    this.route = route;
    this.#socket = socket;
    this.#method = method;
    this.connection = connectionOf(socket);
    this.load = new RequestLoad(limiter, route, this.connection, headers);
    this.#origin = audit && {
      address: socket.remoteAddress ?? null,
      requestId: requestId ?? server.requestId(headers['x-request-id']),
    };
    const parent = tracer && parseTraceparent(headers.traceparent);
    if (tracer === null || parent === null) return;
    const name = `kvorum ${route.operationId ?? method}`;
    this.#span = startRemoteChild(tracer, name, parent, { 'http.request.method': method });
  }

  /** Returns why any caller is refused. `message`: null if no web page can have sent it. */
  portRefusal(message: IncomingMessage | null): KvorumError | null {
    const { server, route } = this;
    if (!route.always && server.limiter.closing) return server.shed('closing');
    return message === null ? null : server.browsers.refusal(message, route.linkable === true);
  }

  /**
   * Counts the request and its connection for the caller. Returns why the caller is refused.
   * `isCounted`: this is the first call of a batch, which has passed the limits in its place.
   */
  admit(identity: Caller | 'everyone', isCounted = false): KvorumError | null {
    const caller = (this.caller = identity === 'everyone' ? null : identity);
    const { connection, route } = this;
    const { shares } = this.server;
    if (route.always || route.open || !shares.active) return null;
    if (!isCounted) shares.count(caller);
    const from = this.#socket.remoteAddress ?? '';
    const { counted } = connection;
    // Most connections have a single caller, whose share is known.
    const share = counted?.caller === caller ? counted.share : shares.of(caller, from);
    if (route.isPriority !== true && !isCounted) {
      const refusal =
        (counted === null ? shares.connectionRefusal(caller, from) : null) ??
        shares.requestRefusal(caller, from, share);
      if (refusal !== null) {
        shares.release(share);
        return refusal;
      }
      if (counted === null) {
        share.connections++;
        connection.counted = { caller, share };
        this.#socket.once('close', () => {
          share.connections--;
          shares.release(share);
        });
      }
    }
    share.requests++;
    this.#share = share;
    return null;
  }

  /**
   * Runs a part of the request for its caller, whose permissions the node checks. Throws
   * ERR_UNAUTHENTICATED if the listener has closed meanwhile, for example during a slow body.
   */
  run<T>(task: () => T): T {
    this.server.checkStillOpen(this.caller, this.#socket);
    const span = this.#span;
    const origin = this.#origin;
    const traced = span === null ? task : () => runInSpan(span, task);
    const recorded = origin === null ? traced : () => runFrom(origin, traced);
    return this.caller === null ? recorded() : runAs(this.caller, recorded);
  }

  /** Leaves the slot of the request to others, because it only waits. Throws ERR_OVERLOADED. */
  becomeWaiter(): void {
    this.load.becomeWaiter();
    this.leaveShare();
  }

  /** Records a request that was refused before any call of the node, as for a wrong token. */
  auditRefusal(error: unknown, target: string): void {
    const origin = this.#origin;
    const isRefusal = KvorumError.is(error, 'ERR_UNAUTHENTICATED') || KvorumError.is(error, 'ERR_FORBIDDEN');
    if (origin === null || !isRefusal || hasRefusedCall(origin)) return;
    // A query may have a secret, such as a token in the wrong place.
    const request = `${this.#method} ${target.split('?', 1)[0]}`;
    const { name: principal = null, tokenId = null } = this.caller ?? {};
    const event = { call: 'request', outcome: error.code, reason: error.message, revision: null };
    this.server.audit?.record({ ...event, principal, tokenId, ...origin, request });
  }

  /**
   * Records the request in its span and the metrics, and frees its share. A stream calls this when
   * it begins, because its duration says nothing about the speed of this node. It keeps its `load`.
   */
  end(status: number): void {
    this.#span?.setAttribute('http.response.status_code', status);
    // A status below 500 is a fault of the request, not of this node.
    if (status >= 500) this.#span?.setStatus({ code: STATUS_ERROR });
    this.#span?.end();
    this.route.metrics.record(status, (performance.now() - this.startedAt) / 1000);
    this.leaveShare();
  }

  leaveShare(): void {
    if (this.#share === null) return;
    this.#share.requests--;
    this.server.shares.release(this.#share);
    this.#share = null;
  }
}
