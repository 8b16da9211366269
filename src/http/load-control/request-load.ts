/**
 * RequestLoad is what one request holds of the bounds of the server: a slot, memory for its body,
 * and its connection. If a bound is reached, the request waits in the queue of that bound. It is
 * refused only if its time is over, or the queue is full.
 *
 * A request that waits for memory holds none of it. So bodies that have partly arrived never wait
 * for each other in a circle.
 */
import type { IncomingHttpHeaders } from 'node:http';
import { clearTimeout, setTimeout } from 'node:timers';

import { headerBytesOf, type Applicant } from '../../api/api-gate.ts';
import { invariant } from '../../errors.ts';
import type { Connection } from '../connection.ts';
import type { RouteRules } from '../request/route-rules.ts';
import type { Demand, Pool } from './pool.ts';
import type { Lane, RequestLimiter } from './request-limiter.ts';

/** Memory of the objects of a request, in bytes. */
const REQUEST_BYTES = 8 * 1024;

/** A body up to this size is part of its slot, so it never waits behind large bodies. */
const SMALL_BODY_BYTES = 4 * 1024;

/** A stream or a waiter keeps its request. It takes one more slot for each of these bytes. */
const BYTES_A_SLOT = 16 * 1024;

interface Wait extends Demand {
  readonly pool: Pool;
  readonly timer: NodeJS.Timeout;
}

/**
 * The methods that return a boolean return false if the request waits: `onTurn` of its applicant
 * follows. They throw ERR_OVERLOADED if it cannot wait, and ERR_CLOSED while the node closes.
 */
export class RequestLoad {
  readonly #limiter: RequestLimiter;
  /** Null for a probe, which no bound holds for. */
  readonly #lane: Lane | null;
  readonly #connection: Connection;
  readonly #headers: IncomingHttpHeaders;
  /** Set by `enter`. */
  #applicant: Applicant | null = null;
  #wait: Wait | null = null;
  /** Pool of the slots that the request holds. */
  #slots: Pool | null = null;
  #slotCount = 0;
  #bodyBytes = 0;
  /** Part of the pool of body bytes that the request holds. */
  #reservedBytes = 0;
  #isEntered = false;
  #isInflight = false;
  #isLasting = false;

  constructor(
    limiter: RequestLimiter,
    { always, isPriority = false, isLogin = false }: RouteRules,
    connection: Connection,
    headers: IncomingHttpHeaders,
  ) {
    this.#limiter = limiter;
    this.#lane = always ? null : isPriority ? limiter.priority : isLogin ? limiter.logins : limiter.ordinary;
    this.#connection = connection;
    this.#headers = headers;
  }

  get isWaiting(): boolean {
    return this.#wait !== null;
  }

