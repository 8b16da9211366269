/**
 * Sends server-sent events (WHATWG HTML §9.2) over many connections. Each stream has at most one
 * socket buffer and one event in memory, because the next event is read only when the socket has
 * room. All streams share a heartbeat timer and a queue of streams with pending events. The queue
 * yields every few milliseconds, because the event loop also serves the heartbeats of Raft.
 */
import { Buffer } from 'node:buffer';
import type { IncomingMessage, ServerResponse } from 'node:http';
import { performance } from 'node:perf_hooks';
import { clearInterval, setImmediate, setInterval, setTimeout } from 'node:timers';

import type { Budget } from '../../base/budget.ts';
import { KvorumError } from '../../errors.ts';
import type { Logger } from '../../api/kvorum-node.ts';
import { Outflow, type Sink } from '../../base/outflow.ts';
import { problemOf, reportable } from '../problem.ts';
import { ChunkedSink, isChunked } from './chunked-sink.ts';

/** Source of the events of a stream. */
export interface EventSource {
  /** `take` has returned a piece of an event, and nothing else may be sent before the rest. */
  readonly isMidEvent?: boolean;
  /** Returns the next event, null if there is none now. An error ends the stream. */
  take(): Buffer | null;
  /** Calls `wake` once when there may be more events. Called after `take` has returned null. */
  onMore(wake: () => void): void;
  /** Returns an event to send with a heartbeat, null for none. */
  heartbeatEvent(): Buffer | null;
  close(): void;
}

export interface StreamLimits {
  readonly budget: Budget;
  readonly heartbeatMs: number;
  readonly stallMs: number;
  readonly logger: Logger | null;
}

/** Request that a stream answers. */
export interface StreamRequest {
  readonly requestId: string;
  /** False if the node would refuse the request now, because its token is not valid any more. */
  isAdmitted(): boolean;
  onStreamEnd(): void;
}

/** JSON permits these characters in a string, but Python's libraries end a line at them. */
const UNICODE_LINE_ENDS = /[\u0085\u2028\u2029]/gu;

const HEARTBEAT = Buffer.from(': alive\n\n');

/** Number of groups of streams. Their heartbeats are spread over the interval to avoid a stall. */
const SLOTS = 10;

/** Longest time for which streams occupy the event loop at once, ms. */
const TURN_MS = 4;

/** Maximum number of events of one stream before the next stream. */
const MAX_EVENTS_A_TURN = 64;

/** Time for the client to read the error event before its connection is closed, ms. */
const LINGER_MS = 1000;

/** The charset is opt-in, because programs compare the whole header (ADR 0091). */
export function eventStreamType(request: IncomingMessage): string {
  return isChunked(request) ? 'text/event-stream; charset=utf-8' : 'text/event-stream';
}

/** Returns the bytes of an event whose data is JSON, or of a piece of it. */
export function encodeEvent(text: string): Buffer {
  const bytes = Buffer.from(text);
  if (bytes.length === text.length) return bytes;
  const escaped = text.replaceAll(UNICODE_LINE_ENDS, (end) => `\\u${end.charCodeAt(0).toString(16).padStart(4, '0')}`);
  return escaped.length === text.length ? bytes : Buffer.from(escaped);
}

/** Returns the last event of a stream that fails with this problem document. */
export function errorEvent(problemJson: string): Buffer {
  return encodeEvent(`event: error\ndata: ${problemJson}\n\n`);
}

/** All event streams of a server. */
export class EventStreams {
  readonly limits: StreamLimits;
  readonly #slots: Set<EventStream>[] = Array.from({ length: SLOTS }, () => new Set());
  readonly #ready: EventStream[] = [];
  #next = 0;
  #turn = 0;
  #timer: NodeJS.Timeout | null = null;
  #scheduled = false;
  size = 0;

  constructor(limits: StreamLimits) {
    this.limits = limits;
  }

  add(stream: EventStream): void {
    stream.slot = this.#turn;
    this.#slots[this.#turn]!.add(stream);
    this.size++;
    this.#timer ??= setInterval(() => this.#beat(), Math.max(1, this.limits.heartbeatMs / SLOTS)).unref();
    stream.pump();
  }

