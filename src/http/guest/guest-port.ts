/** Shares the port of the HTTP server with a guest, which is loaded for its first client. */
import type { IncomingMessage, Server, ServerResponse } from 'node:http';
import type { Socket } from 'node:net';

import type { ApiGate, Guest, GuestOptions } from '../../api/api-gate.ts';
import { answerClientError } from '../client-error.ts';
import { connectionOf } from '../connection.ts';
import { headersTimeoutOf } from '../options.ts';
import type { ServerContext } from '../server-context.ts';
import { createGate } from './gate.ts';
import { Splitter } from './splitter.ts';
import { StreamSocket } from './stream-socket.ts';

const TIMED_OUT = Object.assign(new Error('no request has arrived'), { code: 'ERR_HTTP_REQUEST_TIMEOUT' });

export class GuestPort {
  readonly #context: ServerContext;
  readonly #options: GuestOptions;
  readonly #splitter: Splitter;
  readonly #serveStream: ApiGate['serveStream'];
  /** Connections that speak HTTP/2. */
  readonly #sockets = new Set<Socket>();
  #loading: Promise<Guest> | null = null;
  #guest: Guest | null = null;

  /** Takes the place of the handler with which `server` takes connections. */
  constructor(server: Server, context: ServerContext, options: GuestOptions) {
    this.#context = context;
    this.#options = options;
    const [serveHttp] = server.listeners('connection') as [(this: Server, socket: Socket) => void];
    server.off('connection', serveHttp);
    this.#serveStream = (stream, headers, carrier) => {
      const socket = new StreamSocket(stream, headers, carrier).asSocket();
      if (context.limiter.connections.add(socket)) serveHttp.call(server, socket);
    };
    this.#splitter = new Splitter(
      {
        http1: (socket, first) => {
          serveHttp.call(server, socket);
          socket.emit('data', first);
        },
        http2: (socket) => this.#accept(socket),
        timedOut: (socket) => answerClientError(context, TIMED_OUT, socket),
      },
      headersTimeoutOf(context.options),
    );
  }

  hasPath(path: string): boolean {
    return this.#options.hasPath(path);
  }

  /** Passes a new connection to the HTTP server or to the guest. */
  take(socket: Socket): void {
    this.#splitter.split(socket);
  }

  /** Passes an HTTP/1.1 request to the guest. */
  answer(request: IncomingMessage, response: ServerResponse): void {
    connectionOf(request.socket).last = response;
    if (this.#context.limiter.closing) response.shouldKeepAlive = false;
    this.#withGuest(request.socket, (guest) => guest.answer(request, response));
  }

  stopAccepting(): void {
    this.#guest?.stopAccepting();
  }

  closeIdleConnections(): void {
    this.#splitter.close();
  }

  closeAllConnections(): void {
    this.#splitter.close();
    for (const socket of this.#sockets) socket.destroy();
  }

  #accept(socket: Socket): void {
    this.#sockets.add(socket);
    socket.once('close', () => this.#sockets.delete(socket));
    // Otherwise the session stays when its client closes.
    socket.allowHalfOpen = false;
    this.#withGuest(socket, (guest) => {
      // A client without a connection sends its calls to another node, writes included.
      if (this.#context.limiter.closing) socket.destroy();
      else guest.accept(socket);
    });
  }

  #withGuest(socket: Socket, use: (guest: Guest) => void): void {
    if (this.#guest !== null) {
      use(this.#guest);
      return;
    }
    this.#loading ??= this.#options.load(createGate(this.#context, this.#serveStream));
    this.#loading
      .then((guest) => {
        this.#guest = guest;
        if (!socket.destroyed) use(guest);
      })
      .catch((error: unknown) => {
        this.#context.logger?.error({ err: error }, 'loading the etcd API failed');
        socket.destroy();
      });
  }
}
