/** Shared state of all requests: the node, limits, access control and metrics. */
import { randomBytes } from 'node:crypto';
import type { IncomingMessage } from 'node:http';
import type { Socket } from 'node:net';
import { performance } from 'node:perf_hooks';
import type { TLSSocket } from 'node:tls';

import { Registry } from 'prom-client';

import { budgetOf } from '../base/budget.ts';
import type { CredentialEnd } from '../base/credential-ends.ts';
import { KvorumError } from '../errors.ts';
import { isOpenToAnonymous } from '../machine/access/anonymous.ts';
import { rulesOf, type Role } from '../machine/access/policy.ts';
import { CallerShares } from '../node/api/access/caller-shares.ts';
import { guardNode } from '../node/api/access/guarded-node.ts';
import { accessOf, type Caller, type NodeAccess } from '../api/access.ts';
import { auditOf, type AuditTrail } from '../api/audit.ts';
import { isRegistry } from '../node/types/registry.ts';
import type { KvorumNode, Logger } from '../api/kvorum-node.ts';
import type { Tracer } from '../base/tracing.ts';
import { fileSharesOf } from '../node/platform/machine/open-files.ts';
import { connectionOf } from './connection.ts';
import { ListenerGuard } from './listener-guard.ts';
import { RequestLimiter } from './load-control/request-limiter.ts';
import { BearerTokens } from './bearer-tokens.ts';
import { BrowserGuard } from './browser-guard.ts';
import { EventStreams } from './request/event-stream.ts';
import { HttpMetrics, type RouteMetrics, type ShedReason, type TlsState } from './metrics.ts';
import type { RouteRules } from './request/route-rules.ts';
import type { ServeOptions } from './options.ts';
import { RefusalLog } from './refusal-log.ts';
import { TtlLeases } from '../node/api/ttl-leases.ts';
import { realEnvironment } from '../node/platform/env.ts';

/** Headers that scripts of other origins may read. */
const EXPOSED = [
  'ETag',
  'Retry-After',
  'X-Group',
  'X-Revision',
  'X-Raft-Term',
  'X-Served-By',
  'X-Request-Id',
  'X-Create-Revision',
  'X-Version',
  'Idempotency-Replayed',
].join(', ');

/** Request headers that a page of the allowed origin may send: all that the client uses. */
const ALLOWED_HEADERS = [
  'Accept',
  'Authorization',
  'Content-Type',
  'If-Match',
  'If-None-Match',
  'Kvorum-Folders',
  'X-Request-Id',
  'Last-Event-ID',
  'Idempotency-Key',
  'Kvorum-Session',
  'Kvorum-Sequence',
  'Kvorum-Unanswered',
  'Traceparent',
].join(', ');

const REQUEST_ID = /^[\x21-\x7e]{1,128}$/u;

const WHY_SHED: Readonly<Record<Exclude<ShedReason, 'closing'>, string>> = {
  requests: 'too many requests at the same time',
  streams: 'too many streams at the same time',
  watches: 'too many watches at the same time',
  waiters: 'too many calls wait for locks and elections',
  connections: 'too many connections are in use',
  event_loop: 'the event loop of this node is overloaded',
  body_bytes: 'too many request bodies at the same time',
};

/** Of the node's 100,000 watches, these leave one for each event stream and each waiter. */
const MAX_WATCHES = 80_000;
const MAX_WAITERS = 10_000;
/** A watch takes about 2 KiB and a waiter 8 KiB, so each kind gets up to a sixth of the budget. */
const BUDGET_A_WATCH = 16 * 1024;
const BUDGET_A_WAITER = 48 * 1024;

/** Documentation of the API, generated on first use. */
export interface Documents {
  readonly openapi: string;
  readonly page: string;
}

/** Caller without a token, in the access policy. */
const ANONYMOUS: Caller = { name: 'anonymous', tokenId: null };
/** The same caller at a listener that only the policy has opened. */
const ANONYMOUS_BY_POLICY: Caller = { ...ANONYMOUS, needsEnforcement: true };
const ACCESS_TOKEN_PREFIX = 'kva';
const CLOSED_LISTENER =
  'beyond loopback, a node serves callers without a token only if an enforced policy has the principal anonymous';
/**
 * Time for which a connection keeps the caller of its token. Permissions are checked with each
 * request all the same.
 */
