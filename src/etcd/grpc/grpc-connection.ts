/** HTTP/2 connection: its limits, its liveness, and the start of its calls. */
import { constants, performServerHandshake } from 'node:http2';
import type { IncomingHttpHeaders, ServerHttp2Session, ServerHttp2Stream, ServerOptions } from 'node:http2';
import type { Socket } from 'node:net';
import { performance } from 'node:perf_hooks';
import type { Duplex } from 'node:stream';
import { setImmediate } from 'node:timers';

import { headerBytesOf } from '../../api/api-gate.ts';
import { SMALL_ANSWER_BYTES, type Hold } from '../../base/budget.ts';
import { EtcdError } from '../errors.ts';
import { METHODS, type MethodName } from '../methods.ts';
import type { Endpoint, ServerState, Supervised } from '../serving/server-state.ts';
import { endWithoutResponse, GrpcCall, isClosed, type CallConnection } from './grpc-call.ts';
import { isGrpcType, parseTimeout } from './metadata.ts';

/** Limits the calls of a connection, beside its streams and the calls that only wait. */
export const MAX_STREAMS = 1000;

/**
 * Limits the small responses that the clients of all connections have not read. A client needs no
 * permission for them, and each keeps its stream in memory. The oldest is dropped first.
 */
const MAX_SMALL_UNREAD = 16_384;

/** Limits the headers of a call, which a stream keeps as long as it lasts. */
const MAX_METADATA_BYTES = 16 * 1024;

/** The types of Node.js lack the last option. */
const SESSION_OPTIONS: ServerOptions & { readonly maxOutstandingSettings: number } = {
  maxDeflateDynamicTableSize: 4096,
  // A reset is the regular end of many streams. So no rate limits resets, but `#countStream` does.
  streamResetBurst: 2 ** 32 - 1,
  streamResetRate: 2 ** 32 - 1,
  // A client may replace all its calls at once, and keeps its connection: see `#raiseStreamLimit`.
  maxSessionRejectedStreams: MAX_STREAMS,
  // The limit rises once for each 250 calls that last, without a wait for the acknowledgement.
  maxOutstandingSettings: 1000,
  // In MB. It also counts unsent responses, and the default of 10 would refuse calls during one
  // large range. The budget of the node limits the responses.
  maxSessionMemory: 1024 * 1024,
};

/** Flow control window of a connection. At the default, 64 KiB, a large put delays all calls. */
const WINDOW_BYTES = 1024 * 1024;

const PING_AFTER_MS = 120_000;
const PING_TIMEOUT_MS = 20_000;

/** Returns the endpoints of gRPC by their paths. */
export function grpcEndpoints(server: ServerState): ReadonlyMap<string, Endpoint> {
  return new Map(
    Object.entries(METHODS).map(([name, spec]) => {
      const path = `/${spec.service}/${name}`;
      return [path, server.endpoint(name as MethodName, spec, path)];
    }),
  );
}

export class GrpcConnection implements CallConnection, Supervised {
  readonly server: ServerState;
  readonly socket: Socket;
  readonly #endpoints: ReadonlyMap<string, Endpoint>;
  readonly #session: ServerHttp2Session;
  /** Streams of ended calls with unread bytes, and when their calls ended. */
  readonly #unread = new Map<ServerHttp2Stream, number>();
  #unreadBytes = 0;
  readonly #hold: Hold;
  /** Streams of all connections with a small unread response, oldest first. */
  readonly #smallUnread: Set<ServerHttp2Stream>;
  /** Streams and calls that only wait. */
  #lastingCalls = 0;
  #streamLimit = MAX_STREAMS;
  /** Streams that have begun in this turn of the event loop. */
  #newStreams = 0;
  /** The client has sent something since the last check. */
  #isTouched = false;
  #silentSince = performance.now();
  #pingedAt: number | null = null;

