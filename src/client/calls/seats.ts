/**
 * Seats bounds the pending attempts of one class of calls: each needs a seat at its endpoint. Over
 * HTTP an attempt has a connection, and a process with little CPU that dials hundreds at once ends
 * no handshake in time. So seats grow with answers, not with demand, as in the slow start of TCP.
 *
 * If all nodes are slow, a client goes from one to the next, and would fill the seats of each. So
 * the attempts at all endpoints have a common limit too.
 *
 * A waiting call belongs to no endpoint: it goes where a new call would go when it gets a seat.
 */
import { KvorumError } from '../../errors.ts';
import type { Hedging } from '../../base/race.ts';
import type { Endpoint, Endpoints } from '../transport/endpoints.ts';

/** Seats of an endpoint without connections. Dialling 16 takes a second on a tenth of a core. */
export const FIRST_SEATS = 16;
/** Most seats of an endpoint. At a round trip of 40 ms, they carry more calls than a core makes. */
const MAX_SEATS = 256;
/** Seats that all endpoints have together, unless one has earned more by its answers. */
const COMMON_SEATS = 64;
/** Time after which an idle connection may be closed. */
const IDLE_MS = 4000;
const MAX_WAITING = 65_536;

interface Window {
  /** Number of pending attempts. */
  busy: number;
  limit: number;
  /** Last time at which half of the seats were in use. */
  usedAt: number;
  answeredAt: number;
  /** Time at which the newest of the answered attempts was sent. */
  askedAt: number;
  /** Time of the last answer, or at which the endpoint has become busy since. */
  silentSince: number;
}

/** A call that waits in the queue. */
export interface Waiter {
  /** Resolves with the endpoint at which the call has taken a seat. */
  readonly seat: Promise<Endpoint>;
  /** Leaves the queue, or returns the unused seat. */
  readonly leave: () => void;
}

interface QueuedCall {
  /** Endpoint at which the last attempt has failed. */
  readonly failed: Endpoint | null;
  /** Time at which the call has waited for half of the time that it had left. */
  readonly halfAt: number;
  readonly grant: (endpoint: Endpoint) => void;
  hasLeft: boolean;
}

/** False for `kvorum://`, whose calls share one connection, and for a node in this process. */
export function needsSeats({ transport: { endpoint } }: Endpoint): boolean {
  return !endpoint.startsWith('kvorum:') && !endpoint.startsWith('embedded:');
}

export class Seats {
  readonly #endpoints: Endpoints;
  readonly #hedging: Hedging;
  readonly #commonLimit: number;
  readonly #windows = new WeakMap<Endpoint, Window>();
  readonly #queue: QueuedCall[] = [];
  #cancelCheck: (() => void) | null = null;

  constructor(endpoints: Endpoints, hedging: Hedging, commonLimit = COMMON_SEATS) {
    this.#endpoints = endpoints;
    this.#hedging = hedging;
    this.#commonLimit = commonLimit;
  }

  /** True if a new call may take a seat at once. */
  isFree(endpoint: Endpoint): boolean {
    return this.#queue.length === 0 && this.#hasRoom(endpoint);
  }