  remove(stream: EventStream): void {
    if (!this.#slots[stream.slot]!.delete(stream)) return;
    this.size--;
    if (this.size > 0 || this.#timer === null) return;
    clearInterval(this.#timer);
    this.#timer = null;
  }

  /** Adds a stream to the queue. */
  ready(stream: EventStream): void {
    this.#ready.push(stream);
    if (this.#scheduled) return;
    this.#scheduled = true;
    setImmediate(() => this.#pump());
  }

  /** Ends all streams with an error event. */
  close(error: KvorumError): void {
    for (const slot of this.#slots) for (const stream of Array.from(slot)) stream.fail(error);
  }

  #pump(): void {
    this.#scheduled = false;
    const until = performance.now() + TURN_MS;
    // Streams that are added meanwhile wait for the next round.
    const round = this.#ready.length;
    while (this.#next < round) {
      this.#ready[this.#next++]!.pump();
      if (performance.now() >= until) break;
    }
    this.#ready.splice(0, this.#next);
    this.#next = 0;
    if (this.#ready.length === 0 || this.#scheduled) return;
    this.#scheduled = true;
    setImmediate(() => this.#pump());
  }

  #beat(): void {
    this.#turn = (this.#turn + 1) % SLOTS;
    for (const stream of Array.from(this.#slots[this.#turn]!)) stream.sendHeartbeat();
  }
}

/** Event stream of one client. */
export class EventStream {
  readonly #streams: EventStreams;
  readonly #response: ServerResponse;
  readonly #sink: Sink;
  readonly #outflow: Outflow;
  readonly #source: EventSource;
  readonly #request: StreamRequest;
  readonly #wake = (): void => this.#enqueue();
  /** Heartbeat group, set by EventStreams. */
  slot = 0;
  /** The stream is in the queue of streams with pending events. */
  #queued = false;
  #full = false;
  #ended = false;

  constructor(streams: EventStreams, response: ServerResponse, source: EventSource, request: StreamRequest) {
    this.#streams = streams;
    this.#response = response;
    this.#source = source;
    this.#request = request;
    this.#sink = isChunked(response.req) ? new ChunkedSink(response) : response;
    this.#outflow = new Outflow(streams.limits.budget, this.#sink, () => this.#drained());
    response.req.socket.setMaxListeners(0).once('close', () => this.#outflow.close());
    response.on('close', () => this.#close());
    // The response of a pipelined request does not learn that its socket has closed.
    response.req.on('close', () => response.req.socket.destroyed && this.#close());
    // The time-out is set only while the buffer is full. Node.js restarts it when the client reads.
    response.on('timeout', () => this.#stalled());
  }

  /** Sends events as long as there are any and the socket has room. */
  pump(): void {
    this.#queued = false;
    if (this.#ended || this.#full) return;
    this.#sink.cork();
    let failure: { readonly thrown: unknown } | null = null;
    try {
      this.#send();
    } catch (thrown) {
      failure = { thrown };
    }
    this.#sink.uncork();
    if (failure !== null) this.fail(failure.thrown);
  }

  #send(): void {
    for (let events = 0; events < MAX_EVENTS_A_TURN; events++) {
      const event = this.#source.take();
      if (event === null) {
        this.#source.onMore(this.#wake);
        return;
      }
      this.#write(event);
      if (this.#full) return;
    }
    this.#enqueue();
  }

  /** Ends the stream instead if its token is not valid any more. */
  sendHeartbeat(): void {
    if (this.#ended) return;
    try {
      if (!this.#request.isAdmitted()) {
        throw new KvorumError('ERR_UNAUTHENTICATED', 'the token of this stream is not valid any more');
      }
      // A full stream needs no heartbeat: events are waiting, and it has a time-out.
      if (this.#full || this.#source.isMidEvent === true) return;
      const event = this.#source.heartbeatEvent();
      this.#write(event === null ? HEARTBEAT : Buffer.concat([HEARTBEAT, event]));
    } catch (error) {
      this.fail(error);
    }
  }

  /** Sends an error event, and ends the stream. */
  fail(thrown: unknown): void {
    if (this.#ended) return;
    const error = reportable(thrown, false);
    const { requestId } = this.#request;
    if (error.code === 'ERR_INTERNAL') {
      this.#streams.limits.logger?.error({ err: thrown, requestId }, 'event stream failed with an internal error');
    }
    this.#close();
    const response = this.#response;
    const { socket } = response;
    // Half an event must not look like an orderly end, so it gets no last chunk. The client learns
    // of a lasting error when it continues.
    if (this.#source.isMidEvent === true && this.#sink !== response && socket !== null) socket.end();
    else response.end(this.#source.isMidEvent === true ? undefined : errorEvent(problemOf(error, requestId).json));
    // Frees the connection of a client that neither reads nor closes.
    if (socket !== null) setTimeout(() => socket.destroy(), LINGER_MS).unref();
  }

  #write(event: Buffer): void {
    if (this.#outflow.write(event)) return;
    this.#full = true;
    this.#response.socket?.setTimeout(this.#streams.limits.stallMs);
  }

  #drained(): void {
    if (this.#ended) return;
    this.#full = false;
    // Heartbeats keep the connection alive, so it needs no time-out.
    this.#response.socket?.setTimeout(0);
    this.#enqueue();
  }

  #enqueue(): void {
    if (this.#ended || this.#queued) return;
    this.#queued = true;
    this.#streams.ready(this);
  }

  #stalled(): void {
    if (!this.#full) return;
    const { stallMs } = this.#streams.limits;
    this.fail(new KvorumError('ERR_OVERLOADED', `the client did not read for ${stallMs} ms while events were waiting`));
  }

  #close(): void {
    if (this.#ended) return;
    this.#ended = true;
    this.#streams.remove(this);
    this.#source.close();
    this.#request.onStreamEnd();
  }
}
