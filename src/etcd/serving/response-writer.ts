/** ResponseWriter writes a stream or a long response, and tracks how long its client lags. */
import { performance } from 'node:perf_hooks';

import type { Budget } from '../../base/budget.ts';
import { Outflow, timeToRead, type Sink } from '../../base/outflow.ts';

export class ResponseWriter {
  readonly #budget: Budget;
  readonly #outflow: Outflow;
  /** Begin of the wait for the client to read; null if it does not lag. */
  #laggingSince: number | null = null;
  /** Earlier waits for the client to read the only response, which holds its memory meanwhile. */
  #laggedMs = 0;
  #drain: PromiseWithResolvers<void> | null = null;

  /** `onRead`: called when a lagging client has caught up. */
  constructor(budget: Budget, sink: Sink, isOnlyResponse: boolean, onRead: () => void) {
    this.#budget = budget;
    this.#outflow = new Outflow(budget, sink, () => {
      onRead();
      if (isOnlyResponse && this.#laggingSince !== null) this.#laggedMs += performance.now() - this.#laggingSince;
      this.endLag();
    });
  }

  get isLagging(): boolean {
    return this.#laggingSince !== null;
  }

  /** Returns false if the client lags. */
  write(chunk: Uint8Array | string): boolean {
    if (this.#outflow.write(chunk)) return true;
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
