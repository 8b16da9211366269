/** Call on a stream of HTTP/2. */
import { Buffer } from 'node:buffer';
import { constants, type IncomingHttpHeaders, type ServerHttp2Stream } from 'node:http2';
import type { Socket } from 'node:net';

import { encode } from '../codec.ts';
import { EtcdError } from '../errors.ts';
import type { LongRange } from '../long-range.ts';
import { ServerCall } from '../serving/server-call.ts';
import type { Endpoint, ServerState } from '../serving/server-state.ts';
import { tokenOf } from '../serving/token.ts';
import { FRAME_HEAD_BYTES, FrameReader } from './frame-reader.ts';
import { RESPONSE_HEADERS, trailersOf } from './metadata.ts';

/** Part of a connection that its calls use. */
export interface CallConnection {
  readonly server: ServerState;
  readonly socket: Socket;
  /** Notes that the client has sent something. */
  touch(): void;
  /** Counts the unread bytes of an ended call until its stream closes. False at the limit. */
  holdUnread(stream: ServerHttp2Stream, bytes: number): boolean;
  /** Counts a stream, or a call that only waits, until it closes. */
  holdLasting(stream: ServerHttp2Stream): void;
}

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
    stream.on('data', (chunk: Buffer) => {
      connection.touch();
      this.onData(chunk);
    });
    stream.on('end', () => this.onInputEnd());
    stream.on('close', () => this.onGone());
    if (endpoint.kind !== 'unary') stream.on('drain', () => this.onDrain());
  }

  /** In protobuf, messages in a row are one message with all their fields. */
  protected async encodeLong(response: LongRange): Promise<Uint8Array> {
    const parts = await response.mapParts((kvs) => encode('RangeResponse', { kvs }), this.signal);
    return withLength(Buffer.concat([encode('RangeResponse', response.rest, FRAME_HEAD_BYTES), ...parts]));
  }

  protected writeOnly(response: object): void {
    const stream = this.#stream;
    if (isClosed(stream)) return;
    const frame = response instanceof Uint8Array ? response : this.#frame(response);
    if (!this.#connection.holdUnread(stream, frame.length)) {
      throw new EtcdError('RESOURCE_EXHAUSTED', 'kvorum: this connection has too many unread responses');
    }
    stream.respond(RESPONSE_HEADERS, WITH_TRAILERS);
    stream.on('wantTrailers', sendSuccess);
    stream.end(frame);
  }

  protected writeNext(response: object): boolean {
    const stream = this.#stream;
    if (isClosed(stream)) return true;
    const frame = this.#frame(response);
    if (!stream.headersSent) stream.respond(RESPONSE_HEADERS, WITH_TRAILERS);
    return stream.write(frame);
  }

  protected writeEnd(error: EtcdError | null): void {
    const stream = this.#stream;
    if (isClosed(stream)) return;
    if (!stream.headersSent) {
      endWithoutResponse(stream, error);
    } else if (stream.writableLength > 0 && !this.#connection.holdUnread(stream, stream.writableLength)) {
      this.reset();
    } else {
      stream.on('wantTrailers', () => sendTrailers(stream, error));
      stream.end();
    }
  }

  protected override onLasting(): void {
    if (!isClosed(this.#stream)) this.#connection.holdLasting(this.#stream);
  }

  protected reset(): void {
    this.#stream.close(constants.NGHTTP2_CANCEL);
  }

  protected setPaused(isPaused: boolean): void {
    if (isPaused) this.#stream.pause();
    else this.#stream.resume();
  }

  #frame(response: object): Uint8Array {
    return withLength(encode(this.endpoint.response, response, FRAME_HEAD_BYTES));
  }
}

/** Writes the length of its message into the head of a frame. */
function withLength(frame: Uint8Array): Uint8Array {
  const length = frame.length - FRAME_HEAD_BYTES;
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

function sendSuccess(this: ServerHttp2Stream): void {
  sendTrailers(this, null);
}

function sendTrailers(stream: ServerHttp2Stream, error: EtcdError | null): void {
  stream.sendTrailers(trailersOf(error));
  closeAfterResponse(stream);
}