const CALLER_MS = 100;

export class ServerContext {
  /** A `GuardedNode`, which checks and audits calls. A member serves them in node/node.ts. */
  readonly node: KvorumNode;
  /** Leases of keys that are put with a TTL. */
  readonly ttlLeases: TtlLeases;
  /** Null on an agent, which passes calls on to a member. */
  readonly access: NodeAccess | null;
  readonly options: ServeOptions;
  readonly logger: Logger | null;
  readonly tracer: Tracer | null;
  readonly registry: Registry;
  readonly limiter: RequestLimiter;
  /** Limits of each caller; `limiter` has those of all together. */
  readonly shares: CallerShares;
  readonly streams: EventStreams;
  readonly metrics: HttpMetrics;
  /** Rules and metrics of the routes by their `operationId`, for the calls of batches. */
  readonly routes = new Map<string, RouteRules & { readonly metrics: RouteMetrics }>();
  readonly browsers: BrowserGuard;
  /** CORS headers of answers to pages of `--cors-origin`; null without it. */
  readonly #cors: readonly string[] | null;
  readonly audit: AuditTrail | null;
  /** Limits the watches of the guest. */
  readonly maxWatches: number;
  /** Streams and watches of the guest, for the metrics. */
  guestStreams = 0;
  /** Set while the API is served over HTTPS. */
  tls: TlsState | null = null;
  readonly listeners: ListenerGuard;
  /** Error that has stopped the node, null while it runs. */
  failure: Error | null = null;
  readonly startedAt = performance.now();
  readonly documents: Documents;
  readonly httpTokens: BearerTokens | null;
  readonly #refusals: RefusalLog | null;
  readonly #idPrefix = `${randomBytes(6).toString('base64url')}-`;
  #idCount = 0;

  constructor(node: KvorumNode, options: ServeOptions, documents: Documents) {
    this.documents = documents;
    this.node = guardNode(node);
    this.ttlLeases = new TtlLeases(this.node, realEnvironment);
    this.access = accessOf(this.node);
    this.listeners = new ListenerGuard(options, this.access);
    this.httpTokens =
      options.token === undefined
        ? null
        : new BearerTokens(options.token, options.logger ?? null, () =>
            this.audit?.record({ call: 'reloadHttpToken' }),
          );
    this.audit = auditOf(node);
    this.options = options;
    this.logger = options.logger ?? null;
    this.tracer = options.tracer ?? null;
    this.registry = isRegistry(node.registry) ? node.registry : new Registry();
    const { requestBytes, bytes: budgetBytes } = budgetOf(node);
    this.maxWatches = options.maxWatches ?? Math.min(MAX_WATCHES, Math.floor(budgetBytes / BUDGET_A_WATCH));
    const limits = {
      maxInflightRequests: options.maxInflightRequests ?? 4096,
      maxInflightBodyBytes: options.maxInflightBodyBytes ?? requestBytes,
      maxQueueBytes: options.maxQueueBytes ?? requestBytes,
      maxStreams: options.maxStreams ?? 10_000,
      maxWaiters: options.maxWaiters ?? Math.min(MAX_WAITERS, Math.floor(budgetBytes / BUDGET_A_WAITER)),
      maxConnections: options.maxConnections ?? fileSharesOf().http,
      maxEventLoopDelayMs: options.maxEventLoopDelayMs ?? 400,
    };
    this.limiter = new RequestLimiter(limits, (reason) => this.shed(reason));
    const { ordinary, connections } = this.limiter;
    this.shares = new CallerShares(() => this.access?.limits ?? null, {
      // A caller without a request may always wait for a slot.
      requests: () => Math.max(1, ordinary.requests.free),
      // The connection is counted already, so it has a slot more.
      connections: () => connections.capacity - connections.size + 1,
    });
    this.streams = new EventStreams({
      budget: budgetOf(node),
      heartbeatMs: options.streamHeartbeatMs ?? 10_000,
      stallMs: options.streamStallMs ?? 60_000,
      logger: this.logger,
    });
    this.metrics = new HttpMetrics(
      this.registry,
      () => ({
        inflightRequests: this.limiter.inflightRequests,
        inflightBodyBytes: this.limiter.inflightBodyBytes,
        queuedRequests: this.limiter.queuedRequests,
        connections: connections.size,
        streams: this.streams.size + this.guestStreams,
        eventLoopDelayMs: this.limiter.eventLoopDelayMs,
        auditLost: this.audit?.lost ?? 0,
        tls: this.tls,
        listeners: this.listeners.beyondLoopback,
      }),
      { credentialEnds: () => this.#credentialEnds(), isOpenToAnonymous: () => this.#isOpenToAnonymous() },
    );
    this.browsers = new BrowserGuard(options, () => {
      // Agents are no members, and do not know the cluster secret.
      const members = node.cluster().members.filter(({ role }) => role !== 'agent');
      return members.map(({ http }) => http).filter((url) => url !== null);
    });
    this.#cors = this.browsers.allowedOrigin === null ? null : corsHeaders(this.browsers.allowedOrigin);
    this.#refusals = this.logger === null ? null : new RefusalLog(this.logger);
    void node.failed.then((error) => {
      this.failure = error;
    });
  }

  /** Returns the ends of this node's certificates, and of the credentials that its callers use. */
  #credentialEnds(): readonly CredentialEnd[] {
    return [...(this.tls?.ends ?? []), ...(this.access?.tokenEnds() ?? [])];
  }