  /**
   * True if the common limit permits one more attempt at the endpoint. A sick node must not keep
   * calls from the others. So an endpoint always gets one call, and is exempt if it answers in
   * time. If it is far away, the attempts at a node that was silent meanwhile do not count.
   */
  isWithinCommonLimit(endpoint: Endpoint): boolean {
    const window = this.#windowOf(endpoint);
    const isPrompt = this.#hedging.clock.now() - window.askedAt < this.#hedging.lateMs;
    if (window.busy === 0 || isPrompt) return true;
    let elsewhere = 0;
    for (const each of this.#endpoints.all) {
      const other = this.#windowOf(each);
      if (other !== window && other.silentSince > window.askedAt) elsewhere += other.busy;
    }
    return elsewhere === 0 || window.busy + elsewhere + 1 <= Math.max(this.#commonLimit, window.limit);
  }

  /** Takes a seat. A hedged request may exceed the limit of its endpoint. */
  take(endpoint: Endpoint): void {
    const window = this.#windowOf(endpoint);
    const now = this.#hedging.clock.now();
    if (window.busy++ === 0) window.silentSince = now;
    if (2 * window.busy >= window.limit) window.usedAt = now;
  }

  /** Takes a seat for an attempt that may never be sent. The result returns the unused seat. */
  reserve(endpoint: Endpoint): () => void {
    this.take(endpoint);
    return () => this.end(endpoint, null);
  }

  /**
   * Returns a seat. `askedAt` is the time at which the attempt was sent, or null if it has got no
   * answer. Then it has probably cost its connection.
   */
  end(endpoint: Endpoint, askedAt: number | null): void {
    const window = this.#windowOf(endpoint);
    window.busy--;
    if (askedAt !== null) {
      window.askedAt = Math.max(window.askedAt, askedAt);
      window.silentSince = window.answeredAt = this.#hedging.clock.now();
      // Each round of answers doubles the seats. If it is late, it adds only as many as at first.
      const growth = this.#hedging.isSlow(endpoint) ? FIRST_SEATS / window.limit : 1;
      if (this.#queue.length > 0) window.limit = Math.min(MAX_SEATS, window.limit + growth);
    } else window.limit = Math.max(FIRST_SEATS, window.limit - 1);
    this.#serve();
  }

  /** Throws ERR_OVERLOADED if too many calls wait. */
  wait(failed: Endpoint | null, deadline: number): Waiter {
    if (this.#queue.length >= MAX_WAITING) {
      throw new KvorumError(
        'ERR_OVERLOADED',
        `${MAX_WAITING} calls of this client are already waiting for a connection`,
      );
    }
    const { promise: seat, resolve } = Promise.withResolvers<Endpoint>();
    let granted: Endpoint | null = null;
    const grant = (endpoint: Endpoint): void => resolve((granted = endpoint));
    const queued = { failed, halfAt: (this.#hedging.clock.now() + deadline) / 2, grant, hasLeft: false };
    this.#queue.push(queued);
    this.#serve();
    const leave = (): void => {
      queued.hasLeft = true;
      if (granted === null) this.#serve();
      else this.end(granted, null);
    };
    return { seat, leave };
  }

  #serve(): void {
    const queue = this.#queue;
    const { clock, lateMs } = this.#hedging;
    while (queue.length > 0) {
      const now = clock.now();
      // If the oldest call came first under overload too, each would be sent just before its
      // deadline, and none would get its answer.
      const isOldest = queue[0]!.hasLeft || now < queue[0]!.halfAt;
      const queued = queue.at(isOldest ? 0 : -1)!;
      if (!queued.hasLeft) {
        const endpoint = this.#choose(now, queued.failed);
        if (endpoint === null) {
          // No event tells that an endpoint has become silent.
          this.#cancelCheck ??= clock.after(lateMs / 2, () => {
            this.#cancelCheck = null;
            this.#serve();
          });
          return;
        }
        this.take(endpoint);
        queued.grant(endpoint);
      }
      if (isOldest) queue.shift();
      else queue.pop();
    }
    this.#cancelCheck?.();
    this.#cancelCheck = null;
  }

  /**
   * Returns the usual endpoint if it has room. If it is full and silent, returns another one. That
   * one gets a single call until it answers: this process, or the whole cluster, may be the cause.
   */
  #choose(now: number, failed: Endpoint | null): Endpoint | null {
    const usual = this.#endpoints.pick(now, failed);
    if (this.#hasRoom(usual)) return usual;
    const { silentSince } = this.#windowOf(usual);
    if (now - silentSince < this.#hedging.lateMs) return null;
    return this.#endpoints.best(now, (other) => {
      const { busy, answeredAt } = this.#windowOf(other);
      return other.restUntil <= now && this.#hasRoom(other) && (busy === 0 || answeredAt > silentSince);
    });
  }

  #hasRoom(endpoint: Endpoint): boolean {
    const window = this.#windowOf(endpoint);
    if (this.#hedging.clock.now() - window.usedAt > IDLE_MS) {
      window.limit = Math.max(FIRST_SEATS, Math.min(window.limit, 2 * window.busy));
    }
    return (window.busy + 1 <= window.limit && this.isWithinCommonLimit(endpoint)) || !needsSeats(endpoint);
  }

  #windowOf(endpoint: Endpoint): Window {
    return this.#windows.getOrInsertComputed(endpoint, () => ({
      busy: 0,
      limit: FIRST_SEATS,
      usedAt: -Infinity,
      answeredAt: -Infinity,
      askedAt: -Infinity,
      silentSince: 0,
    }));
  }
}
