/** State that all calls of one server share: handlers, routes, and the calls in progress. */
import { performance } from 'node:perf_hooks';
import { clearInterval, setInterval } from 'node:timers';
import { setTimeout as sleep } from 'node:timers/promises';

import type { ApiGate, GateRoute } from '../../api/api-gate.ts';
import { replicaStatusOf } from '../../api/replica-status.ts';
import { budgetOf, type Budget } from '../../base/budget.ts';
import { TransientMap } from '../../base/transient-map.ts';
import { etcdError } from '../errors.ts';
import type { Handlers, Service } from '../handler.ts';
import type { Message } from '../messages.ts';
import type { MethodName, MethodSpec } from '../methods.ts';
import { notStarted } from './call-errors.ts';

export interface ServerOptions {
  readonly services: readonly Service[];
  readonly electionTimeoutMs: number;
  /** Time after the start of the server until which calls wait for a leader. Default 15 s. */
  readonly startMs?: number | undefined;
  /** Silence after which a connection gets a PING. Default 2 min. */
  readonly pingAfterMs?: number | undefined;
  /** Time for the answer to a PING. Default 20 s. */
  readonly pingTimeoutMs?: number | undefined;
}

/** Method at one of its paths. */
export interface Endpoint extends MethodSpec {
  readonly name: MethodName;
  readonly route: GateRoute;
  /** Clients make this call to keep their watches and leases: it is a stream, or a login. */
  readonly isResumed: boolean;
  /** Limits the bytes of one request in protobuf. */
  readonly maxRequestBytes: number;
}

/** Call or connection with time limits. */
export interface Supervised {
  /** Called regularly, with the time of the monotonic clock. */
  checkLimits(now: number): void;
  /** Called when the node begins to close. */
  stopAccepting(): void;
}

/**
 * Methods for which etcd checks no token. Patroni and npm `etcd3` do not log in again when these
 * are refused, and would lose their leases an hour after each login.
 */
const AFTER_EXPIRY: ReadonlySet<MethodName> = new Set(['LeaseKeepAlive', 'MemberList']);

/** Streams with `hasleader` end after this many election time-outs without a leader. */
const LEADERLESS_ELECTIONS = 3;

/** Limits the wait for the start. A member that is cut off must soon send its clients to others. */
const START_MS = 15_000;
/** Interval at which waiting calls look whether the node has started. */
const START_POLL_MS = 50;

/** Size limit of a request in etcd. It grows with the node's limits on keys and values. */
const MAX_REQUEST_BYTES = 2 * 1024 * 1024;
const REQUEST_OVERHEAD_BYTES = 512 * 1024;
/** Size limit of a request that needs no token. It has at most a name and a password. */
const MAX_OPEN_REQUEST_BYTES = 16 * 1024;

export class ServerState {
  readonly gate: ApiGate;
  readonly budget: Budget;
  readonly options: ServerOptions;
  readonly handlers: Handlers;
  /** The node has known no leader for several election time-outs. */
  isLeaderLost = false;
  #isClosing = false;
  readonly #supervised = new TransientMap<Supervised, Supervised>();
  readonly #maxRequestBytes: number;
  /** The id changes if the node joins its cluster again. */
  #member = { id: '', number: 0n };
  readonly #head: ApiGate['node']['head'];
  /** The id changes if the node starts over after a final backup. */
  #cluster = { id: '', number: 0n };
  #hasStarted = false;
  /** Highest revision of any header. A follower answers a write before it has applied the write. */
  #answeredRevision = 1;
  #timer: NodeJS.Timeout | null = null;
  #leaderlessSince: number | null = null;
  #pause: Promise<void> | null = null;

  constructor(gate: ApiGate, options: ServerOptions) {
    this.gate = gate;
    this.budget = budgetOf(gate.node);
    this.options = options;
    this.handlers = Object.assign({}, ...options.services.map((service) => service(gate))) as Handlers;
    const { maxKeyBytes, maxValueBytes } = gate.node.limits;
    this.#maxRequestBytes = Math.max(MAX_REQUEST_BYTES, maxKeyBytes + maxValueBytes + REQUEST_OVERHEAD_BYTES);
    this.#head = gate.node.head.bind(gate.node);
  }

