/**
 * Caller's end of one connection: numbers calls, sends those of a turn together, and passes the
 * answers on.
 */
import { nextTick } from 'node:process';
import { KvorumError, messageOf } from '../../errors.ts';
import { MAX_REQUEST_ITEMS, tooManyItems } from '../../api/request-items.ts';
import { pack, TooManyItems, unpack } from '../../base/msgpack.ts';
import { TransientMap } from '../../base/transient-map.ts';
import { CallClasses, classOf, type CallClass } from './call-classes.ts';
import { decodeError } from './entries.ts';
import {
  ANSWER,
  ANSWERS,
  decodeFrame,
  encodeRequests,
  FRAME_BYTES,
  isId,
  malformed,
  MAX_FRAME_BYTES,
  MAX_ID,
  MAX_INFLIGHT,
  MAX_STREAMS,
  METHOD,
  SINGLE_HEAD_BYTES,
  STATE_ID,
  trimmed,
} from './protocol.ts';

/** Decodes the fields of an answer, which begin at 2. `frameBytes`: size of its frame. */
export type Decode<T> = (answer: readonly unknown[], frameBytes: number) => T;

/** Receiver of a stream. */
export interface StreamSink {
  opened(answer: readonly unknown[]): void;
  /** All streams that get the same item get the same object, which can hold its decoded form. */
  item(answer: unknown[]): void;
  ended(): void;
  failed(error: KvorumError): void;
}

interface Call {
  readonly resolve: (value: unknown) => void;
  readonly reject: (error: Error) => void;
  readonly decode: Decode<unknown>;
  sent: boolean;
}

export interface RequesterOptions {
  /** Called with each error that the node answers, to a call or to a stream. */
  readonly failed?: (error: KvorumError) => void;
  /** Returns false if the frame was not sent. */
  send(parts: readonly Uint8Array[]): boolean;
  /** Runs `task` after the current callback and all microtasks. Default: process.nextTick. */
  soon?(task: () => void): void;
  /** Takes the state of the node, which it sends unasked. */
  state?(answer: readonly unknown[]): void;
}

