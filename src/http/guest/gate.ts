/** Admits the calls of a guest by the same rules as the requests of the HTTP API. */
import { performance } from 'node:perf_hooks';

import type { Caller } from '../../api/access.ts';
import type { ApiGate, Applicant, GatePass, GateRequest, GateRules } from '../../api/api-gate.ts';
import { callerKey } from '../../api/caller-limits.ts';
import { KvorumError } from '../../errors.ts';
import type { CallerShare } from '../../node/api/access/caller-shares.ts';
import { runAs, runFrom, type RequestOrigin } from '../../node/platform/caller.ts';
import { runInSpan } from '../../node/platform/current-span.ts';
import type { Span } from '../../tracing.ts';
import { Admission } from '../admission/admission.ts';
import { connectionOf } from '../connection.ts';
import type { RouteMetrics } from '../metrics.ts';
import { maxHeaderBytes } from '../options.ts';
import { enterShare, leaveShare } from '../request/caller-share.ts';
import { originOf, recordRefusal } from '../request/request-audit.ts';
import { endSpan, startSpan } from '../request/request-span.ts';
import type { RouteRules } from '../request/route-rules.ts';
import type { ServerContext } from '../server-context.ts';
import { PlaceCounts } from './place-counts.ts';

/**
 * Limit the requests in progress of a route that needs no token. One address gets half of them.
 * After a restart, all clients behind a proxy log in at once, for each of their streams.
 */
const MAX_PROBES = 200;
const MAX_LOGINS = 2000;

export function createGate(context: ServerContext, serveStream: ApiGate['serveStream']): ApiGate {
  const { node, access, audit, logger, httpTokens, options, streams } = context;
  const [taking, renewing, waiters, watches] = [
    new PlaceCounts(),
    new PlaceCounts(),
    new PlaceCounts(),
    new PlaceCounts(),
  ];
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
      // As kubeadm sets up etcd. The API server resumes a quiet watch at its last progress.
      progressMs: options.watchProgressMs ?? 5000,
      checkMs: options.timeoutCheckMs ?? 1000,
    },
    maxHeaderBytes: maxHeaderBytes(node.limits),
    startedAt: context.startedAt,
    serveStream,
    route: (rules) => {
      const route = routeOf(context, rules, { streams: rules.isUnlimited ? renewing : taking, waiters, watches });
      return { enter: (request) => new Pass(context, route, request) };
    },
    corsHeaders: (request) => context.corsOf(request) ?? [],
  };
}

/** Places by caller. One connection can have many, so the share of connections is no limit. */
interface LastingCounts {
  readonly streams: PlaceCounts;
  readonly waiters: PlaceCounts;
  readonly watches: PlaceCounts;
}

interface Route extends RouteRules, LastingCounts {
  readonly method: string;
  readonly operationId: string;
  readonly metrics: RouteMetrics;
  readonly acceptsExpiredLogin: boolean;
  /** Requests in progress by address; null if the route needs a token. */
  readonly openRequests: PlaceCounts | null;
}

function routeOf(context: ServerContext, rules: GateRules, counts: LastingCounts): Route {
  const { method, path, isOpen, isProbe, isUnlimited, acceptsExpiredLogin = false } = rules;
  const metrics = context.metrics.of({ method, path });
  return {
    method,
    operationId: path,
    metrics,
    open: isOpen,
    always: isProbe,
    unlimited: isUnlimited,
    mutating: true,
    acceptsExpiredLogin,
    ...counts,
    isLogin: isOpen && !isProbe,
    openRequests: isOpen ? new PlaceCounts() : null,
  };
}

class Pass implements GatePass {
  refusal: KvorumError | null;
  caller: Caller | null = null;
  readonly #context: ServerContext;
  readonly #route: Route;
  readonly #request: GateRequest;
  readonly #startedAt = performance.now();
  readonly #origin: RequestOrigin | null;
  readonly #span: Span | null;
  /** Set by `takePlace`. */
  #admission: Admission | null = null;
  #share: CallerShare | null = null;
  #releaseOpenRequest: (() => void) | null = null;
  /** Ends the count of a stream or a waiter in the share of its caller. */
  #releaseLasting: (() => void) | null = null;
  #isStream = false;

