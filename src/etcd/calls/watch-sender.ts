/**
 * WatchSender sends the responses of all watches of one stream.
 *
 * It queues no events. A watch with changes waits in a set for its turn, and reads them only while
 * the client keeps up. So a slow client costs the memory of one response.
 */
import { setImmediate as nextTurn } from 'node:timers/promises';

import type { ApiGate } from '../../api/api-gate.ts';
import type { Watch, WatchEvent } from '../../api/coordination.ts';
import { KvorumError } from '../../errors.ts';
import type { ResponseOf, StreamCall } from '../handler.ts';
import type { Message } from '../messages.ts';
import { answeredRevision } from './own-writes.ts';
import { cancelReasonOf } from './refusals.ts';
import { compactRevisionOf, type OpenedWatch } from './watch-opener.ts';
import { responsesOf, sizeOfEvents } from './watch-responses.ts';

/** Id of a response that belongs to no watch. */
export const NO_WATCH = -1n;
/** Size up to which revisions share a response. Clients accept 4 MiB by default. */
const RESPONSE_BYTES = 256 * 1024;
/** Limit on the revisions of one response, as in etcd. */
const RESPONSE_REVISIONS = 1000;
/** Longest time for which a stream occupies the event loop at once. */
const SLICE_MS = 5;
/** Interval of `progress_notify`, as in etcd. */
const PROGRESS_MS = 10 * 60_000;
/** Interval at which a progress request checks whether this node has caught up. */
const PROGRESS_RETRY_MS = 20;
/** Limit on unanswered progress requests. Further ones share their answers. */
const MAX_PROGRESS_REQUESTS = 16;

export type WatchCall = StreamCall<ResponseOf<'Watch'>>;

interface Watcher {
  readonly id: bigint;
  /** Null once the watch has ended. The id stays in use until the client cancels it. */
  watch: Watch | null;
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
  readonly #watchers = new Map<bigint, Watcher>();
  /** Watchers that may have events, in the order of their turns. */
  readonly #ready = new Set<Watcher>();
  #wake: (() => void) | null = null;
  #progressTimer: NodeJS.Timeout | null = null;
  #retryTimer: NodeJS.Timeout | null = null;
  #progressRequests = 0;
  /** Lower bound of the next progress. A lower revision would make a client repeat events. */
  #progressFloor = 0;
  #isCongested = false;
  #isClosed = false;

  constructor(call: WatchCall, gate: ApiGate) {
    this.#call = call;
    this.#gate = gate;
  }

  has(id: bigint): boolean {
    return this.#watchers.has(id);
  }

  /** Takes over an opened watch, and answers `created`. Throws at a limit on streams. */
  add(id: bigint, request: Message<'WatchCreateRequest'>, opened: OpenedWatch): void {
    const { watch, compactRevision, firstEvents, awaitedRevision = 0 } = opened;
    if (this.#isClosed) return watch?.close();
    const watcher: Watcher = {
      id,
      watch,
      release: this.#holdStream(watch),
      mayFragment: request.fragment,
      isMuted: request.filters.includes('NOPUT') && request.filters.includes('NODELETE'),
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
    this.#sendEvents(watcher, firstEvents, watch.position - 1);
    if (watcher.wantsProgress) this.#progressTimer ??= setInterval(() => this.#notifyProgress(), PROGRESS_MS);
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

  send(response: ResponseOf<'Watch'>): void {
    if (!this.#call.send(response)) this.#isCongested = true;
  }

  /** Resolves when the client has caught up. */
  async room(): Promise<void> {
    if (!this.#isCongested) return;
    await this.#call.drained();
    this.#isCongested = false;
  }

  /** Sends events until the call has ended. Rejects if the node cannot serve watches any more. */
  async run(): Promise<void> {
    const { signal } = this.#call;
    signal.addEventListener('abort', () => this.close(), { once: true });
    while (!this.#isClosed && !signal.aborted) {
      const sliceEnd = performance.now() + SLICE_MS;
      for (const watcher of this.#ready) {
        if (this.#isCongested || performance.now() > sliceEnd) break;
        this.#ready.delete(watcher);
        this.#serve(watcher, sliceEnd);
      }
      this.#answerProgress();
      if (this.#ready.size === 0) {
        await new Promise<void>((resolve) => (this.#wake = resolve));
        this.#wake = null;
      } else {
        await this.room();
        await nextTurn();
      }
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

  /** Sends the next revisions of a watch. The events of one revision stay in one response. */
  #serve(watcher: Watcher, sliceEnd: number): void {
    const watch = watcher.watch!;
    let events: WatchEvent[] = [];
    let bytes = 0;
    // Invariant: `events` completes the delivery of all revisions <= reached.
    let reached = 0;
    try {
      for (let revisions = 0; revisions < RESPONSE_REVISIONS && bytes < RESPONSE_BYTES; revisions++) {
        const batch = watch.poll();
        if (batch === null) {
          reached = watch.position - 1;
          break;
        }
        const size = sizeOfEvents(batch.events);
        if (bytes + size > RESPONSE_BYTES) {
          this.#sendEvents(watcher, events, reached);
          events = [];
        }
        for (const event of batch.events) events.push(event);
        bytes += size;
        reached = batch.revision;
        // A batch without events is a long scan of the history.
        if (size === 0 && performance.now() > sliceEnd) break;
      }
    } catch (error) {
      this.#sendEvents(watcher, events, reached);
      return this.#fail(watcher, error);
    }
    this.#sendEvents(watcher, events, reached);
    watch.changed(watcher.markReady);
  }

  /** Some clients resume after the revision of the header, so it must not be ahead of `events`. */
  #sendEvents(watcher: Watcher, events: readonly WatchEvent[], revision: number): void {
    if (events.length === 0 || watcher.isMuted) return;
    watcher.isQuiet = false;
    this.#progressFloor = Math.max(this.#progressFloor, revision);
    const base = { header: this.#call.header(revision), watchId: watcher.id };
    // Clients join fragments only if no other response lies between them.
    for (const response of responsesOf(base, events, watcher.mayFragment)) this.send(response);
  }

  #fail(watcher: Watcher, error: unknown): void {
    this.#stop(watcher);
    const compactRevision = compactRevisionOf(error);
    if (compactRevision !== null) return this.#sendCompacted(watcher.id, compactRevision);
    if (!KvorumError.is(error, 'ERR_FORBIDDEN') && !KvorumError.is(error, 'ERR_UNAUTHENTICATED')) throw error;
    const { caller } = this.#call;
    // If the token has ended, so does the stream. The client then resumes with a new token.
    if (caller !== null && (this.#gate.access?.ended(caller) ?? null) !== null) throw error;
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
    this.#ready.delete(watcher);
  }

  #answerProgress(): void {
    if (this.#isClosed || this.#progressRequests === 0 || this.#ready.size > 0) return;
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
      }, PROGRESS_RETRY_MS);
      return;
    }
    const response = { header: this.#call.header(revision), watchId: NO_WATCH };
    for (; this.#progressRequests > 0; this.#progressRequests--) this.send(response);
  }

  #notifyProgress(): void {
    const head = this.#call.node.head().revision;
    for (const watcher of this.#watchers.values()) {
      const { id, watch, wantsProgress, isQuiet } = watcher;
      watcher.isQuiet = true;
      if (watch === null || !wantsProgress || !isQuiet || this.#ready.has(watcher)) continue;
      // A watch that waits for a future revision has no progress.
      if (watch.position - 1 <= head) this.send({ header: this.#call.header(watch.position - 1), watchId: id });
    }
  }
}
