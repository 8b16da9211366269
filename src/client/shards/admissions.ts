/**
 * Admissions has the requests that `forward` has let in for one ownership of a shard.
 *
 * A drain waits for their handlers, and not for their sockets. A customer may close the page while
 * the handler awaits the bank, and the handler must still mark the bill as paid. It also waits for
 * a stream that may be an answer (see stream-kinds.ts). A subscription, which a browser may keep
 * open for hours, is closed with the handoff, and its browser reconnects.
 *
 * A wait that may have no end must not stall the shard. So while a drain waits for a stream, or for
 * a caller that has hung up, it admits other requests for as long as they have most of their usual
 * time. Later requests wait for the next owner, as they do behind an ordinary handler.
 *
 * Node.js has no event for the start of a stream, nor for the end of a response whose caller has
 * hung up. So the requests are polled, but only from the start of the drain on.
 */
import type { ClientEnvironment } from '../../base/environment.ts';
import type { RecentDurations } from './recent-durations.ts';
import { maxStreamAgeMs, type StreamKinds } from './stream-kinds.ts';

const POLL_MS = 20;
/**
 * Part of the drain timeout for which a handler counts as running after its caller has hung up.
 * Some handlers never end such a response, and must not hold up each later drain.
 */
const ABANDONED_PART = 0.75;
/** Time that a drain must have left to admit a request, at most a quarter of the drain timeout. */
const MARGIN_MS = 1000;
/** Time of an ordinary streamed answer. It gets more than half of a short timeout. */
const ANSWER_MS = 5000;
/** Largest part of its timeout for which a stream may keep a sender waiting. */
const WAITING_PART = 0.75;

export interface AdmittedRequest {
  readonly method: string;
  /**
   * The caller asks for an event stream or a WebSocket, which it should get from the next owner.
   */
  readonly asksForStream: boolean;
  /** Aborts when the response has been sent, or the caller has hung up. */
  readonly ended: AbortSignal;
  /** Whether the handler has ended the response. */
  isAnswered(): boolean;
  /** Whether the handler has ended the response before its caller hung up. */
  isDelivered(): boolean;
  /** Whether the response is, or was, an event stream or a WebSocket. */
  isStream(): boolean;
  /** `streaming`: the response is an event stream or a WebSocket, which may have no end. */
  state(): 'running' | 'streaming' | 'done';
  /** Closes the connection. */
  close(): void;
}

export interface AdmissionOptions {
  readonly environment: ClientEnvironment;
  readonly drainTimeoutMs: number;
  /** Durations of answered requests, by their method. Shared by all ownerships of the instance. */
  readonly requestDurations: RecentDurations;
  readonly streamKinds: StreamKinds;
}

/**
 * Longest wait for a stream that is probably endless. Some senders wait for the next owner all that
 * time, and must not time out.
 */
export function streamWaitMs(drainTimeoutMs: number, timeoutMs: number): number {
  return Math.min(drainTimeoutMs / 2, Math.max(timeoutMs / 2, Math.min(ANSWER_MS, WAITING_PART * timeoutMs)));
}

/** The times of a drain. Each is 0 or less when it has passed. */
export interface DrainTimes {
  /** Time for which further requests may be admitted. */
  admitMs(): number;
  /** Time within which an admitted request should end. */
  leftMs(): number;
  /** Time for which the drain still waits for a young stream with this method. */
  streamMs(method: string): number;
  /** Called regularly while the drain waits for a stream, or for a request that it has admitted. */
  prolong(): void;
}

interface Awaited {
  readonly since: number;
  readonly onHandled: () => void;
}

export class Admissions {
  readonly #options: AdmissionOptions;
  readonly #times: DrainTimes;
  readonly #requests = new Set<AdmittedRequest>();
  /** Requests that a drain waits for, each with the function that ends this wait. */
  readonly #awaited = new Map<AdmittedRequest, Awaited>();
  /** Awaited requests that were admitted during the drain. */
  readonly #late = new Set<AdmittedRequest>();
  /** Null until the drain begins. */
  #drainedAt: number | null = null;
  #isLost = false;
  #isPolling = false;

  constructor(options: AdmissionOptions, times: DrainTimes) {
    this.#options = options;
    this.#times = times;
  }

  /** Whether a handler runs that was admitted during the drain. */
  get hasLate(): boolean {
    return this.#late.size > 0;
  }

