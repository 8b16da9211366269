/** HTTP/2 connection of a gRPC client: its limits, its liveness, and the start of its calls. */
import { constants, performServerHandshake } from 'node:http2';
import type { IncomingHttpHeaders, ServerHttp2Session, ServerHttp2Stream, ServerOptions } from 'node:http2';
import type { Socket } from 'node:net';
import { performance } from 'node:perf_hooks';

import { SMALL_ANSWER_BYTES, type Hold } from '../../budget.ts';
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

const SESSION_OPTIONS: ServerOptions = {
  settings: { maxConcurrentStreams: MAX_STREAMS, maxHeaderListSize: 16 * 1024, headerTableSize: 4096 },
  maxDeflateDynamicTableSize: 4096,
  // A client may cancel all its streams at once, and 200 more each second.
  streamResetBurst: MAX_STREAMS,
  streamResetRate: 200,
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
  #isRaisingLimit = false;
  /** The client has sent something since the last check. */
  #isTouched = false;
  #silentSince = performance.now();
  #pingedAt: number | null = null;

  constructor(
    server: ServerState,
    endpoints: ReadonlyMap<string, Endpoint>,
    socket: Socket,
    smallUnread: Set<ServerHttp2Stream>,
  ) {
    this.#smallUnread = smallUnread;
    this.server = server;
    this.socket = socket;
    this.#hold = server.budget.hold(0);
    this.#endpoints = endpoints;
    const session = performServerHandshake(socket, SESSION_OPTIONS);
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
   */
  #raiseStreamLimit(): void {
    if (this.#isRaisingLimit || this.#lastingCalls + MAX_STREAMS / 2 <= this.#streamLimit) return;
    if (this.#session.closed || this.#session.destroyed) return;
    this.#isRaisingLimit = true;
    this.#streamLimit = this.#lastingCalls + MAX_STREAMS;
    this.#session.settings({ maxConcurrentStreams: this.#streamLimit }, () => {
      this.#isRaisingLimit = false;
      this.#raiseStreamLimit();
    });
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

  #takeStream(stream: ServerHttp2Stream, headers: IncomingHttpHeaders): void {
    this.touch();
    stream.on('error', ignore);
    if (isClosed(stream)) return;
    if (headers[':method'] !== 'POST' || !isGrpcType(headers['content-type'])) {
      refuseOtherProtocol(stream);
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

/** Answers a request that is not gRPC. Clients that know the code repeat it over HTTP/1.1. */
function refuseOtherProtocol(stream: ServerHttp2Stream): void {
  stream.close(constants.NGHTTP2_HTTP_1_1_REQUIRED);
}

/** A stream closes after an error, which ends its call. */
function ignore(): void {}