  /** A node with an HTTP token refuses callers without a token, whatever the policy says. */
  #isOpenToAnonymous(): boolean {
    const policy = this.httpTokens === null ? this.access?.policy() : null;
    return policy?.enforce === true && isOpenToAnonymous(policy);
  }

  /** Returns the request id of the client if it is safe to echo, else a new one. */
  requestId(given: string | string[] | undefined): string {
    if (typeof given === 'string' && REQUEST_ID.test(given)) return given;
    return this.#idPrefix + (this.#idCount++).toString(36);
  }

  /**
   * Returns the caller of a request, `everyone` if nothing restricts it, or null if the request
   * needs another token. Takes the same time for every wrong HTTP token. A member always has the
   * caller, because it may lag behind the first policy. `now`: monotonic clock in milliseconds.
   */
  callerOf({ headers, socket }: IncomingMessage, now: number): Caller | 'everyone' | null {
    const { authorization } = headers;
    return this.callerOfToken(
      socket,
      connectionOf(socket).bearerToken(authorization),
      now,
      authorization !== undefined,
    );
  }

  /**
   * Like `callerOf`. `token` is the one that the connection of `socket` has returned last.
   * `hasCredential`: the request has tried to send a token, even a malformed one.
   */
  callerOfToken(
    socket: Socket,
    token: string | undefined,
    now: number,
    hasCredential = token !== undefined,
  ): Caller | 'everyone' | null {
    const { access } = this;
    if (this.httpTokens === null && access === null && this.#admitsAnonymous(socket)) return 'everyone';
    const connection = connectionOf(socket);
    // A token always decides, even a wrong one: a proxy must not lend its certificate to it.
    if (!hasCredential && this.#isAccepted(connection.certified)) return connection.certified;
    if (now < connection.callerUntil) return connection.caller;
    // The HTTP token has the role admin.
    if (token !== undefined && this.httpTokens?.has(token) === true) return 'everyone';
    const isAccessToken = token !== undefined && token.startsWith(ACCESS_TOKEN_PREFIX);
    const caller = isAccessToken ? access?.authenticate(token) : null;
    if (caller !== null && caller !== undefined) {
      connection.keepCaller(caller, now + CALLER_MS);
      return caller;
    }
    // Without a policy, a wrong access token counts as none.
    if ((!isAccessToken || access?.revision === 0) && this.#admitsAnonymous(socket))
      return this.listeners.isOpen(isEncrypted(socket)) ? ANONYMOUS : ANONYMOUS_BY_POLICY;
    if (this.#cannotCheckYet(token, connection.certified)) return null;
    this.#refusals?.record(socket.remoteAddress, () => (isAccessToken ? { reason: access?.whyInvalid(token) } : {}));
    return null;
  }

  /** Returns the error for a request whose caller is null. */
  unauthenticated({ headers: { authorization }, socket }: IncomingMessage): KvorumError {
    const connection = connectionOf(socket);
    const token = connection.bearerToken(authorization);
    const { certified } = connection;
    // The caller may be valid, and status 401 would end its watches for good.
    if (this.#cannotCheckYet(token, certified)) {
      return new KvorumError('ERR_NO_LEADER', 'the node has not joined its cluster yet');
    }
    let reason = 'this request needs Authorization: Bearer with the right token';
    if (this.httpTokens === null) reason = this.listeners.problem() ?? `${reason}: ${CLOSED_LISTENER}`;
    if (this.access !== null && token?.startsWith(ACCESS_TOKEN_PREFIX) === true) reason = this.access.whyInvalid(token);
    else if (authorization === undefined && certified !== null)
      reason += `: the access policy has no principal ${certified.name}, which the client certificate names`;
    return new KvorumError('ERR_UNAUTHENTICATED', reason, { details: this.#signingDetails() });
  }

  /**
   * Returns what the holder of the cluster secret needs to sign its first token. The probes show
   * the id of the cluster too. On a node with an HTTP token, operators ask with that token.
   */
  #signingDetails(): Record<string, unknown> {
    const nowMs = this.httpTokens === null ? (this.access?.now() ?? null) : null;
    if (nowMs === null) return {};
    const { clusterId, lineId = clusterId } = this.node.cluster();
    return { tokenIssuer: lineId, nowMs: Math.round(nowMs) };
  }

  /**
   * Throws ERR_UNAUTHENTICATED if the listener has closed since it admitted this caller without
   * credentials. A policy that is no longer enforced would permit that caller everything.
   */
  checkStillOpen(caller: Caller | null, socket: Socket): void {
    if (caller !== ANONYMOUS_BY_POLICY || this.#admitsAnonymous(socket)) return;
    throw new KvorumError('ERR_UNAUTHENTICATED', `this request needs a token: ${CLOSED_LISTENER}`);
  }

  #admitsAnonymous(socket: Socket): boolean {
    return this.listeners.admitsAnonymous(isEncrypted(socket));
  }

  /** True if the access policy decides on this caller, and a starting node does not have it. */
  #cannotCheckYet(token: string | undefined, certified: Caller | null): boolean {
    const needsPolicy = this.httpTokens === null || (token?.startsWith(ACCESS_TOKEN_PREFIX) ?? certified !== null);
    return needsPolicy && this.access?.isPending === true;
  }

  /** A certificate stands in for the HTTP token only if the policy has its principal. */
  #isAccepted(certified: Caller | null): boolean {
    if (certified === null || this.httpTokens === null) return certified !== null;
    const policy = this.access?.policy() ?? null;
    return policy !== null && rulesOf(policy, certified.name) !== null;
  }

  /** Throws ERR_FORBIDDEN if the access policy denies this role to the current caller. */
  checkRole(role: Role): void {
    this.access?.check([{ role }]);
  }

  /** Returns the CORS headers of an answer, null for none. */
  corsOf({ headers: { origin } }: IncomingMessage): readonly string[] | null {
    const { allowedOrigin } = this.browsers;
    if (origin === undefined || allowedOrigin === '*' || allowedOrigin === origin) return this.#cors;
    return this.browsers.allows(origin) ? corsHeaders(origin) : this.#cors;
  }

  /** Refuses requests from now on, and ends all streams. */
  stopAccepting(): void {
    this.limiter.stopAccepting();
    this.streams.close(new KvorumError('ERR_CLOSED', 'this node is closing; continue on another node'));
  }

  /** Counts a refusal, and returns its error. */
  shed(reason: ShedReason): KvorumError {
    this.metrics.shed(reason);
    if (reason === 'closing') return new KvorumError('ERR_CLOSED', 'this node is closing; use another node');
    return new KvorumError('ERR_OVERLOADED', WHY_SHED[reason]);
  }

  /** Returns the headers of the answer to a preflight request. */
  preflightHeaders(methods: string): string[] {
    return [
      'Access-Control-Allow-Methods',
      methods,
      'Access-Control-Allow-Headers',
      ALLOWED_HEADERS,
      'Access-Control-Max-Age',
      '86400',
    ];
  }

  close(): void {
    this.stopAccepting();
    this.limiter.stop();
    this.metrics.close();
  }
}

function corsHeaders(origin: string): string[] {
  const headers = ['Access-Control-Allow-Origin', origin, 'Access-Control-Expose-Headers', EXPOSED];
  return origin === '*' ? headers : [...headers, 'Vary', 'Origin'];
}

function isEncrypted(socket: Socket): boolean {
  return (socket as Partial<TLSSocket>).encrypted === true;
}