  /** Whether a handler or a stream may be using the shard. */
  get isEmpty(): boolean {
    return this.#requests.size === 0;
  }

  get isAwaited(): boolean {
    return this.#awaited.size > 0;
  }

  /** Whether a drain waits for a request until its deadline, which it does not for a stream. */
  get hasHandlers(): boolean {
    for (const request of this.#awaited.keys()) if (request.state() === 'running') return true;
    return false;
  }

  /**
   * Whether the drain admits a request with this method, or with any method. True only while
   * `isAwaited`, so the work on the shard has not begun to end.
   */
  admitsInDrain(method?: string): boolean {
    const { drainTimeoutMs, requestDurations } = this.#options;
    const marginMs = Math.min(MARGIN_MS, drainTimeoutMs / 4);
    if (this.#times.admitMs() <= 0 || this.#times.leftMs() <= marginMs + requestDurations.longest(method)) return false;
    for (const request of this.#awaited.keys()) {
      // Otherwise a flow of slow requests would prolong each drain.
      if (this.#late.has(request)) continue;
      const state = request.state();
      if (state === 'streaming' || (state === 'running' && request.ended.aborted)) return true;
    }
    return false;
  }

  /** `onHandled` is called once, when a drain need not wait for the request any more. */
  add(request: AdmittedRequest, onHandled: () => void): void {
    const { environment, drainTimeoutMs, requestDurations, streamKinds } = this.#options;
    const since = environment.now();
    this.#requests.add(request);
    if (this.#drainedAt !== null) this.#late.add(request);
    this.#awaited.set(request, { since, onHandled });
    request.ended.addEventListener('abort', () => {
      const ms = environment.now() - since;
      // No drain could make room for a longer request.
      if (request.isAnswered() && ms < drainTimeoutMs) requestDurations.add(request.method, ms);
      if (request.isStream()) {
        if (ms >= maxStreamAgeMs(request.method, drainTimeoutMs)) streamKinds.addSubscription(request.method);
        // A handler may also end a subscription because of the drain, or when its caller has left.
        else if (request.isDelivered() && this.#drainedAt === null) streamKinds.addAnswer(request.method);
      }
      if (request.state() === 'done') this.#remove(request);
      else environment.after(ABANDONED_PART * drainTimeoutMs, () => this.#remove(request), true);
    });
  }

  /** The drain has begun. */
  drain(): void {
    this.#drainedAt ??= this.#options.environment.now();
    if (!this.#isPolling) this.#poll();
  }

  /** The ownership has ended. Streams are closed, also those that running handlers begin later. */
  lose(): void {
    this.#isLost = true;
    this.#look();
    this.drain();
  }

  #poll(): void {
    this.#look();
    this.#isPolling = !this.isEmpty;
    if (this.#isPolling) this.#options.environment.after(POLL_MS, () => this.#poll(), this.#isLost);
  }

  #look(): void {
    for (const request of this.#requests) {
      const state = request.state();
      if (state === 'streaming' && this.#isLost) request.close();
      if (state === 'done' || (state === 'streaming' && this.#isLost)) this.#remove(request);
      else if ((state === 'streaming' && !this.#awaitsStream(request)) || this.#isLost) this.#endWait(request);
      else if (this.#awaited.has(request) && (state === 'streaming' || this.#late.has(request))) this.#times.prolong();
    }
  }

  #awaitsStream(request: AdmittedRequest): boolean {
    const { environment, drainTimeoutMs, streamKinds } = this.#options;
    const since = this.#awaited.get(request)?.since;
    if (since === undefined) return false;
    const { method } = request;
    const isOld = environment.now() - since >= maxStreamAgeMs(method, drainTimeoutMs);
    if (isOld) streamKinds.addSubscription(method);
    if (isOld || streamKinds.hasOnlySubscriptions(method)) return false;
    // An admitted request would have had all its time at the next owner.
    if (this.#late.has(request)) return this.#times.leftMs() + since - this.#drainedAt! > 0;
    return streamKinds.mayBeAnswer(method) && this.#times.streamMs(method) > 0;
  }

  #remove(request: AdmittedRequest): void {
    this.#requests.delete(request);
    this.#endWait(request);
  }

  #endWait(request: AdmittedRequest): void {
    const awaited = this.#awaited.get(request);
    this.#awaited.delete(request);
    this.#late.delete(request);
    awaited?.onHandled();
  }
}
