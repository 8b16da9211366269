/**
 * WatchSender sends the responses of all watches of one stream.
 *
 * It queues no events. A watch with changes waits in a set for its turn, and reads them only while
 * the client keeps up. So a slow client costs the memory of one step, or of one part of a long
 * response.
 *
 * A stream that was idle sends a few small events at once. All further work waits for the budget.
 */
import { performance } from 'node:perf_hooks';
import { clearInterval, clearTimeout, setInterval, setTimeout } from 'node:timers';
import type { ApiGate } from '../../api/api-gate.ts';
import type { Watch, WatchEvent } from '../../api/coordination.ts';
import { budgetOf, SMALL_ANSWER_BYTES, type Budget } from '../../base/budget.ts';
import { KvorumError } from '../../errors.ts';
import { inParts, isLong, pollLazily, weightOfEvents, type LongBatch } from '../../node/api/watch/long-batch.ts';
import type { ResponseOf } from '../handler.ts';
import type { Message } from '../messages.ts';
import { answeredRevision } from './own-writes.ts';
import { cancelReasonOf } from './refusals.ts';
import { compactRevisionOf, type OpenedWatch } from './watch-opener.ts';
import { sendLongBatch, StepResponses, type WatchCall } from './watch-responses.ts';

/** Id of a response that belongs to no watch. */
export const NO_WATCH = -1n;
/** Weight up to which revisions share a response. Clients accept 4 MiB by default. */
const RESPONSE_WEIGHT = 256 * 1024;
/** Limit on the revisions of one response, as in etcd. */
const RESPONSE_REVISIONS = 1000;
/** Longest step of a stream. Its weight does not cover the revisions that a watch passes over. */
const SLICE_MS = 5;
/** Limit on the responses for `progress_notify` in one step, which then takes about 1 ms. */
const PROGRESS_PER_STEP = 128;
/** Interval at which a progress request checks whether this node has caught up. */
const PROGRESS_RETRY_MS = 20;
/** Limit on unanswered progress requests. Further ones share their answers. */
const MAX_PROGRESS_REQUESTS = 16;

interface Watcher {
  readonly id: bigint;
  /** Null once the watch has ended. The id stays in use until the client cancels it. */
  watch: Watch | null;
  /** Batch that precedes the position of `watch`, and is not sent completely. */
  long: LongBatch | null;
  readonly mayFragment: boolean;
  /** The filters leave out puts and deletions. */
  readonly isMuted: boolean;
  readonly wantsProgress: boolean;
  /** Lower bound of progress while this watch runs: see `OpenedWatch`. */
  readonly awaitedRevision: number;
  /** No event was sent in this interval of `progress_notify`. */
  isQuiet: boolean;
  readonly markReady: () => void;
  /** Ends the count as an event stream, which lasts as long as the id. */
  readonly release: () => void;
}

export class WatchSender {
  readonly #call: WatchCall;
  readonly #gate: ApiGate;
  readonly #budget: Budget;
  readonly #watchers = new Map<bigint, Watcher>();
  /** Watchers that may have events, in the order of their turns. */
  readonly #ready = new Set<Watcher>();
  /** Watchers that were quiet for an interval of `progress_notify`, and wait for their progress. */
  readonly #quiet = new Set<Watcher>();
  #wake: (() => void) | null = null;
  #progressTimer: NodeJS.Timeout | null = null;
  #retryTimer: NodeJS.Timeout | null = null;
  #progressRequests = 0;
  /** Lower bound of the next progress. A lower revision would make a client repeat events. */
  #progressFloor = 0;
  /** Tasks that wait while a long batch is sent, because nothing may lie between its bytes. */
  #afterLong: (() => void)[] | null = null;
  /** Responses of the running step; null between steps. */
  #responses: StepResponses | null = null;
  /** A new watch begins in the history, so the next step must not begin at once. */
  #hasBacklog = false;
  #isCongested = false;
  /** The client sends no further request. */
  #isLast = false;
  #isClosed = false;

