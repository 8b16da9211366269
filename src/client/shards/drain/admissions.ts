/**
 * Admissions has the requests that `forward` has let in for one ownership of a shard.
 *
 * A drain waits for their handlers, and not for their sockets. A customer may close the page while
 * the handler awaits the bank, and the handler must still mark the bill as paid. A browser may keep
 * an event stream open for hours, so a drain waits only briefly for a stream (stream-wait.ts). The
 * handoff then closes the stream, and the browser reconnects to the next owner.
 *
 * Node.js has no event for the start of a stream, nor for the end of a response whose caller has
 * hung up. So the requests are polled, but only from the start of the drain on.
 */
import type { ClientEnvironment } from '../../../base/environment.ts';

const POLL_MS = 20;
/**
 * Part of the drain timeout for which a handler counts as running after its caller has hung up.
 * Some handlers never end such a response, and must not hold up each later drain.
 */
const ABANDONED_PART = 0.75;

export interface AdmittedRequest {
  readonly method: string;
  /** Aborts when the response has been sent, or the caller has hung up. */
  readonly ended: AbortSignal;
  /** `streaming`: the response is an event stream or a WebSocket, which may have no end. */
  state(): 'running' | 'streaming' | 'done';
  /** Closes the connection. */
  close(): void;
}

export interface AdmissionOptions {
  readonly environment: ClientEnvironment;
  readonly drainTimeoutMs: number;
}

export class Admissions {
  readonly #options: AdmissionOptions;
  readonly #awaitsStream: (method: string) => boolean;
  readonly #requests = new Set<AdmittedRequest>();
  /** Requests that a drain waits for, each with the function that ends this wait. */
  readonly #awaited = new Map<AdmittedRequest, () => void>();
  #isLost = false;
  #isPolling = false;

  /** `awaitsStream`: whether the drain still waits for a stream with this method. */
  constructor(options: AdmissionOptions, awaitsStream: (method: string) => boolean) {
    this.#options = options;
    this.#awaitsStream = awaitsStream;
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

  /** `onHandled` is called once, when a drain need not wait for the request any more. */
  add(request: AdmittedRequest, onHandled: () => void): void {
    const { environment, drainTimeoutMs } = this.#options;
    this.#requests.add(request);
    this.#awaited.set(request, onHandled);
    request.ended.addEventListener('abort', () => {
      if (request.state() === 'done') this.#remove(request);
      else environment.after(ABANDONED_PART * drainTimeoutMs, () => this.#remove(request), true);
    });
  }

  /** The drain has begun. */
  drain(): void {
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
      const isStreaming = state === 'streaming';
      if (isStreaming && this.#isLost) request.close();
      if (state === 'done' || (isStreaming && this.#isLost)) this.#remove(request);
      else if (this.#isLost || (isStreaming && !this.#awaitsStream(request.method))) this.#endWait(request);
    }
  }

  #remove(request: AdmittedRequest): void {
    this.#requests.delete(request);
    this.#endWait(request);
  }

  #endWait(request: AdmittedRequest): void {
    const onHandled = this.#awaited.get(request);
    this.#awaited.delete(request);
    onHandled?.();
  }
}
