/**
 * RequestLimiter bounds the load of all APIs on the HTTP port. They share the event loop with Raft:
 * if they fill it, heartbeats are late and the cluster loses its leader.
 *
 * A request beyond a bound waits (request-load.ts). Calls that free something or keep it alive have
 * a lane of their own, so no other load delays or displaces them. Logins have a third lane: they
 * need no token, and wait long for the check of their passwords.
 */
import { AsyncLocalStorage } from 'node:async_hooks';
import { clearTimeout, setImmediate, setTimeout } from 'node:timers';

import type { KvorumError } from '../../errors.ts';
import type { ShedReason } from '../metrics.ts';
import { ConnectionTable } from './connection-table.ts';
import { LoopDelay } from './loop-delay.ts';
import { Pool } from './pool.ts';

export interface RequestLimits {
  readonly maxInflightRequests: number;
  readonly maxInflightBodyBytes: number;
  readonly maxStreams: number;
  readonly maxWaiters: number;
  /** Limits the memory of the requests in each queue. */
  readonly maxQueueBytes: number;
  readonly maxConnections: number;
  readonly maxEventLoopDelayMs: number;
}

/** Bounds of one class of calls. */
export interface Lane {
  readonly requests: Pool;
  readonly bodyBytes: Pool;
  readonly streams: Pool;
}

/**
 * Requests that start between two samples of a late event loop. So few cannot be the cause of the
 * delay, and a node with few callers does not make them wait after a pause of its process.
 */
const STARTS_WHILE_LATE = 32;

/** Waiting requests that go on in one turn of the event loop, from each queue. */
const GRANTS_A_TURN = 128;

/** Logins and calls that free something have small bodies, so their lanes get this part each. */
const SMALL_PART = 1 / 4;

/** Streams end seldom, so their queue gets this part of the memory. */
const STREAMS_PART = 1 / 4;

export class RequestLimiter {
  readonly ordinary: Lane;
  readonly priority: Lane;
  readonly logins: Lane;
  /** Calls that wait for a lock, an election or a barrier. They are a queue, so they have none. */
  readonly waiters: Pool;
  readonly connections: ConnectionTable;
  /** Counts a refusal, and returns its error. */
  readonly shed: (reason: ShedReason) => KvorumError;
  /** Requests that have started, and are no streams. */
  inflightRequests = 0;
  inflightBodyBytes = 0;
  closing = false;
  readonly #delay: LoopDelay;
  readonly #woken = new Set<Pool>();
  /** A waiting request must not inherit the caller or the span of the request that made room. */
  readonly #withoutCaller = AsyncLocalStorage.snapshot();
  #idle: (() => void)[] = [];

  constructor(limits: RequestLimits, shed: (reason: ShedReason) => KvorumError) {
    this.shed = shed;
    const wake = (pool: Pool): void => this.#wake(pool);
    const lane = (part: number): Lane => {
      const queueBytes = part * limits.maxQueueBytes;
      return {
        requests: new Pool(limits.maxInflightRequests, queueBytes, wake),
        bodyBytes: new Pool(Math.ceil(part * limits.maxInflightBodyBytes), queueBytes, wake),
        streams: new Pool(limits.maxStreams, STREAMS_PART * queueBytes, wake),
      };
    };
    this.ordinary = lane(1);
    this.priority = lane(SMALL_PART);
    this.logins = lane(SMALL_PART);
    this.waiters = new Pool(limits.maxWaiters, 0, wake);
    this.connections = new ConnectionTable(limits.maxConnections, () => void shed('connections'));
    this.#delay = new LoopDelay(limits.maxEventLoopDelayMs, STARTS_WHILE_LATE, () =>
      this.ordinary.requests.allow(this.#delay.late ? STARTS_WHILE_LATE : Infinity),
    );
  }

  get eventLoopDelayMs(): number {
    return this.#delay.ms;
  }

  get queuedRequests(): number {
    return [this.ordinary, this.priority, this.logins].reduce(
      (sum, { requests, bodyBytes, streams }) =>
        sum + requests.queueLength + bodyBytes.queueLength + streams.queueLength,
      0,
    );
  }

  /** Called when a request arrives. */
  keepSampling(): void {
    this.#delay.keepSampling();
  }

  /** Returns why a request that waits for `pool` is refused now. */
  reasonOf(pool: Pool, lane: Lane): ShedReason {
    if (pool === lane.bodyBytes) return 'body_bytes';
    if (this.closing) return 'closing';
    if (pool === lane.streams) return 'streams';
    return pool.free > 0 && this.#delay.late ? 'event_loop' : 'requests';
  }

  requestEnded(): void {
    this.inflightRequests--;
    if (this.inflightRequests === 0 && this.#idle.length > 0) {
      for (const wake of this.#idle.splice(0)) wake();
    }
  }

  /** Refuses the requests and streams that have not started, so that they go to another node. */
  stopAccepting(): void {
    this.closing = true;
    for (const { requests, streams } of [this.ordinary, this.priority, this.logins]) {
      requests.refuseAll();
      streams.refuseAll();
    }
  }

  /** Resolves when no request is in progress, or after `timeoutMs`. */
  drained(timeoutMs: number): Promise<void> {
    if (this.inflightRequests === 0) return Promise.resolve();
    return new Promise((resolve) => {
      const timer = setTimeout(resolve, timeoutMs);
      this.#idle.push(() => {
        clearTimeout(timer);
        resolve();
      });
    });
  }

  stop(): void {
    this.#delay.stop();
  }

  #wake(pool: Pool): void {
    if (this.#woken.size === 0) this.#withoutCaller(() => setImmediate(() => this.#grant()));
    this.#woken.add(pool);
  }

  #grant(): void {
    const pools = [...this.#woken];
    this.#woken.clear();
    for (const pool of pools) {
      let count = 0;
      while (count < GRANTS_A_TURN && pool.grantNext()) count++;
      if (count === GRANTS_A_TURN) this.#wake(pool);
    }
  }
}
