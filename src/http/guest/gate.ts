/** Admits the calls of a guest by the same rules as the requests of the HTTP API. */
import { performance } from 'node:perf_hooks';

import type { Caller } from '../../api/access.ts';
import type { ApiGate, Applicant, GatePass, GateRequest, GateRules } from '../../api/api-gate.ts';
import { callerKey } from '../../api/caller-limits.ts';
import { KvorumError } from '../../errors.ts';
import { maxHeaderBytes } from '../options.ts';
import { Pass, type ServedRoute } from '../request/pass.ts';
import type { ServerContext } from '../server-context.ts';

/**
 * Limit the requests in progress of a route that needs no token. One address gets half of them.
 * After a restart, all clients behind a proxy log in at once, for each of their streams.
 */
const MAX_PROBES = 200;
const MAX_LOGINS = 2000;

export function createGate(context: ServerContext, serveStream: ApiGate['serveStream']): ApiGate {
  const { node, access, audit, logger, httpTokens, options, streams } = context;
  const [ordinary, renewing, waiters, watches] = [
    new SlotCounts(),
    new SlotCounts(),
    new SlotCounts(),
    new SlotCounts(),
  ];
  return {
    node,
    access,
    audit,
    logger,
    httpTokens,
    admitsAnonymous: (isSecure) => context.listeners.admitsAnonymous(isSecure),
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
      const route = routeOf(context, rules, {
        streams: rules.class === 'priority' ? renewing : ordinary,
        waiters,
        watches,
      });
      return { enter: (request) => new GuestPass(context, route, request) };
    },
    corsHeaders: (request) => context.corsOf(request) ?? [],
  };
}

/** Slots by caller. One connection can have many, so the share of connections is no limit. */
interface LastingCounts {
  readonly streams: SlotCounts;
  readonly waiters: SlotCounts;
  readonly watches: SlotCounts;
}

interface Route extends ServedRoute, LastingCounts {
  readonly method: string;
  readonly operationId: string;
  readonly acceptsExpiredLogin: boolean;
  /** Requests in progress by address; null if the route needs a token. */
  readonly openRequests: SlotCounts | null;
}

function routeOf(context: ServerContext, rules: GateRules, counts: LastingCounts): Route {
  const { method, path, acceptsExpiredLogin = false } = rules;
  const open = rules.class === 'login' || rules.class === 'probe';
  return {
    method,
    operationId: path,
    metrics: context.metrics.of({ method, path }),
    open,
    always: rules.class === 'probe',
    isPriority: rules.class === 'priority',
    isLogin: rules.class === 'login',
    mutating: true,
    acceptsExpiredLogin,
    ...counts,
    openRequests: open ? new SlotCounts() : null,
  };
}

/** GuestPass adds the counts by caller that are needed if one connection has many calls. */
class GuestPass extends Pass<Route> implements GatePass {
  refusal: KvorumError | null;
  readonly #request: GateRequest;
  #releaseOpenRequest: (() => void) | null = null;
  /** Ends the count of a stream or a waiter in the share of its caller. */
  #releaseLasting: (() => void) | null = null;
  #isStream = false;

  constructor(server: ServerContext, route: Route, request: GateRequest) {
    super(server, route, request, route.method);
    this.#request = request;
    this.refusal = this.portRefusal(request.message) ?? this.#enterOpenRoute() ?? this.#admitCaller();
  }

  checkCallerAgain(): void {
    this.leaveShare();
    this.refusal = this.#admitCaller();
  }

  takeSlot(applicant: Applicant): boolean {
    return this.load.enter(applicant);
  }

  reserveBody(receivedBytes: number, expectedBytes: number): boolean {
    return this.load.reserveBody(receivedBytes, expectedBytes);
  }

  becomeStream(): boolean {
    const { ordinary, priority } = this.server.limiter;
    const { streams } = this.route.isPriority === true ? priority : ordinary;
    this.#releaseLasting = this.#holdShare(this.route.streams, streams.free);
    const hasSlot = this.load.becomeStream();
    this.#isStream = true;
    this.server.guestStreams++;
    this.end(200);
    return hasSlot;
  }

  override becomeWaiter(): void {
    if (this.#releaseLasting !== null) return;
    this.#releaseLasting = this.#holdShare(this.route.waiters, this.server.limiter.waiters.free);
    super.becomeWaiter();
  }

  holdWatch(): () => void {
    const context = this.server;
    const { watches } = this.route;
    context.checkStillOpen(this.caller, this.#request.socket);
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
    this.auditRefusal(error, this.route.operationId);
    this.load.leave();
    this.#releaseLasting?.();
    if (this.#isStream) this.server.guestStreams--;
    else this.end(status);
  }

  get #address(): string {
    return this.#request.socket.remoteAddress ?? '';
  }

  /** Counts a slot of the caller. Throws ERR_RATE_LIMITED if it has as many as are free. */
  #holdShare(counts: SlotCounts, free: number): () => void {
    const key = callerKey(this.caller, this.#address);
    const usage = { own: counts.of(key), free: Math.max(1, free) };
    const refusal = this.server.access?.limits?.streamRefusal(this.caller, usage) ?? null;
    if (refusal !== null) throw refusal;
    return counts.hold(key);
  }

  #admitCaller(): KvorumError | null {
    const caller = this.#identify(this.startedAt);
    if (caller === null) return new KvorumError('ERR_UNAUTHENTICATED', 'this call needs the right token');
    return this.admit(caller);
  }

  #enterOpenRoute(): KvorumError | null {
    const counts = this.route.openRequests;
    if (counts === null) return null;
    const limit = this.route.always ? MAX_PROBES : MAX_LOGINS;
    if (counts.of(this.#address) >= limit - counts.total) return this.server.shed('requests');
    this.#releaseOpenRequest = counts.hold(this.#address);
    return null;
  }

  #identify(now: number): Caller | 'everyone' | null {
    if (this.route.open) return 'everyone';
    const { socket, token } = this.#request;
    const { access } = this.server;
    const login = this.route.acceptsExpiredLogin && token !== undefined ? access?.authenticateLogin(token) : null;
    return login ?? this.server.callerOfToken(socket, this.connection.plainToken(token), now);
  }

  override end(status: number): void {
    this.#releaseOpenRequest?.();
    super.end(status);
  }
}

/** SlotCounts counts the slots that each caller holds within a shared limit. */
class SlotCounts {
  total = 0;
  readonly #byCaller = new Map<string, number>();

  of(key: string): number {
    return this.#byCaller.get(key) ?? 0;
  }

  /** Counts a slot, until the first call of the returned function. */
  hold(key: string): () => void {
    let isHeld = true;
    this.#add(key, 1);
    return () => {
      if (isHeld) this.#add(key, -1);
      isHeld = false;
    };
  }

  #add(key: string, change: number): void {
    const count = this.of(key) + change;
    this.total += change;
    if (count === 0) this.#byCaller.delete(key);
    else this.#byCaller.set(key, count);
  }
}