  constructor(call: WatchCall, gate: ApiGate) {
    this.#call = call;
    this.#gate = gate;
    this.#budget = budgetOf(call.node);
  }

  has(id: bigint): boolean {
    return this.#watchers.has(id);
  }

  /** Takes over an opened watch, and answers `created`. Throws at a limit on streams. */
  add(id: bigint, request: Message<'WatchCreateRequest'>, opened: OpenedWatch): void {
    const { watch, compactRevision, firstEvents, awaitedRevision = 0 } = opened;
    if (this.#isClosed) return watch?.close();
    const isMuted = request.filters.includes('NOPUT') && request.filters.includes('NODELETE');
    const hasFirst = watch !== null && firstEvents.length > 0 && !isMuted;
    const watcher: Watcher = {
      id,
      watch,
      release: this.#holdStream(watch),
      long: hasFirst ? inParts({ revision: watch.position - 1, events: firstEvents }) : null,
      mayFragment: request.fragment,
      isMuted,
      wantsProgress: request.progressNotify,
      awaitedRevision,
      isQuiet: true,
      markReady: () => {
        this.#ready.add(watcher);
        this.#wake?.();
      },
    };
    this.#watchers.set(id, watcher);
    // A client without a start revision resumes from this header.
    const revision = watch !== null && request.startRevision === 0 ? watch.position - 1 : undefined;
    this.send({ header: this.#call.header(revision), watchId: id, created: true });
    if (watch === null) return this.#sendCompacted(id, compactRevision);
    if (watch.position <= this.#call.node.head().revision) this.#hasBacklog = true;
    if (watcher.wantsProgress)
      this.#progressTimer ??= setInterval(() => this.#findQuiet(), this.#gate.timing.progressMs);
    watcher.markReady();
  }

  #holdStream(watch: Watch | null): () => void {
    try {
      return this.#call.holdStream();
    } catch (error) {
      watch?.close();
      throw error;
    }
  }

  /** An unknown id gets no answer. */
  cancel(id: bigint): void {
    if (this.#afterLong !== null) return void this.#afterLong.push(() => this.cancel(id));
    const watcher = this.#watchers.get(id);
    if (watcher === undefined) return;
    this.#watchers.delete(id);
    watcher.release();
    this.#stop(watcher);
    this.send({ header: this.#call.header(), watchId: id, canceled: true });
    // A progress request may have waited for this watch.
    this.#wake?.();
  }

  /** Answers once all watches have sent their events up to the last answered revision. */
  requestProgress(): void {
    this.#progressRequests = Math.min(this.#progressRequests + 1, MAX_PROGRESS_REQUESTS);
    this.#progressFloor = Math.max(this.#progressFloor, answeredRevision(this.#call));
    this.#answerProgress();
  }

  /** Ends the stream once it has nothing left to send. Else the stream would keep its slot. */
  endWithLastWatch(): void {
    this.#isLast = true;
    this.#wake?.();
  }

  #isDone(): boolean {
    if (!this.#isLast || this.#progressRequests > 0) return false;
    for (const { watch } of this.#watchers.values()) if (watch !== null) return false;
    return true;
  }

  send(response: ResponseOf<'Watch'>): void {
    if (this.#afterLong !== null) this.#afterLong.push(() => this.send(response));
    else if (this.#responses !== null) this.#responses.all.push(response);
    else if (!this.#call.send(response)) this.#isCongested = true;
  }

  /** Resolves when the client has caught up. */
  async room(): Promise<void> {
    if (this.#afterLong !== null) await new Promise<void>((resolve) => this.#afterLong!.push(resolve));
    if (!this.#isCongested) return;
    await this.#call.drained();
    this.#isCongested = false;
  }

  /** Sends events until the call has ended. Rejects if the node cannot serve watches any more. */
  async run(): Promise<void> {
    const { signal } = this.#call;
    signal.addEventListener('abort', () => this.close(), { once: true });
    try {
      while (!this.#isClosed && !signal.aborted && !this.#isDone()) {
        let weight = SMALL_ANSWER_BYTES;
        const wasIdle = this.#ready.size === 0 && this.#quiet.size === 0;
        if (wasIdle) {
          await new Promise<void>((resolve) => (this.#wake = resolve));
          this.#wake = null;
        }
        if (!wasIdle || this.#hasBacklog) {
          await this.room();
          await this.#budget.turn(0, { signal });
          this.#hasBacklog = false;
          if (this.#budget.hasStreamRoom) weight = RESPONSE_WEIGHT;
        }
        const watcher = this.#step(weight);
        if (watcher !== null) await this.#sendLong(watcher);
        this.#answerProgress();
        this.#notifyQuiet();
      }
    } catch (error) {
      if (!signal.aborted) throw error;
    }
  }

  /** Sends events of about this weight. Returns a watcher whose next batch is long; else null. */
  #step(maxWeight: number): Watcher | null {
    if (this.#isCongested) return null;
    const { all } = (this.#responses = new StepResponses(this.#call));
    try {
      return this.#serveReady(maxWeight);
    } finally {
      this.#responses = null;
      if (all.length > 0 && !this.#call.send(...all)) this.#isCongested = true;
    }
  }

  #serveReady(maxWeight: number): Watcher | null {
    const sliceEnd = performance.now() + SLICE_MS;
    let left = maxWeight;
    for (const watcher of this.#ready) {
      if (left <= 0 || performance.now() > sliceEnd) break;
      this.#ready.delete(watcher);
      if (watcher.long === null) left -= this.#serve(watcher, maxWeight, left, sliceEnd);
      if (watcher.long !== null) return watcher;
    }
    return null;
  }

  async #sendLong(watcher: Watcher): Promise<void> {
    const long = watcher.long!;
    const deferred: (() => void)[] = [];
    let failure: { readonly thrown: unknown } | null = null;
    this.#afterLong = deferred;
    try {
      const base = { header: this.#call.header(long.revision), watchId: watcher.id };
      if (this.#isCongested) await this.#call.drained();
      if (await sendLongBatch(this.#call, base, long, watcher.mayFragment)) this.#noteEvents(watcher, long.revision);
    } catch (thrown) {
      failure = { thrown };
    }
    this.#afterLong = null;
    watcher.long = null;
    try {
      if (failure !== null && !this.#isClosed) this.#fail(watcher, failure.thrown);
      else watcher.watch?.changed(watcher.markReady);
    } finally {
      for (const task of deferred) task();
    }
  }

  close(): void {
    this.#isClosed = true;
    clearInterval(this.#progressTimer ?? undefined);
    clearTimeout(this.#retryTimer ?? undefined);
    for (const watcher of this.#watchers.values()) {
      watcher.release();
      this.#stop(watcher);
    }
    this.#watchers.clear();
    this.#wake?.();
  }

  /**
   * Sends the next revisions of a watch in one response, up to a batch above `maxWeight`. Returns
   * the weight of that work.
   */
  #serve(watcher: Watcher, maxWeight: number, weightLeft: number, sliceEnd: number): number {
    const watch = watcher.watch!;
    const events: WatchEvent[] = [];
    let weight = 0;
    // Invariant: `events` completes the delivery of all revisions <= reached.
    let reached = 0;
    try {
      for (let revisions = 0; revisions < RESPONSE_REVISIONS && weight < weightLeft; revisions++) {
        const batch = pollLazily(watch, maxWeight);
        if (batch === null) {
          reached = watch.position - 1;
          break;
        }
        if (isLong(batch)) {
          if (!watcher.isMuted) watcher.long = batch;
          break;
        }
        for (const event of batch.events) events.push(event);
        weight += weightOfEvents(batch.events);
        reached = batch.revision;
        if (revisions > 0 && performance.now() > sliceEnd) break;
      }
    } catch (error) {
      this.#sendEvents(watcher, events, reached);
      this.#fail(watcher, error);
      return weight;
    }
    this.#sendEvents(watcher, events, reached);
    if (watcher.long === null) watch.changed(watcher.markReady);
    return weight;
  }

  /** Some clients resume after the revision of the header, so it must not be ahead of `events`. */
  #sendEvents(watcher: Watcher, events: readonly WatchEvent[], revision: number): void {
    if (events.length === 0 || watcher.isMuted) return;
    this.#noteEvents(watcher, revision);
    this.#responses!.addEvents(watcher.id, revision, events);
  }

  #noteEvents(watcher: Watcher, revision: number): void {
    watcher.isQuiet = false;
    this.#progressFloor = Math.max(this.#progressFloor, revision);
  }

  #fail(watcher: Watcher, error: unknown): void {
    this.#stop(watcher);
    const compactRevision = compactRevisionOf(error);
    if (compactRevision !== null) return this.#sendCompacted(watcher.id, compactRevision);
    if (!KvorumError.is(error, 'ERR_FORBIDDEN') && !KvorumError.is(error, 'ERR_UNAUTHENTICATED')) throw error;
    // The stream ends then, and the client resumes it with a new login.
    if (this.#call.isLoginOutdated) throw error;
    const cancelReason = cancelReasonOf(error, this.#call);
    this.send({ header: this.#call.header(), watchId: watcher.id, canceled: true, cancelReason });
  }

  /** The header has no revision, as in etcd: the watch has not reached the current one. */
  #sendCompacted(watchId: bigint, compactRevision: number): void {
    this.send({ header: { ...this.#call.header(), revision: 0 }, watchId, canceled: true, compactRevision });
  }

  #stop(watcher: Watcher): void {
    // Closing a watch calls `markReady`.
    watcher.watch?.close();
    watcher.watch = null;
    watcher.long = null;
    this.#ready.delete(watcher);
    this.#quiet.delete(watcher);
  }

  #answerProgress(): void {
    if (this.#isClosed || this.#progressRequests === 0 || this.#ready.size > 0 || this.#afterLong !== null) return;
    let revision = Math.max(this.#progressFloor, this.#call.node.head().revision);
    let floor = this.#progressFloor;
    for (const { watch, awaitedRevision } of this.#watchers.values()) {
      if (watch === null) continue;
      revision = Math.min(revision, watch.position - 1);
      floor = Math.max(floor, awaitedRevision);
    }
    if (revision < floor) {
      // Idle watches advance without a wake-up when the node applies writes to other keys.
      this.#retryTimer ??= setTimeout(() => {
        this.#retryTimer = null;
        this.#answerProgress();
        if (this.#isLast) this.#wake?.();
      }, PROGRESS_RETRY_MS);
      return;
    }
    const response = { header: this.#call.header(revision), watchId: NO_WATCH };
    for (; this.#progressRequests > 0; this.#progressRequests--) this.send(response);
  }

  #findQuiet(): void {
    for (const watcher of this.#watchers.values()) {
      if (watcher.watch !== null && watcher.wantsProgress && watcher.isQuiet) this.#quiet.add(watcher);
      watcher.isQuiet = true;
    }
    if (this.#quiet.size > 0) this.#wake?.();
  }

  #notifyQuiet(): void {
    if (this.#quiet.size === 0) return;
    const head = this.#call.node.head().revision;
    let left = PROGRESS_PER_STEP;
    for (const watcher of this.#quiet) {
      if (this.#isCongested || left-- === 0) return;
      this.#quiet.delete(watcher);
      const reached = watcher.watch!.position - 1;
      // A watch that waits for a future revision has no progress.
      if (this.#ready.has(watcher) || watcher.long !== null || reached > head) continue;
      this.send({ header: this.#call.header(reached), watchId: watcher.id });
    }
  }
}