  /** Registers a method at a path. */
  endpoint(name: MethodName, spec: MethodSpec, path: string): Endpoint {
    const acceptsExpiredLogin = AFTER_EXPIRY.has(name);
    const route = this.gate.route({ method: 'POST', path, class: spec.class, acceptsExpiredLogin });
    const isResumed = spec.kind !== 'unary' || spec.class === 'login';
    const isOpen = spec.class === 'login' || spec.class === 'probe';
    const maxRequestBytes = isOpen ? MAX_OPEN_REQUEST_BYTES : this.#maxRequestBytes;
    return { ...spec, name, route, isResumed, maxRequestBytes };
  }

  header(revision: number | undefined): Message<'ResponseHeader'> {
    const head = this.#head();
    // A node has no cluster id until it has joined.
    const { clusterId, id } = this.gate.node;
    if (id !== this.#member.id) this.#member = { id, number: BigInt(id) };
    if (clusterId !== this.#cluster.id && clusterId !== '')
      this.#cluster = { id: clusterId, number: BigInt(clusterId) };
    this.#answeredRevision = Math.max(this.#answeredRevision, revision ?? head.revision);
    return {
      clusterId: this.#cluster.number,
      memberId: this.#member.number,
      revision: Math.max(1, revision ?? this.#answeredRevision),
      raftTerm: head.term,
    };
  }

  /** An agent has no replica: it counts as led while it reaches a member. */
  hasLeader(): boolean {
    const { node } = this.gate;
    const status = replicaStatusOf(node);
    return status === null ? node.readiness().ready : status.leaderId !== null;
  }

  /** Until then, the node knows no access token and no policy. */
  hasJoined(): boolean {
    return this.gate.node.clusterId !== '';
  }

  /** A member has started once it has known a leader, and an agent once it has joined. */
  hasStarted(): boolean {
    return (this.#hasStarted ||= replicaStatusOf(this.gate.node)?.hasHadLeader ?? this.hasJoined());
  }

  /** True while calls may wait for the start. */
  isStarting(): boolean {
    return (
      !this.hasStarted() &&
      !this.#isClosing &&
      performance.now() < this.gate.startedAt + (this.options.startMs ?? START_MS)
    );
  }

  /** Resolves when the calls that wait for the start should look again. They share one timer. */
  pause(): Promise<void> {
    return (this.#pause ??= sleep(START_POLL_MS).then(() => void (this.#pause = null)));
  }

  /** Returns the error for `hasleader`. It is final only if this node has lost a leader. */
  noLeader(): Error {
    return this.hasStarted() ? etcdError('noLeader') : notStarted();
  }

  /** Checks the time limits of `item` until `forget`. One timer serves all calls. */
  supervise(item: Supervised): void {
    this.#supervised.set(item, item);
    const intervalMs = Math.min(this.gate.timing.checkMs, this.options.electionTimeoutMs);
    this.#timer ??= setInterval(() => this.#checkLimits(), intervalMs).unref();
  }

  forget(item: Supervised): void {
    this.#supervised.delete(item);
  }

  stopAccepting(): void {
    this.#isClosing = true;
    for (const [item] of this.#supervised) item.stopAccepting();
  }

  #checkLimits(): void {
    const now = performance.now();
    const isIdle = this.#supervised.size === 0;
    this.#leaderlessSince = isIdle || this.hasLeader() ? null : (this.#leaderlessSince ?? now);
    this.isLeaderLost = now - (this.#leaderlessSince ?? now) >= LEADERLESS_ELECTIONS * this.options.electionTimeoutMs;
    for (const [item] of this.#supervised) item.checkLimits(now);
    if (!isIdle || this.#timer === null) return;
    clearInterval(this.#timer);
    this.#timer = null;
  }
}
