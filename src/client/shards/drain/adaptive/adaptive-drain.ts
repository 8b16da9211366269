/**
 * AdaptiveDrain has the rules for the drain of one ownership, if the user has not said how long to
 * wait for streams.
 *
 * The drain waits for a stream that may be an answer (see stream-kinds.ts). Such a wait may have no
 * end, and must not stall the shard. So while the drain waits for a stream, or for a caller that
 * has hung up, it admits other requests for as long as they have most of their usual time. Later
 * requests wait for the next owner, as they do behind an ordinary handler.
 *
 * Work that begins late, because the drain has waited for a stream or admitted a request, has the
 * whole drain timeout too. Otherwise a payment could lose its shard between the charge and its
 * record, although it would have had time at the next owner. The cluster's timer starts with the
 * acknowledgement of the drain, so that is postponed for as long as such work may begin.
 */
import { leaseNow, type ClientEnvironment } from '../../../../base/environment.ts';
import { safePart } from '../../../locks/keep-alive.ts';
import type { AdmittedRequest } from '../admissions.ts';
import { lastCallsMs, type DrainedShard, type DrainRules } from '../drain-policy.ts';
import type { DrainingOwners, OwnDrain } from './draining-owners.ts';
import type { RecentDurations } from './recent-durations.ts';
import { maxStreamAgeMs, type StreamKinds } from './stream-kinds.ts';

/** Time that a drain must have left to admit a request, at most a quarter of the drain timeout. */
const MARGIN_MS = 1000;
/** Time of an ordinary streamed answer. It gets more than half of a short timeout. */
const ANSWER_MS = 5000;
/** Largest part of its timeout for which the stream of a GET may keep a sender waiting. */
const WAITING_PART = 0.75;
/**
 * Part of the drain timeout for streams, if the function returned by `onAcquire` needs the rest.
 */
const STREAM_PART = 0.25;

/** The knowledge that all drains of an instance share. */
export interface DrainHistory {
  readonly environment: ClientEnvironment;
  /** Timeout of the client: how long a request waits for an owner. */
  readonly timeoutMs: number;
  readonly owners: DrainingOwners;
  readonly streamKinds: StreamKinds;
  /** Durations of answered requests, by their method. */
  readonly requestDurations: RecentDurations;
  /** Durations of the calls that ran alongside an admitted request. */
  readonly callDurations: RecentDurations;
  /**
   * True once a worker or other code of the instance has read a signal `draining`. It may store its
   * last work at the abort, so the work of a later request would be lost.
   */
  readonly isWatched: boolean;
}

export class AdaptiveDrain implements DrainRules, OwnDrain {
  readonly #history: DrainHistory;
  readonly #shard: DrainedShard;
  readonly #clock: ClientEnvironment;
  readonly #drainMs: number;
  /** Requests that a drain waits for, each with the time of its admission. */
  readonly #awaited = new Map<AdmittedRequest, number>();
  /** Awaited requests that were admitted during the drain. True for a call of this client. */
  readonly #late = new Map<AdmittedRequest, boolean>();
  /** Null until the drain begins. */
  #drainedAt: number | null = null;
  /** Deadline of the work that ran when the drain began. */
  #deadline = Infinity;
  /** Deadline of work that begins now. Grows only while the cluster's timer is postponed. */
  #lateDeadline = Infinity;
  readonly #lateWork = new Set<{ readonly deadline: number }>();
  #running = 0;
  #startClusterTimer: (() => void) | null = null;
  /** Calls that this client is routing to the shard, and how many of them have yet to arrive. */
  #ownCalls = 0;
  #expected = 0;

  constructor(history: DrainHistory, shard: DrainedShard) {
    this.#history = history;
    this.#shard = shard;
    this.#clock = history.environment;
    this.#drainMs = shard.drainTimeoutMs;
  }

  get hasLate(): boolean {
    return this.#late.size > 0;
  }

