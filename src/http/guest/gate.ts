/** Admits the calls of a guest by the same rules as the requests of the HTTP API. */
import { performance } from 'node:perf_hooks';

import type { Caller } from '../../api/access.ts';
import type { ApiGate, GatePass, GateRequest, GateRules } from '../../api/api-gate.ts';
import { callerKey } from '../../api/caller-limits.ts';
import { KvorumError } from '../../errors.ts';
import type { CallerShare } from '../../node/api/access/caller-shares.ts';
import { runAs, runFrom, type RequestOrigin } from '../../node/platform/caller.ts';
import { runInSpan } from '../../node/platform/current-span.ts';
import type { Span } from '../../tracing.ts';
import { connectionOf } from '../connection.ts';
import type { RouteMetrics } from '../metrics.ts';
import { enterShare, leaveShare } from '../request/caller-share.ts';
import { originOf, recordRefusal } from '../request/request-audit.ts';
import { endSpan, startSpan } from '../request/request-span.ts';
import type { RouteRules } from '../request/route-rules.ts';
import type { ServerContext } from '../server-context.ts';
import { PlaceCounts } from './place-counts.ts';

/**
 * Limits the requests in progress of a route that needs no token. Such a request may wait for its
 * body, and must not take the places of callers with a token. One address gets half of them.
 */
const MAX_OPEN_REQUESTS = 200;

export function createGate(context: ServerContext): ApiGate {
  const { node, access, audit, logger, httpTokens, options, streams } = context;
  // Streams of renewals count apart, so that a caller with too many watches keeps its leases.
  const [watching, renewing] = [new PlaceCounts(), new PlaceCounts()];
  return {
    node,
    access,
    audit,
    logger,
    httpTokens,
    timing: {
      requestTimeoutMs: options.requestTimeoutMs ?? 30_000,
      stallMs: streams.limits.stallMs,
      tokenCheckMs: streams.limits.heartbeatMs,
      checkMs: options.timeoutCheckMs ?? 1000,
    },
    route: (rules) => {
      const route = routeOf(context, rules, rules.isUnlimited ? renewing : watching);
      return { enter: (request) => new Pass(context, route, request) };
    },
    deferWhileLate: (start) => context.limiter.deferWhileLate(start),
    corsHeaders: (request) => context.corsOf(request) ?? [],
  };
}

interface Route extends RouteRules {
  readonly method: string;
  readonly operationId: string;
  readonly metrics: RouteMetrics;
  readonly acceptsExpiredLogin: boolean;
  /** Streams by caller. One connection can have many, so the share of connections is no limit. */
  readonly streams: PlaceCounts;
  /** Requests in progress by address; null if the route needs a token. */
  readonly openRequests: PlaceCounts | null;
}

function routeOf(context: ServerContext, rules: GateRules, streams: PlaceCounts): Route {
  const { method, path, isOpen, isProbe, isUnlimited, acceptsExpiredLogin = false } = rules;
  const metrics = context.metrics.of({ method, path });
  return {
    ...{ method, operationId: path, metrics, open: isOpen, always: isProbe, unlimited: isUnlimited, mutating: true },
    ...{ acceptsExpiredLogin, streams, openRequests: isOpen ? new PlaceCounts() : null },
  };
}

class Pass implements GatePass {
  readonly refusal: KvorumError | null;
  caller: Caller | null = null;
  readonly #context: ServerContext;
  readonly #route: Route;
  readonly #request: GateRequest;
  readonly #startedAt = performance.now();
  readonly #origin: RequestOrigin | null;
  readonly #span: Span | null;
  /** The request counts towards the limit of requests in progress. */
  #isCounted = false;
  #share: CallerShare | null = null;
  #releaseOpenRequest: (() => void) | null = null;
  #bodyBytes = 0;
  /** Set once the request is a stream. */
  #releaseStream: (() => void) | null = null;

  constructor(context: ServerContext, route: Route, request: GateRequest) {
    this.#context = context;
    this.#route = route;
    this.#request = request;
    const { headers } = request;
    const { audit, tracer } = context;
    this.#origin = audit === null ? null : originOf(request, context.requestId(headers['x-request-id']));
    this.#span = tracer === null ? null : startSpan(tracer, { headers, method: route.method }, route);
    this.refusal = this.#admit();
  }

