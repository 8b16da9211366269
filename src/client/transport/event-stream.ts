/** Reads a body of server-sent events on demand, so that the network holds back unread events. */
import type { ClientEnvironment } from '../../base/environment.ts';
import { KvorumError } from '../../errors.ts';
import type { Stream } from './api.ts';
import { networkError, problemOfText } from './problem.ts';
import { SseParser, type ServerSentEvent } from './sse.ts';
import { malformed } from './wire-json.ts';

/** The used part of a `ReadableStream`. */
export interface AnswerBody {
  getReader(): {
    read(): Promise<{ readonly done?: boolean; readonly value?: Uint8Array | undefined }>;
    cancel(): Promise<void>;
  };
  cancel(): Promise<void>;
}

export interface EventStreamOptions<T> {
  readonly endpoint: string;
  readonly environment: ClientEnvironment;
  /**
   * Nodes send something every 10 s. After a longer silence, in milliseconds, the connection counts
   * as dead.
   */
  readonly idleMs: number;
  /** Ends the request. */
  readonly abort: () => void;
  readonly parse: (event: ServerSentEvent) => T;
  /** True if the token of the request has been replaced. The stream would end with that token. */
  readonly isOutdated?: () => boolean;
}

export class EventStream<T> implements Stream<T> {
  readonly #options: EventStreamOptions<T>;
  readonly #reader: ReturnType<AnswerBody['getReader']>;
  readonly #parser = new SseParser();
  /** Events of the last chunk, read up to `#next`. */
  #events: readonly ServerSentEvent[] = [];
  #next = 0;
  #closed = false;

  constructor(body: AnswerBody, options: EventStreamOptions<T>) {
    this.#options = options;
    this.#reader = body.getReader();
  }

  async next(): Promise<T | null> {
    for (;;) {
      const event = this.#events[this.#next];
      if (event !== undefined) {
        this.#next++;
        if (event.event === 'error') throw this.#told(event);
        return this.#options.parse(event);
      }
      const chunk = this.#closed ? null : await this.#read();
      if (chunk === null || this.#options.isOutdated?.() === true) {
        // The reader opens a new stream, which begins with the events of this chunk.
        this.close();
        return null;
      }
      this.#events = this.#parser.push(chunk);
      this.#next = 0;
    }
  }

  close(): void {
    if (this.#closed) return;
    this.#closed = true;
    this.#options.abort();
    // Cancelling fails if the request was aborted before, which is fine.
    this.#reader.cancel().catch(() => undefined);
  }

  /** Returns null at the end. */
  async #read(): Promise<Uint8Array | null> {
    const { environment, idleMs, endpoint } = this.#options;
    return new Promise((resolve, reject) => {
      const cancel = environment.after(idleMs, () => {
        reject(
          new KvorumError('ERR_UNAVAILABLE', `${endpoint} has sent nothing for ${idleMs} ms`, { outcome: 'unknown' }),
        );
        this.close();
      });
      this.#reader.read().then(
        ({ done, value }) => {
          cancel();
          resolve(done || value === undefined ? null : value);
        },
        (error: unknown) => {
          cancel();
          if (this.#closed) resolve(null);
          else reject(networkError(error, endpoint, true));
        },
      );
    });
  }

  #told(event: ServerSentEvent): KvorumError {
    this.close();
    return problemOfText(event.data) ?? malformed('an error event without a problem');
  }
}
