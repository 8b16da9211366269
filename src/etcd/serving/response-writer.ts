/** ResponseWriter writes a stream or a long response, and tracks how long its client lags. */
import { performance } from 'node:perf_hooks';

import type { Budget } from '../../base/budget.ts';
import { Outflow, timeToRead, type Sink } from '../../base/outflow.ts';

export class ResponseWriter {
  readonly #budget: Budget;
  readonly #sink: Sink;
  readonly #outflow: Outflow;
  /** Begin of the wait for the client to read; null if it does not lag. */
  #laggingSince: number | null = null;
  /** Earlier waits for the client to read the only response, which holds its memory meanwhile. */
  #laggedMs = 0;
  #drain: PromiseWithResolvers<void> | null = null;

  /** `onRead`: called when a lagging client has caught up. */
  constructor(budget: Budget, sink: Sink, isOnlyResponse: boolean, onRead: () => void) {
    this.#budget = budget;
    this.#sink = sink;
    this.#outflow = new Outflow(budget, sink, () => {
      onRead();
      if (isOnlyResponse && this.#laggingSince !== null) this.#laggedMs += performance.now() - this.#laggingSince;
      this.endLag();
    });
  }

  get isLagging(): boolean {
    return this.#laggingSince !== null;
  }

  /** Sends at least one chunk, in one write. Returns false if the client lags. */
  write(chunks: readonly (Uint8Array | string)[]): boolean {
    const sink = this.#sink;
    sink.cork();
    // The outflow counts all unsent bytes of the sink, so it needs to see only the last chunk.
    for (let at = 0; at < chunks.length - 1; at++) sink.write(chunks[at]!);
    const hasRoom = this.#outflow.write(chunks.at(-1)!);
    sink.uncork();
    if (hasRoom) return true;
    this.#laggingSince ??= performance.now();
    return false;
  }

  /** Resolves at the next `endLag`. */
  drained(): Promise<void> {
    return (this.#drain ??= Promise.withResolvers()).promise;
  }

  isStalled(now: number, stallMs: number): boolean {
    return now - (this.#laggingSince ?? now) > timeToRead(this.#budget, stallMs, this.#laggedMs);
  }

  /** Called when the client has caught up, or the call has ended. */
  endLag(): void {
    this.#laggingSince = null;
    this.#drain?.resolve();
    this.#drain = null;
  }

  /** Must be called when the sink has closed. */
  close(): void {
    this.#outflow.close();
  }
}
