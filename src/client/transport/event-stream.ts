/** Reads a body of server-sent events on demand, so that the network holds back unread events. */
import { createParser, type EventSourceParser } from 'eventsource-parser';

import type { ClientEnvironment } from '../../base/environment.ts';
import { KvorumError } from '../../errors.ts';
import type { Stream } from './api.ts';
import { networkError, problemOfText } from './problem.ts';
import { malformed } from './wire-json.ts';

/** Limits the memory for an event, in characters, if a stream never ends its line or event. */
const MAX_EVENT_LENGTH = 256 * 1024 * 1024;

export interface ServerSentEvent {
  /** `message` if the event has no name. */
  readonly event: string;
  readonly data: string;
  /** Id of this event, or of the last earlier event with one; '' before any. */
  readonly id: string;
}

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
  readonly #decoder = new TextDecoder();
  readonly #parser: EventSourceParser;
  /** Events of the last chunk, read up to `#next`. */
  #events: ServerSentEvent[] = [];
  #next = 0;
  #closed = false;

  constructor(body: AnswerBody, options: EventStreamOptions<T>) {
    this.#options = options;
    this.#reader = body.getReader();
    let id = '';
    this.#parser = createParser({
      maxBufferSize: MAX_EVENT_LENGTH,
      onId: (newId) => void (id = newId),
      onEvent: ({ event = 'message', data }) => void this.#events.push({ event, data, id }),
      onError: ({ type }) => {
        // The standard ignores the other errors, such as an unknown field.
        if (type !== 'max-buffer-size-exceeded') return;
        const message = `an event of a stream is longer than ${MAX_EVENT_LENGTH} characters`;
        throw new KvorumError('ERR_TOO_LARGE', message, { details: { limit: MAX_EVENT_LENGTH } });
      },
    });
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
      this.#events = [];
      this.#next = 0;
      this.#parser.feed(this.#decoder.decode(chunk, { stream: true }));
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
