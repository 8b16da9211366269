/** Call on a stream of HTTP/2. */
import { constants, type IncomingHttpHeaders, type ServerHttp2Stream } from 'node:http2';
import type { Socket } from 'node:net';
import { setImmediate } from 'node:timers';

import type { BlockWriter } from '../../base/block-writer.ts';
import type { Pace, Sink } from '../../base/outflow.ts';
import { encode, encodeInParts } from '../codec.ts';
import { EtcdError } from '../errors.ts';
import { protobufOf } from '../long-message.ts';
import { ServerCall, tokenOf } from '../serving/server-call.ts';
import type { Endpoint, ServerState } from '../serving/server-state.ts';
import { FRAME_HEAD_BYTES, FrameReader } from './frame-reader.ts';
import { RESPONSE_HEADERS, trailersOf } from './metadata.ts';

/** Part of a connection that its calls use. */
export interface CallConnection {
  readonly server: ServerState;
  readonly socket: Socket;
  /** Notes that the client has sent something. */
  touch(): void;
  /** Counts the unread bytes of an ended call until its stream closes. */
  holdUnread(stream: ServerHttp2Stream, bytes: number): void;
  /** Counts a stream, or a call that only waits, until it closes. */
  holdLasting(stream: ServerHttp2Stream): void;
}

/** Limit of protobuf. Only one revision of a watch without fragments can exceed it. */
const MAX_MESSAGE_BYTES = 2 ** 31 - 1;

const WITH_TRAILERS = { waitForTrailers: true, sendDate: false };
const WITHOUT_BODY = { endStream: true, sendDate: false };

export class GrpcCall extends ServerCall {
  readonly #connection: CallConnection;
  readonly #stream: ServerHttp2Stream;

  constructor(
    connection: CallConnection,
    endpoint: Endpoint,
    stream: ServerHttp2Stream,
    headers: IncomingHttpHeaders,
    timeoutMs: number,
  ) {
    const { server, socket } = connection;
    const reader = new FrameReader(endpoint.request, endpoint.maxRequestBytes, endpoint.kind === 'twoWay');
    super(server, endpoint, { socket, headers, token: tokenOf(headers), message: null }, reader, timeoutMs);
    this.#connection = connection;
    this.#stream = stream;
    GrpcCall.#listen(stream, this);
  }

  /**
   * Only a full collection frees a stream of Node.js. So a closed stream must not lead to its call,
   * or the request and the response would stay in memory that long.
   */
  static #listen(stream: ServerHttp2Stream, call: GrpcCall | null): void {
    stream.on('data', (chunk: Buffer) => {
      if (call === null) return;
      call.#connection.touch();
      call.intake.onData(chunk);
    });
    stream.on('end', () => call?.intake.onInputEnd());
    stream.on('close', () => {
      call?.onGone();
      call = null;
    });
  }

  protected get sink(): Sink {
    return this.#stream;
  }

  protected writeOnly(response: object): void {
    const stream = this.#stream;
    if (isClosed(stream)) return;
    const frame = encode(this.endpoint.response, response, FRAME_HEAD_BYTES);
    withLength(frame, frame.length - FRAME_HEAD_BYTES);
    this.#connection.holdUnread(stream, frame.length);
    stream.respond(RESPONSE_HEADERS, WITH_TRAILERS);
    stream.on('wantTrailers', sendSuccess).end(frame);
  }

  protected encodeNext(response: object): Uint8Array[] {
    const parts = encodeInParts(this.endpoint.response, response, FRAME_HEAD_BYTES);
    const length = parts.reduce((sum, part) => sum + part.length, -FRAME_HEAD_BYTES);
    withLength(parts[0]!, length);
    return parts;
  }

  protected encodeLong(message: object, pace: Pace): AsyncIterable<readonly Uint8Array[]> {
    return protobufOf(this.endpoint.response, message, pace, (length) => {
      if (length <= MAX_MESSAGE_BYTES) return withLength(new Uint8Array(FRAME_HEAD_BYTES), length);
      throw new EtcdError('RESOURCE_EXHAUSTED', `kvorum: the response has ${length} bytes; watch with fragments`);
    });
  }

  protected beginResponses(): boolean {
    const stream = this.#stream;
    if (isClosed(stream)) return false;
    if (!stream.headersSent) stream.respond(RESPONSE_HEADERS, WITH_TRAILERS);
    return true;
  }

  protected writeEnd(error: EtcdError | null): void {
    const stream = this.#stream;
    if (isClosed(stream)) return;
    if (!stream.headersSent) {
      endWithoutResponse(stream, error);
    } else {
      // The outflow counts these bytes.
      if (stream.writableLength > 0) this.#connection.holdUnread(stream, 0);
      endWithStatus(stream, error);
    }
  }

  protected override onLasting(): void {
    if (!isClosed(this.#stream)) this.#connection.holdLasting(this.#stream);
  }

  /** On a slow link, a PING waits behind the response for longer than its time limit. */
  protected override onRead(): void {
    this.#connection.touch();
  }

  /** A destroyed stream never finishes: its socket may still be reading the blocks. */
  protected override recycleWhenSent(blocks: BlockWriter): void {
    const stream = this.#stream;
    if (blocks.length === 0 || isClosed(stream)) return;
    // The listener keeps all blocks, even if only the last bytes are unread. One range that the
    // budget has admitted must not overrun it, or the answers of other callers would be dropped.
    this.#connection.holdUnread(stream, Math.min(blocks.length, this.#connection.server.budget.capacity));
    stream.once('finish', () => blocks.recycle());
  }

  protected reset(): void {
    this.#stream.close(constants.NGHTTP2_CANCEL);
  }

  setPaused(isPaused: boolean): void {
    if (isPaused) this.#stream.pause();
    else this.#stream.resume();
  }
}

/** Writes the length of its message into the head of a frame. */
function withLength(frame: Uint8Array, length: number): Uint8Array {
  frame[1] = length >>> 24;
  frame[2] = length >>> 16;
  frame[3] = length >>> 8;
  frame[4] = length;
  return frame;
}

/** Ends a call that has sent nothing: its status goes into the headers. */
export function endWithoutResponse(stream: ServerHttp2Stream, error: EtcdError | null): void {
  stream.respond({ ...RESPONSE_HEADERS, ...trailersOf(error) }, WITHOUT_BODY);
  closeAfterResponse(stream);
}

/** Ends a call whose headers are sent; null: with success. */
function endWithStatus(stream: ServerHttp2Stream, error: EtcdError | null): void {
  stream.on('wantTrailers', () => sendStatus(stream, error)).end();
}

function sendStatus(stream: ServerHttp2Stream, error: EtcdError | null): void {
  stream.sendTrailers(trailersOf(error));
  closeAfterResponse(stream);
}

/** Listener that all unary calls share, so that a stream does not lead to its call. */
function sendSuccess(this: ServerHttp2Stream): void {
  sendStatus(this, null);
}

/** Closes a stream whose client may still send, once the end of the response is on its way. */
function closeAfterResponse(stream: ServerHttp2Stream): void {
  if (stream.readableEnded) return;
  stream.resume();
  // Node.js submits trailers in the next turn of the event loop, and a reset would overtake them.
  setImmediate(() => setImmediate(() => stream.close()));
}

export function isClosed(stream: ServerHttp2Stream): boolean {
  return stream.closed || stream.destroyed;
}