export class Requester {
  readonly #options: RequesterOptions;
  readonly #calls = new TransientMap<number, Call>();
  readonly #classes = new CallClasses();
  readonly #streams = new Map<number, StreamSink>();
  #next = 1;
  /** Encoded requests of this turn, and their ids. */
  #out: Uint8Array[] = [];
  #outIds: number[] = [];
  #outBytes = 0;
  #scheduled = false;
  #closed: KvorumError | null = null;
  maxInflight = MAX_INFLIGHT;
  /** `traceparent` of the requests that are made now; null: they are not traced. */
  traceparent: string | null = null;
  /** Revision of the node in the last frame. */
  revision = 0;
  term = 0;
  readonly #flush = (): void => {
    this.#scheduled = false;
    this.#flushNow();
  };

  constructor(options: RequesterOptions) {
    this.#options = options;
  }

  /**
   * `request`: room for the id, the method, the arguments. Rejects with the error of the node, with
   * ERR_OVERLOADED if too many calls wait, and with the error given to `close`. A request that
   * cannot be sent gets ERR_INVALID_ARGUMENT or ERR_TOO_LARGE.
   */
  call<T>(request: unknown[], decode: Decode<T>): Promise<T> {
    return new Promise((resolve, reject) => {
      const callClass = classOf(request[1]);
      const id = this.#enter(request, callClass);
      if (typeof id !== 'number') {
        reject(id);
        return;
      }
      this.#calls.set(id, { resolve: resolve as (value: unknown) => void, reject, decode, sent: false });
      this.#classes.add(id, callClass);
    });
  }

  /**
   * A call that may take long. An abort is sent to the node, and rejects with the reason of the
   * signal.
   */
  longCall<T>(request: unknown[], decode: Decode<T>, signal: AbortSignal | undefined): Promise<T> {
    if (signal === undefined) return this.call(request, decode);
    if (signal.aborted) return Promise.reject(signal.reason as Error);
    return new Promise((resolve, reject) => {
      const onAbort = (): void => {
        if (this.#forget(request[0] as number)) this.#push([request[0], METHOD.cancel]);
        reject(signal.reason as Error);
      };
      signal.addEventListener('abort', onAbort, { once: true });
      this.call(request, decode)
        .finally(() => signal.removeEventListener('abort', onAbort))
        .then(resolve, reject);
    });
  }

  /** Returns the id, which `credit` and `cancel` take. Throws as `call` rejects. */
  stream(request: unknown[], sink: StreamSink): number {
    const id = this.#enter(request, 'stream');
    if (typeof id !== 'number') throw id;
    this.#streams.set(id, sink);
    return id;
  }

  credit(id: number, batches: number, bytes: number): void {
    if (this.#streams.has(id)) this.#push([id, METHOD.credit, batches, bytes]);
  }

  cancel(id: number): void {
    if (this.#streams.delete(id)) this.#push([id, METHOD.cancel]);
  }

  /** Throws for a malformed frame. */
  frame(frame: Uint8Array): void {
    const body = decodeFrame(ANSWERS, frame);
    const [revision, term] = body;
    if (typeof revision !== 'number' || typeof term !== 'number') throw malformed('head');
    this.revision = revision;
    this.term = term;
    for (let i = 2; i < body.length; i++) {
      const answer = body[i];
      if (!Array.isArray(answer)) throw malformed('answer');
      this.#answer(answer as unknown[], frame.length);
    }
  }

  /**
   * Ends all pending calls. The outcome of sent calls is unknown, and that of the others is none.
   */
  close(error: KvorumError): void {
    if (this.#closed !== null) return;
    this.#closed = error;
    this.#out = [];
    this.#outIds = [];
    const { code, message, cause, details } = error;
    const unknown = new KvorumError(code, message, { outcome: 'unknown', cause, details });
    const none = new KvorumError(code, message, { outcome: 'none', cause, details });
    for (const { reject, sent } of this.#calls.values()) reject(sent ? unknown : none);
    for (const sink of this.#streams.values()) sink.failed(none);
    this.#calls.clear();
    this.#streams.clear();
  }

  /** Queues a request with a new id. Returns the id, or the reason why the request is refused. */
  #enter(request: unknown[], callClass: CallClass): number | KvorumError {
    if (this.#closed !== null) return this.#closed;
    const isFull =
      callClass === 'stream'
        ? this.#streams.size >= MAX_STREAMS
        : this.#classes.count(callClass, this.#calls.size) >= this.maxInflight;
    if (isFull) {
      return new KvorumError('ERR_OVERLOADED', 'too many calls or streams of this connection are open');
    }
    const id = this.#freeId();
    request[0] = id;
    const encoded = encodeRequest(request);
    if (encoded instanceof KvorumError) return encoded;
    if (this.traceparent !== null) this.#push([this.#freeId(), METHOD.trace, id, this.traceparent]);
    this.#queue(id, encoded);
    // A full frame may have been sent meanwhile, which can close the connection.
    return this.#closed ?? id;
  }

  /** Returns false if the call was not open. */
  #forget(id: number): boolean {
    this.#classes.delete(id);
    return this.#calls.delete(id);
  }

  #freeId(): number {
    do {
      this.#next = this.#next === MAX_ID ? 1 : this.#next + 1;
    } while (this.#calls.has(this.#next) || this.#streams.has(this.#next));
    return this.#next;
  }

  /** Queues a message about another request. */
  #push(message: unknown[]): void {
    this.#queue(message[0] as number, pack(message));
  }

  #queue(id: number, request: Uint8Array): void {
    if (this.#outBytes + request.length > FRAME_BYTES) this.#flushNow();
    if (this.#closed !== null) return;
    this.#outBytes += request.length;
    this.#out.push(request);
    this.#outIds.push(id);
    if (this.#scheduled) return;
    this.#scheduled = true;
    // process.nextTick runs after all microtasks, so callers that one frame has answered share the
    // next frame.
    if (this.#options.soon === undefined) nextTick(this.#flush);
    else this.#options.soon(this.#flush);
  }

  #flushNow(): void {
    const requests = this.#out;
    const ids = this.#outIds;
    if (requests.length === 0 || this.#closed !== null) return;
    this.#out = [];
    this.#outIds = [];
    this.#outBytes = 0;
    if (this.#send(requests, ids)) return;
    // The queue of the link may still have room for the few bytes of renewals and releases.
    const isPriority = (id: number): boolean => this.#classes.isPriority(id);
    const priority = requests.filter((_, at) => isPriority(ids[at]!));
    const isSent =
      priority.length > 0 && priority.length < requests.length && this.#send(priority, ids.filter(isPriority));
    const error = new KvorumError('ERR_OVERLOADED', 'the node does not take requests as fast as they come');
    this.#refuse(isSent ? ids.filter((id) => !isPriority(id)) : ids, error);
  }

  #send(requests: readonly Uint8Array[], ids: readonly number[]): boolean {
    if (!this.#options.send(encodeRequests(requests))) return false;
    for (const id of ids) {
      const call = this.#calls.get(id);
      if (call !== undefined) call.sent = true;
    }
    return true;
  }

  #refuse(ids: readonly number[], error: KvorumError): void {
    for (const id of ids) {
      const call = this.#calls.get(id);
      this.#forget(id);
      call?.reject(error);
      const sink = this.#streams.get(id);
      this.#streams.delete(id);
      sink?.failed(error);
    }
  }

  #answer(answer: unknown[], frameBytes: number): void {
    const [id, kind] = answer;
    if (kind === ANSWER.item) {
      if (id === STATE_ID) return this.#options.state?.(answer);
      if (Array.isArray(id)) for (const one of id as unknown[]) this.#streams.get(one as number)?.item(answer);
      else this.#streams.get(id as number)?.item(answer);
      return;
    }
    if (!isId(id)) throw malformed('id');
    if (kind === ANSWER.result || kind === ANSWER.error) {
      const call = this.#calls.get(id);
      if (call !== undefined) {
        this.#forget(id);
        this.#settle(call, answer, frameBytes);
        return;
      }
    }
    // Answers to unknown ids are for calls that were given up.
    const sink = this.#streams.get(id);
    if (sink === undefined) return;
    if (kind === ANSWER.opened) return sink.opened(answer);
    this.#streams.delete(id);
    if (kind === ANSWER.error) sink.failed(this.#errorOf(answer));
    else if (kind === ANSWER.end) sink.ended();
    else throw malformed('kind of answer');
  }

  #errorOf(answer: unknown[]): KvorumError {
    const error = decodeError(answer, 2);
    this.#options.failed?.(error);
    return error;
  }

  #settle(call: Call, answer: unknown[], frameBytes: number): void {
    if (answer[1] === ANSWER.error) {
      call.reject(this.#errorOf(answer));
      return;
    }
    try {
      call.resolve(call.decode(answer, frameBytes));
    } catch (error) {
      call.reject(error as Error);
      throw error;
    }
  }
}

/**
 * Returns the bytes of a request, or the reason why it cannot be sent. The encoder writes more than
 * a node reads, such as a Date. The node would close the connection, with all other calls on it.
 * So a request that has an object is first decoded here, nested as in a frame.
 */
function encodeRequest(request: unknown[]): Uint8Array | KvorumError {
  let encoded: Uint8Array;
  try {
    const frame = pack([trimmed(request)]);
    const isFlat = request.every((field) => (Array.isArray(field) ? field.every(isScalar) : isScalar(field)));
    if (!isFlat || frame.length > MAX_REQUEST_ITEMS) unpack(frame, 0, MAX_REQUEST_ITEMS);
    encoded = frame.subarray(1);
  } catch (cause) {
    if (cause instanceof TooManyItems) return tooManyItems();
    const why = `an argument is no plain data, such as a Date or a cycle (${messageOf(cause)})`;
    return new KvorumError('ERR_INVALID_ARGUMENT', `this cannot be sent: ${why}`, { cause });
  }
  const length = SINGLE_HEAD_BYTES + encoded.length;
  if (length <= MAX_FRAME_BYTES) return encoded;
  const message = `a request of ${length} bytes, ${MAX_FRAME_BYTES} are allowed`;
  return new KvorumError('ERR_TOO_LARGE', message, { details: { limit: MAX_FRAME_BYTES } });
}

const SCALAR_TYPES: ReadonlySet<string> = new Set(['string', 'number', 'boolean', 'undefined']);

function isScalar(value: unknown): boolean {
  return value === null || SCALAR_TYPES.has(typeof value) || value instanceof Uint8Array;
}