  get hasLateCaller(): boolean {
    return [...this.#late.values()].includes(false);
  }

  get isAdmitting(): boolean {
    return this.#admitsRequestOf(0);
  }

  begin(deadline: number): void {
    this.#drainedAt = this.#clock.now();
    this.#deadline = this.#lateDeadline = deadline;
    if (this.#awaited.size === 0) return;
    this.#startClusterTimer = this.#shard.postponeTimer();
    this.#history.owners.own.add(this);
  }

  admits(method?: string): boolean {
    if (method !== undefined && this.#expected > 0 && this.#canServe) return true;
    return this.#admitsRequestOf(this.#history.requestDurations.longest(method));
  }

  servesOwnCall(shard: number, token: number): boolean {
    return shard === this.#shard.number && token === this.#shard.token && this.#canServe;
  }

  /** The request of a routed call has no mark, so the drain admits the next request that comes. */
  expectOwnCall(): () => void {
    this.#ownCalls++;
    this.#expected++;
    return () => void (this.#expected = Math.min(this.#expected, --this.#ownCalls));
  }

  track(request: AdmittedRequest | null): () => void {
    const endKind = request === null ? this.#trackCall() : this.#trackRequest(request);
    const work = { deadline: this.#lateDeadline };
    if (work.deadline > this.#deadline) this.#lateWork.add(work);
    this.#running++;
    return () => {
      endKind();
      this.#lateWork.delete(work);
      this.#running--;
    };
  }

  awaits(request: AdmittedRequest, isStreaming: boolean): boolean {
    if (isStreaming && !this.#awaitsStream(request)) return false;
    if (isStreaming || this.#late.has(request)) this.#prolong();
    return true;
  }

  overtime(): number {
    this.#endPostponement();
    // Without calls, the function returned by `onAcquire` is running.
    if (this.#running === 0) return this.#lateDeadline;
    let last = -Infinity;
    for (const { deadline } of this.#lateWork) last = Math.max(last, deadline);
    return last;
  }

  #trackCall(): () => void {
    const since = this.#shard.hasRequests() ? this.#clock.now() : null;
    return () => {
      if (since !== null) this.#history.callDurations.add('call', this.#clock.now() - since);
    };
  }

  #trackRequest(request: AdmittedRequest): () => void {
    const since = this.#clock.now();
    this.#awaited.set(request, since);
    if (this.#drainedAt !== null) {
      this.#late.set(request, this.#expected > 0);
      this.#expected = Math.max(0, this.#expected - 1);
      this.#prolong();
    }
    request.ended.addEventListener('abort', () => this.#learn(request, this.#clock.now() - since));
    return () => {
      this.#awaited.delete(request);
      this.#late.delete(request);
      if (this.#awaited.size > 0) return;
      this.#history.owners.own.delete(this);
      this.#endPostponement();
    };
  }

  /** Records a request whose response has ended, or whose caller has hung up, after `ms`. */
  #learn(request: AdmittedRequest, ms: number): void {
    const { requestDurations, streamKinds } = this.#history;
    const { method } = request;
    // No drain could make room for a longer request.
    if (request.isAnswered() && ms < this.#drainMs) requestDurations.add(method, ms);
    if (!request.isStream()) return;
    if (ms >= maxStreamAgeMs(method, this.#drainMs)) streamKinds.addSubscription(method);
    // A handler may also end a subscription because of the drain, or when its caller has left.
    else if (request.isDelivered() && this.#drainedAt === null) streamKinds.addAnswer(method);
  }

  /** The user's code finishes work in a drain, which a late request would put off or miss. */
  get #hasOwnWork(): boolean {
    return this.#shard.hasUsersEnd() || this.#history.isWatched;
  }

  /** An admitted request that calls another owner could wait for a drain that waits for it. */
  get #mayAdmit(): boolean {
    return !this.#hasOwnWork && !this.#history.owners.hasRouted;
  }

  /** Whether the work on the shard has not begun to end, and the drain has time left. */
  get #canServe(): boolean {
    return this.#awaited.size > 0 && !this.#hasOwnWork && this.#leftMs() > 0;
  }

  /** Whether the drain admits a request that usually takes `ms`. */
  #admitsRequestOf(ms: number): boolean {
    // A later request waits for the rest of the drain, which must fit well into its timeout.
    const admitMs = this.#drainMs - Math.min(this.#drainMs, this.#history.timeoutMs) / 2;
    if (!this.#mayAdmit || this.#until(admitMs) <= 0) return false;
    if (this.#leftMs() <= Math.min(MARGIN_MS, this.#drainMs / 4) + ms) return false;
    for (const request of this.#awaited.keys()) {
      // Otherwise a flow of slow requests would prolong each drain.
      if (this.#late.has(request)) continue;
      const state = request.state();
      if (state === 'streaming' || (state === 'running' && request.ended.aborted)) return true;
    }
    return false;
  }

  #awaitsStream(request: AdmittedRequest): boolean {
    const { streamKinds } = this.#history;
    const since = this.#awaited.get(request)!;
    const { method } = request;
    const isOld = this.#clock.now() - since >= maxStreamAgeMs(method, this.#drainMs);
    if (isOld) streamKinds.addSubscription(method);
    if (isOld || streamKinds.hasOnlySubscriptions(method)) return false;
    // An admitted request would have had all its time at the next owner.
    if (this.#late.has(request)) return this.#leftMs() + since - this.#drainedAt! > 0;
    return streamKinds.mayBeAnswer(method) && this.#leftMs() > 0 && this.#until(this.#streamMs(method)) > 0;
  }

  /** Returns for how long the drain waits for a young stream, if it has that time. */
  #streamMs(method: string): number {
    const { timeoutMs } = this.#history;
    if (method === 'GET') {
      // The stream is usually endless, so it must not use up the time of the user's work.
      if (!this.#mayAdmit) return -Infinity;
      // Some senders wait for the next owner all that time, and must not time out.
      return Math.min(this.#drainMs / 2, Math.max(timeoutMs / 2, Math.min(ANSWER_MS, WAITING_PART * timeoutMs)));
    }
    if (this.#mayAdmit) return Infinity;
    // Nothing is admitted meanwhile, and the waiting requests must not time out.
    return Math.min(timeoutMs / 2, this.#shard.hasUsersEnd() ? STREAM_PART * this.#drainMs : Infinity);
  }

  /** Returns the time until the drain has lasted `ms`. */
  #until(ms: number): number {
    return this.#deadline - safePart(this.#drainMs) + ms - leaseNow(this.#clock);
  }

  /** Returns the time that the drain has left for streams and new requests. */
  #leftMs(): number {
    if (this.#shard.isGivingUp()) return -Infinity;
    // Calls are accepted for as long as the drain waits for a stream.
    const callsMs = lastCallsMs(this.#drainMs) + 2 * this.#history.callDurations.longest();
    return this.#deadline - leaseNow(this.#clock) - Math.min(callsMs, this.#drainMs / 4);
  }

  #prolong(): void {
    if (this.#startClusterTimer === null) return;
    const now = leaseNow(this.#clock);
    this.#lateDeadline = Math.min(now, this.#deadline) + safePart(this.#drainMs);
  }

  #endPostponement(): void {
    this.#startClusterTimer?.();
    this.#startClusterTimer = null;
  }
}