  constructor(context: ServerContext, route: Route, request: GateRequest) {
    this.#context = context;
    this.#route = route;
    this.#request = request;
    const { headers } = request;
    const { audit, tracer } = context;
    this.#origin = audit === null ? null : originOf(request, context.requestId(headers['x-request-id']));
    this.#span = tracer === null ? null : startSpan(tracer, { headers, method: route.method }, route);
    this.refusal = this.#refusalOfRequest() ?? this.#admitCaller();
  }

  checkCallerAgain(): void {
    this.#leaveShare();
    this.refusal = this.#admitCaller();
  }

  run<T>(task: () => T): T {
    const span = this.#span;
    const origin = this.#origin;
    const traced = span === null ? task : () => runInSpan(span, task);
    const recorded = origin === null ? traced : () => runFrom(origin, traced);
    return this.caller === null ? recorded() : runAs(this.caller, recorded);
  }

  takePlace(applicant: Applicant): boolean {
    const { socket, headers } = this.#request;
    this.#admission = new Admission(this.#context.limiter, this.#route, connectionOf(socket), headers, applicant);
    return this.#admission.enter();
  }

  reserveBody(receivedBytes: number, expectedBytes: number): boolean {
    return this.#admission!.reserveBody(receivedBytes, expectedBytes);
  }

  becomeStream(): boolean {
    const { taking, freeing } = this.#context.limiter;
    const { streams } = this.#route.unlimited === true ? freeing : taking;
    this.#releaseLasting = this.#holdShare(this.#route.streams, streams.free);
    const hasPlace = this.#admission!.becomeStream();
    this.#isStream = true;
    this.#context.guestStreams++;
    // Recorded now, because the duration of a stream says nothing about the speed of this node.
    this.#endRequest(200);
    return hasPlace;
  }

  becomeWaiter(): void {
    if (this.#releaseLasting !== null) return;
    this.#releaseLasting = this.#holdShare(this.#route.waiters, this.#context.limiter.waiters.free);
    this.#admission!.becomeWaiter();
    this.#leaveShare();
  }

  holdWatch(): () => void {
    const context = this.#context;
    const { watches } = this.#route;
    // A wait would hold up the cancellations behind this request on its stream.
    if (watches.total >= context.maxWatches) throw context.shed('watches');
    const release = this.#holdShare(watches, context.maxWatches - watches.total);
    let isHeld = true;
    context.guestStreams++;
    return () => {
      if (isHeld) context.guestStreams--;
      isHeld = false;
      release();
    };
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
    this.#admission?.leave();
    this.#releaseLasting?.();
    if (this.#isStream) this.#context.guestStreams--;
    else this.#endRequest(status);
  }

  get #address(): string {
    return this.#request.socket.remoteAddress ?? '';
  }

  /** Counts a place of the caller. Throws ERR_RATE_LIMITED if it has as many as are free. */
  #holdShare(counts: PlaceCounts, free: number): () => void {
    const key = callerKey(this.caller, this.#address);
    const usage = { own: counts.of(key), free: Math.max(1, free) };
    const refusal = this.#context.access?.limits?.streamRefusal(this.caller, usage) ?? null;
    if (refusal !== null) throw refusal;
    return counts.hold(key);
  }

  #refusalOfRequest(): KvorumError | null {
    const context = this.#context;
    const { message } = this.#request;
    return (
      (this.#route.always ? null : context.refusal()) ??
      (message === null ? null : context.browsers.refusal(message, false)) ??
      this.#enterOpenRoute()
    );
  }

  #admitCaller(): KvorumError | null {
    const context = this.#context;
    const { socket } = this.#request;
    const caller = this.#identify(this.#startedAt);
    if (caller === null) return new KvorumError('ERR_UNAUTHENTICATED', 'this call needs the right token');
    this.caller = caller === 'everyone' ? null : caller;
    const share = enterShare(context.shares, this.caller, { connection: connectionOf(socket), socket }, this.#route);
    if (share instanceof KvorumError) return share;
    this.#share = share;
    return null;
  }

  #enterOpenRoute(): KvorumError | null {
    const counts = this.#route.openRequests;
    if (counts === null) return null;
    const limit = this.#route.always ? MAX_PROBES : MAX_LOGINS;
    if (counts.of(this.#address) >= limit - counts.total) return this.#context.shed('requests');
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
    this.#leaveShare();
  }

  #leaveShare(): void {
    if (this.#share !== null) leaveShare(this.#context.shares, this.#share);
    this.#share = null;
  }
}