  /** `bytes`: the socket, or a filter around it. */
  constructor(
    server: ServerState,
    endpoints: ReadonlyMap<string, Endpoint>,
    socket: Socket,
    bytes: Duplex,
    smallUnread: Set<ServerHttp2Stream>,
  ) {
    this.#smallUnread = smallUnread;
    this.server = server;
    this.socket = socket;
    this.#hold = server.budget.hold(0);
    this.#endpoints = endpoints;
    const settings = { maxConcurrentStreams: MAX_STREAMS, maxHeaderListSize: server.gate.maxHeaderBytes };
    const session = performServerHandshake(bytes, { ...SESSION_OPTIONS, settings });
    this.#session = session;
    session.setLocalWindowSize(WINDOW_BYTES);
    session.on('stream', (stream, headers) => this.#takeStream(stream, headers));
    session.on('error', (error: Error) => {
      server.gate.logger?.debug({ address: socket.remoteAddress, error: error.message }, 'HTTP/2 connection failed');
    });
    socket.once('close', () => server.forget(this));
  }

  touch(): void {
    this.#isTouched = true;
  }

  holdUnread(stream: ServerHttp2Stream, bytes: number): void {
    if (bytes <= SMALL_ANSWER_BYTES) this.#addSmall(stream);
    this.#hold.resize((this.#unreadBytes += bytes));
    this.#unread.set(stream, performance.now());
    stream.once('close', () => {
      this.#hold.resize((this.#unreadBytes -= bytes));
      this.#unread.delete(stream);
      this.#smallUnread.delete(stream);
    });
  }

  holdLasting(stream: ServerHttp2Stream): void {
    this.#lastingCalls++;
    stream.once('close', () => this.#lastingCalls--);
    this.#raiseStreamLimit();
  }

  /**
   * A client holds its calls back at the limit of HTTP/2. So the limit grows with the calls that
   * last: else a thousand candidates would keep the leader on their connection from resigning.
   *
   * Node.js counts a stream that was reset until the next turn of the event loop. So each of these
   * calls gets two places, and a client can replace all of them at once.
   */
  #raiseStreamLimit(): void {
    if (2 * this.#lastingCalls + MAX_STREAMS / 2 <= this.#streamLimit) return;
    if (this.#session.closed || this.#session.destroyed) return;
    this.#streamLimit = 2 * this.#lastingCalls + MAX_STREAMS;
    this.#session.settings({ maxConcurrentStreams: this.#streamLimit });
  }

  #addSmall(stream: ServerHttp2Stream): void {
    const streams = this.#smallUnread.add(stream);
    if (streams.size <= MAX_SMALL_UNREAD) return;
    const [oldest] = streams;
    streams.delete(oldest!);
    oldest!.close(constants.NGHTTP2_CANCEL);
  }

  checkLimits(now: number): void {
    const { gate, options } = this.server;
    for (const [stream, endedAt] of this.#unread) {
      if (now - endedAt > gate.timing.stallMs) stream.close(constants.NGHTTP2_CANCEL);
    }
    if (this.#isTouched) {
      this.#isTouched = false;
      this.#silentSince = now;
      this.#pingedAt = null;
    } else if (this.#pingedAt !== null) {
      if (now - this.#pingedAt >= (options.pingTimeoutMs ?? PING_TIMEOUT_MS)) this.socket.destroy();
    } else if (now - this.#silentSince >= (options.pingAfterMs ?? PING_AFTER_MS)) {
      this.#pingedAt = now;
      this.#ping();
    }
  }

  /** Sends GOAWAY, so that the client sends its next calls to another node. */
  stopAccepting(): void {
    this.#session.close();
  }

  #ping(): void {
    if (this.#session.destroyed) return;
    this.#session.ping((error) => {
      if (error === null) this.touch();
    });
  }

  /**
   * Limits the work of one turn. Only a client that resets its streams before any answer can begin
   * so many. Its open streams go on, and it makes further calls on a new connection.
   */
  #countStream(): void {
    if (this.#newStreams++ === 0) setImmediate(() => (this.#newStreams = 0));
    if (this.#newStreams > this.#streamLimit + MAX_STREAMS) this.stopAccepting();
  }

  #takeStream(stream: ServerHttp2Stream, headers: IncomingHttpHeaders): void {
    this.touch();
    stream.on('error', ignore);
    this.#countStream();
    if (isClosed(stream)) return;
    if (headers[':method'] !== 'POST' || !isGrpcType(headers['content-type'])) {
      // A proxy sends the requests of many clients on one connection, and some of them last.
      this.holdLasting(stream);
      this.server.gate.serveStream(stream, headers, this);
      return;
    }
    const path = headers[':path'] ?? '';
    const endpoint = this.#endpoints.get(path);
    const timeoutMs = parseTimeout(headers['grpc-timeout']);
    const encoding = headers['grpc-encoding'] ?? 'identity';
    if (endpoint === undefined) {
      endWithoutResponse(stream, unknownPath(path));
    } else if (Number.isNaN(timeoutMs)) {
      stream.close(constants.NGHTTP2_PROTOCOL_ERROR);
    } else if (headerBytesOf(headers) > MAX_METADATA_BYTES) {
      stream.close(constants.NGHTTP2_ENHANCE_YOUR_CALM);
    } else if (encoding !== 'identity') {
      const message = `grpc: Decompressor is not installed for grpc-encoding ${JSON.stringify(encoding)}`;
      endWithoutResponse(stream, new EtcdError('UNIMPLEMENTED', message));
    } else {
      new GrpcCall(this, endpoint, stream, headers, timeoutMs).begin();
    }
  }
}

function unknownPath(path: string): EtcdError {
  const [, service = '', method = ''] = path.split('/');
  const isKnown = Object.values(METHODS).some((spec) => spec.service === service);
  const message = isKnown ? `unknown method ${method} for service ${service}` : `unknown service ${service}`;
  return new EtcdError('UNIMPLEMENTED', message);
}

/** A stream closes after an error, which ends its call. */
function ignore(): void {}
