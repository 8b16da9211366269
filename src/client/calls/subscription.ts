/** Streams that continue at another node when one fails. */
import { durationMs, type Duration } from '../../base/duration-option.ts';
import { isTransient } from '../../base/retry.ts';
import { KvorumError } from '../../errors.ts';
import type { Attempt, ClientTransport, Stream } from '../transport/api.ts';
import type { Endpoint } from '../transport/endpoints.ts';
import type { ClientContext } from '../client-context.ts';

/** Longest silence of a connection. Nodes send something every 10 s. */
export const DEFAULT_IDLE_MS = 25_000;

/** Time after which a stream without news counts as a success, which resets the back-off. */
const STABLE_MS = 10_000;

/** Options of the calls that follow a state, such as `election.observe`. */
export interface ObserveOptions {
  /** Ends the iteration. */
  readonly signal?: AbortSignal | undefined;
  /**
   * Reconnects if a connection has been silent for this long. Nodes send something every 10 s.
   * Default '25s'.
   */
  readonly idleTimeout?: Duration | undefined;
}

export interface Follower<M, T> {
  /** Opens a stream that continues after the previous one. */
  open(transport: ClientTransport, attempt: Attempt): Promise<Stream<M>>;
  /** Returns the value to yield for a message, or null for none. */
  take(message: M): T | null | Promise<T | null>;
  /**
   * Handles an error that every node would return. Throws, or returns a value to yield and makes
   * `open` start elsewhere.
   */
  failed(error: KvorumError): T | null | Promise<T | null>;
}

/**
 * Yields the values of consecutive streams until `ended` aborts. The first connection must be made
 * within the timeout of a call; later ones have no time limit. Nothing is read ahead.
 */
export async function* follow<M, T>(
  context: ClientContext,
  ended: AbortSignal,
  follower: Follower<M, T>,
): AsyncGenerator<T, undefined> {
  const { caller } = context;
  const backoff = context.newBackoff();
  let began = false;
  const over = (): boolean => ended.aborted || caller.closing !== null;
  while (!over()) {
    let transport: ClientTransport | null = null;
    let stream: Stream<M> | null = null;
    const close = (): void => stream?.close();
    let streams: Endpoint['streams'] | undefined;
    const move = (): void => {
      // The call that found the endpoint silent has reported it.
      transport = null;
      close();
    };
    const onAnswer = (endpoint: Endpoint): void => {
      transport = endpoint.transport;
      streams = endpoint.streams.add(move);
    };
    let messages = 0;
    let openedAt = Infinity;
    const discard = (unused: Stream<M>): void => unused.close();
    try {
      const timeoutMs = began ? Infinity : caller.options.timeoutMs;
      const run = { signal: ended, timeoutMs, isStream: true, onAnswer, discard };
      stream = await caller.run('read', run, (through, attempt) => {
        transport = through;
        return follower.open(through, attempt);
      });
      began = true;
      openedAt = context.now();
      ended.addEventListener('abort', close, { once: true });
      for (;;) {
        const message = await stream.next();
        if (message === null || ended.aborted) break;
        messages++;
        const given = await follower.take(message);
        if (given !== null) yield given;
      }
    } catch (error) {
      if (over()) return undefined;
      const connecting = stream === null;
      if (!KvorumError.is(error) || (connecting && isTransient(error))) throw error;
      if (!isTransient(error)) {
        let given: T | null;
        try {
          given = await follower.failed(error);
        } catch (failure) {
          if (over()) return undefined;
          throw failure;
        }
        if (given !== null) yield given;
      }
    } finally {
      ended.removeEventListener('abort', close);
      streams?.delete(move);
      close();
    }
    if (over()) break;
    // A member without a leader opens a stream too, sends its first message, and ends it soon.
    if (messages > 1 || context.now() - openedAt >= STABLE_MS) backoff.reset();
    if (transport !== null) caller.reportBroken(transport);
    try {
      await caller.pause(backoff.next(), ended);
    } catch {
      // The iteration was ended, or the client was closed, which ends it, too.
      break;
    }
  }
  return undefined;
}

/**
 * An iteration that `close`, its signal or the end of its client can stop. It then ends without an
 * error.
 */
export class Subscription<T> implements AsyncIterableIterator<T>, AsyncDisposable {
  readonly #context: ClientContext;
  readonly #controller = new AbortController();
  readonly #signal: AbortSignal | undefined;
  readonly #onAbort = (): void => this.#controller.abort();
  readonly #values: AsyncGenerator<T, undefined>;
  /** First value, if `begin` has requested it. */
  #first: Promise<IteratorResult<T, undefined>> | null = null;
  #started = false;

  constructor(
    context: ClientContext,
    signal: AbortSignal | undefined,
    make: (ended: AbortSignal) => AsyncGenerator<T, undefined>,
  ) {
    this.#context = context;
    this.#signal = signal;
    this.#values = make(this.#controller.signal);
  }

  next(): Promise<IteratorResult<T, undefined>> {
    const first = this.#first;
    this.#first = null;
    return first ?? this.#advance();
  }

  async return(): Promise<IteratorReturnResult<undefined>> {
    await this.close();
    return { done: true, value: undefined };
  }

  /** Ends the iteration, and closes its connection. */
  async close(): Promise<void> {
    this.#controller.abort();
    this.#end();
    await this.#values.return(undefined);
  }

  [Symbol.asyncIterator](): this {
    return this;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  /** Starts the iteration before the first `next`, which then returns the first value. */
  protected begin(): void {
    if (this.#started) return;
    this.#first = this.#advance();
    // `next` reports the error.
    this.#first.catch(() => undefined);
  }

  async #advance(): Promise<IteratorResult<T, undefined>> {
    if (!this.#started) {
      this.#started = true;
      this.#context.track(this);
      this.#signal?.addEventListener('abort', this.#onAbort, { once: true });
      if (this.#signal?.aborted === true) this.#controller.abort();
    }
    try {
      const result = await this.#values.next();
      if (result.done === true) this.#end();
      return result;
    } catch (error) {
      this.#end();
      throw error;
    }
  }

  #end(): void {
    this.#signal?.removeEventListener('abort', this.#onAbort);
    this.#context.untrack(this);
  }
}

/**
 * Observes a state: yields the present one, and later each that differs from the last one in
 * `shownOf`. Continues at another node if one fails.
 */
export function observe<T>(
  context: ClientContext,
  { signal, idleTimeout = DEFAULT_IDLE_MS }: ObserveOptions,
  open: (transport: ClientTransport, idleMs: number, attempt: Attempt) => Promise<Stream<T>>,
  shownOf: (state: T) => unknown,
): Subscription<T> {
  const idleMs = durationMs('idleTimeout', idleTimeout);
  let last = '';
  return new Subscription(context, signal, (ended) =>
    follow(context, ended, {
      open: (transport, attempt) => open(transport, idleMs, attempt),
      take: (state) => {
        // A new stream begins with the present state, which the last stream may have delivered.
        const shown = JSON.stringify(shownOf(state));
        if (shown === last) return null;
        last = shown;
        return state;
      },
      failed: (error) => {
        throw error;
      },
    }),
  );
}
