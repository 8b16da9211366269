/** Queue between the requests of a two-way stream and its handler. */

export interface RequestSource<T> {
  /** Returns the next request that has arrived; null if there is none now. */
  take(): T | null;
}

/**
 * Number of requests after which the handler waits for the next turn of the event loop. A client
 * that sends thousands at once must not delay the heartbeats of Raft.
 */
const REQUESTS_A_TURN = 64;

export class RequestQueue<T> implements AsyncIterable<T> {
  readonly #source: RequestSource<T>;
  #isEnded = false;
  #wake: (() => void) | null = null;

  constructor(source: RequestSource<T>) {
    this.#source = source;
  }

  /** True while the handler waits for a request. */
  get isAwaited(): boolean {
    return this.#wake !== null;
  }

  /** Called when the source may have another request. */
  wake(): void {
    this.#wake?.();
    this.#wake = null;
  }

  /** Ends the iteration once the source is empty. */
  end(): void {
    this.#isEnded = true;
    this.wake();
  }

  async *[Symbol.asyncIterator](): AsyncIterator<T> {
    for (let count = 1; ; count++) {
      const request = this.#source.take();
      if (request !== null) yield request;
      else if (this.#isEnded) return;
      else await new Promise<void>((resolve) => (this.#wake = resolve));
      if (count % REQUESTS_A_TURN === 0) await new Promise(setImmediate);
    }
  }
}