  get #isOrdinary(): boolean {
    return this.#lane !== null && this.#lane !== this.#limiter.priority;
  }

  /** Takes a slot among the requests in progress. */
  enter(applicant: Applicant): boolean {
    const limiter = this.#limiter;
    const lane = this.#lane;
    const connection = this.#connection;
    // The request cannot wait for this bound: it would occupy the connection meanwhile.
    if (this.#isOrdinary && !limiter.connections.beginOrdinary(connection)) throw limiter.shed('connections');
    this.#applicant = applicant;
    this.#isEntered = true;
    connection.calls++;
    connection.wasUsed = true;
    if (lane === null) {
      this.#setInflight(true);
      return true;
    }
    limiter.keepSampling();
    return this.#acquire(lane.requests, 1);
  }

  /**
   * Reserves memory for the size that the body can reach. A body that exceeds the whole bound waits
   * until it is alone. Call this also when a waiting request has received more.
   */
  reserveBody(receivedBytes: number, expectedBytes: number): boolean {
    if (this.#lane === null) return true;
    const pool = this.#lane.bodyBytes;
    const wait = this.#wait;
    if (wait !== null && wait.pool !== pool) return this.#enqueue(wait.pool, wait.amount);
    this.#countBody(receivedBytes);
    const amount = expectedBytes <= SMALL_BODY_BYTES ? 0 : Math.min(expectedBytes, pool.capacity);
    const more = amount - this.#reservedBytes;
    if (more > 0 && !pool.take(more)) {
      this.#releaseReservation();
      return this.#enqueue(pool, amount);
    }
    if (more < 0) pool.release(-more);
    this.#reservedBytes = amount;
    this.#withdraw();
    return true;
  }

  /** Gives up the slot of a request for that of a stream. */
  becomeStream(): boolean {
    if (this.#limiter.closing) throw this.#limiter.shed('closing');
    const pool = (this.#lane ?? this.#limiter.ordinary).streams;
    const count = this.#beginLasting(pool);
    this.#releaseSlots();
    this.#releaseBody();
    this.#setInflight(false);
    return this.#acquire(pool, count);
  }

  /** Gives up the slot of a request for that of a call that only waits. Throws ERR_OVERLOADED. */
  becomeWaiter(): void {
    const pool = this.#limiter.waiters;
    const count = this.#beginLasting(pool);
    if (!pool.take(count)) throw this.#limiter.shed('waiters');
    this.#releaseSlots();
    this.#releaseBody();
    this.#hold(pool, count);
  }

  /** Ends the wait, and releases everything. Can be called repeatedly. */
  leave(): void {
    if (!this.#isEntered) return;
    this.#isEntered = false;
    this.#withdraw();
    this.#releaseSlots();
    this.#releaseBody();
    const { connections } = this.#limiter;
    this.#connection.calls--;
    if (this.#isOrdinary) connections.endOrdinary(this.#connection);
    if (this.#isLasting) connections.endLasting(this.#connection);
    this.#setInflight(false);
  }

  /** Returns the number of slots that the call needs in `pool`. */
  #beginLasting(pool: Pool): number {
    const limiter = this.#limiter;
    this.#isLasting ||= limiter.connections.beginLasting(this.#connection, this.#lane === limiter.priority);
    if (!this.#isLasting) throw limiter.shed('connections');
    return Math.min(pool.capacity, Math.floor(this.#bodyBytes / BYTES_A_SLOT) + 1);
  }

  #acquire(pool: Pool, count: number): boolean {
    if (!pool.take(count)) return this.#enqueue(pool, count);
    this.#hold(pool, count);
    return true;
  }

  #hold(pool: Pool, amount: number): void {
    if (pool === this.#lane?.bodyBytes) {
      this.#reservedBytes = amount;
      return;
    }
    this.#slots = pool;
    this.#slotCount = amount;
    if (pool === this.#lane?.requests) this.#setInflight(true);
  }

  #enqueue(pool: Pool, amount: number): false {
    invariant(
      pool !== this.#lane?.bodyBytes || this.#reservedBytes === 0,
      'a request that waits for memory holds none',
    );
    const wait = (this.#wait ??= {
      pool,
      amount: 0,
      heldBytes: 0,
      timer: setTimeout(() => this.#settle(false), this.#applicant!.maxWaitMs).unref(),
      settle: (isGranted) => this.#settle(isGranted),
    });
    if (pool.enqueue(wait, amount, REQUEST_BYTES + headerBytesOf(this.#headers) + this.#applicant!.heldBytes))
      return false;
    this.#withdraw();
    throw this.#limiter.shed(this.#limiter.reasonOf(pool, this.#lane!));
  }

  #settle(isGranted: boolean): void {
    const { pool, amount } = this.#wait!;
    this.#withdraw();
    if (isGranted) this.#hold(pool, amount);
    this.#applicant!.onTurn(isGranted ? null : this.#limiter.shed(this.#limiter.reasonOf(pool, this.#lane!)));
  }

  #withdraw(): void {
    const wait = this.#wait;
    if (wait === null) return;
    this.#wait = null;
    clearTimeout(wait.timer);
    wait.pool.withdraw(wait);
  }

  #releaseSlots(): void {
    this.#slots?.release(this.#slotCount);
    this.#slots = null;
  }

  #releaseBody(): void {
    this.#releaseReservation();
    this.#countBody(0);
  }

  #releaseReservation(): void {
    if (this.#reservedBytes > 0) this.#lane!.bodyBytes.release(this.#reservedBytes);
    this.#reservedBytes = 0;
  }

  #countBody(bytes: number): void {
    this.#limiter.inflightBodyBytes += bytes - this.#bodyBytes;
    this.#bodyBytes = bytes;
  }

  #setInflight(isInflight: boolean): void {
    if (isInflight === this.#isInflight) return;
    this.#isInflight = isInflight;
    if (isInflight) this.#limiter.inflightRequests++;
    else this.#limiter.requestEnded();
  }
}