  run<T>(task: () => T): T {
    const span = this.#span;
    const origin = this.#origin;
    const traced = span === null ? task : () => runInSpan(span, task);
    const recorded = origin === null ? traced : () => runFrom(origin, traced);
    return this.caller === null ? recorded() : runAs(this.caller, recorded);
  }

  reserve(bytes: number): void {
    if (!this.#context.limiter.reserve(bytes)) throw this.#context.shed('body_bytes');
    this.#bodyBytes += bytes;
  }

  release(bytes: number): void {
    this.#context.limiter.inflightBodyBytes -= bytes;
    this.#bodyBytes -= bytes;
  }

  holdStream(): () => void {
    const { access, streams } = this.#context;
    const counts = this.#route.streams;
    const key = callerKey(this.caller, this.#address);
    const usage = { own: counts.of(key), free: streams.limits.maxStreams - streams.size - streams.held };
    const refusal = this.#context.streamRefusal() ?? access?.limits?.streamRefusal(this.caller, usage) ?? null;
    if (refusal !== null) throw refusal;
    const [releaseStream, releaseShare] = [streams.hold(), counts.hold(key)];
    return () => {
      releaseStream();
      releaseShare();
    };
  }

  becomeStream(): void {
    if (this.#context.limiter.closing) throw this.#context.shed('closing');
    this.#releaseStream = this.holdStream();
    // Recorded now, because the duration of a stream says nothing about the speed of this node.
    this.#endRequest(200);
  }

  isAdmitted(): boolean {
    return this.#identify(performance.now()) !== null;
  }

  finish(status: number, error?: unknown): void {
    const { audit } = this.#context;
    if (audit !== null && this.#origin !== null) {
      const request = `${this.#route.method} ${this.#route.operationId}`;
      recordRefusal(audit, error, { request, caller: this.caller, origin: this.#origin });
    }
    this.release(this.#bodyBytes);
    if (this.#releaseStream === null) this.#endRequest(status);
    else this.#releaseStream();
  }

  get #address(): string {
    return this.#request.socket.remoteAddress ?? '';
  }

  #admit(): KvorumError | null {
    const context = this.#context;
    const { socket, message } = this.#request;
    const refusal =
      (this.#route.always ? null : context.refusal()) ??
      (message === null ? null : context.browsers.refusal(message, false)) ??
      this.#enterOpenRoute();
    if (refusal !== null) return refusal;
    context.limiter.enter();
    this.#isCounted = true;
    const caller = this.#identify(this.#startedAt);
    if (caller === null) return new KvorumError('ERR_UNAUTHENTICATED', 'this call needs the right token');
    if (caller !== 'everyone') this.caller = caller;
    const share = enterShare(context.shares, this.caller, { connection: connectionOf(socket), socket }, this.#route);
    if (share instanceof KvorumError) return share;
    this.#share = share;
    return null;
  }

  #enterOpenRoute(): KvorumError | null {
    const counts = this.#route.openRequests;
    if (counts === null) return null;
    if (counts.of(this.#address) >= MAX_OPEN_REQUESTS - counts.total) return this.#context.shed('requests');
    this.#releaseOpenRequest = counts.hold(this.#address);
    return null;
  }

  #identify(now: number): Caller | 'everyone' | null {
    if (this.#route.open) return 'everyone';
    const { socket, token } = this.#request;
    const { access } = this.#context;
    const login = this.#route.acceptsExpiredLogin && token !== undefined ? access?.authenticateLogin(token) : null;
    return login ?? this.#context.callerOfToken(socket, connectionOf(socket).plainToken(token), now);
  }

  #endRequest(status: number): void {
    if (this.#span !== null) endSpan(this.#span, status);
    this.#route.metrics.record(status, (performance.now() - this.#startedAt) / 1000);
    this.#releaseOpenRequest?.();
    if (this.#isCounted) this.#context.limiter.leave(0);
    if (this.#share !== null) leaveShare(this.#context.shares, this.#share);
  }
}
