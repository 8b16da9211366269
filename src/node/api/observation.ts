/**
 * Iterator over the values of a changing state: the current value, then the newest value each time
 * that the consumer asks. Nothing is buffered for slow consumers.
 */
export interface ObservationOptions<T> {
  /** Resolves when the state may be read for the first time. */
  begin(): Promise<void>;
  /** An error ends the iteration. */
  read(): T;
  /** Text by which two values are compared. Default: the whole value as JSON. */
  readonly text?: (value: T) => string;
  /** Calls `changed` when the state may have changed, until the returned function is called. */
  subscribe(changed: () => void): () => void;
  /** Each of these signals ends the iteration. */
  readonly signals: readonly AbortSignal[];
}

export class Observation<T> implements AsyncIterableIterator<T> {
  readonly #options: ObservationOptions<T>;
  #unsubscribe: (() => void) | null = null;
  #begun: Promise<void> | null = null;
  /** Text of the last value, which is not returned twice in a row. */
  #last: string | null = null;
  #changed = true;
  #wake: (() => void) | null = null;
  #closed = false;
  readonly #onAbort = (): void => this.close();

  constructor(options: ObservationOptions<T>) {
    this.#options = options;
    for (const signal of options.signals) signal.addEventListener('abort', this.#onAbort);
    if (options.signals.some((signal) => signal.aborted)) this.close();
  }

  [Symbol.asyncIterator](): this {
    return this;
  }

  async next(): Promise<IteratorResult<T>> {
    if (this.#begun === null && !this.#closed) {
      this.#unsubscribe = this.#options.subscribe(() => {
        this.#changed = true;
        this.#wake?.();
      });
      this.#begun = this.#options.begin();
    }
    try {
      await this.#begun;
    } catch (error) {
      this.close();
      throw error;
    }
    while (!this.#closed) {
      if (this.#changed) {
        this.#changed = false;
        const value = this.#read();
        const text = this.#options.text?.(value) ?? JSON.stringify(value);
        if (text !== this.#last) {
          this.#last = text;
          return { done: false, value };
        }
      }
      await new Promise<void>((resolve) => {
        this.#wake = resolve;
      });
    }
    return { done: true, value: undefined };
  }

  #read(): T {
    try {
      return this.#options.read();
    } catch (error) {
      this.close();
      throw error;
    }
  }

  return(): Promise<IteratorResult<T>> {
    this.close();
    return Promise.resolve({ done: true, value: undefined });
  }

  close(): void {
    if (this.#closed) return;
    this.#closed = true;
    this.#unsubscribe?.();
    for (const signal of this.#options.signals) signal.removeEventListener('abort', this.#onAbort);
    this.#wake?.();
  }
}
