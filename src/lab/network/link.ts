/**
 * Link is a TCP proxy with a port of its own for one caller and one server, such as an instance and
 * a node. It can be cut and slowed. It also reads along, so that a fault can be aimed at a request
 * or an answer of HTTP/1.1. On the link to a backend, which may speak any protocol, a request is
 * all that the caller has sent since the last answer.
 */
import { once } from 'node:events';
import net, { type AddressInfo, type Socket } from 'node:net';

import type { Chance, LinkShape } from '../types.ts';
import { relay, type Pipe } from './pipe.ts';

/** Enough for the head of a message, and the ids at the start of its body. */
const READ_BYTES = 4096;
const REQUEST_LINE = /^([A-Z]{3,7}) (\/[^ ?]*)(\S*) HTTP\/1\./u;
const STATUS_LINE = /^HTTP\/1\.\d ([2-5]\d\d)/mu;

/** A request with its answer, as far as they have arrived. */
export interface Exchange {
  readonly link: Link;
  readonly method: string;
  /** Without the query, and percent-encoded: a slash in a name is `%2F`. */
  readonly path: string;
  /** The first bytes of each, head included. */
  request: string;
  answer: string;
  /** Null before the answer. */
  status: number | null;
  /** Breaks the connection, so that the bytes which have just arrived are lost. */
  drop(): void;
}

/** Called when an exchange has grown, before the new bytes are passed on. */
export type Tap = (exchange: Exchange) => void;

/** Called before the first bytes of an answer are passed on. `previous`: the request before. */
export type RawTap = (request: string, previous: string, drop: () => void) => void;

export interface LinkState {
  /** Holds back the bytes to the server, and those to the caller. */
  readonly blocksRequests: boolean;
  readonly blocksAnswers: boolean;
  readonly shape: LinkShape | null;
}

export interface LinkOptions {
  /** Names of the caller and the server. */
  readonly from: string;
  readonly to: string;
  /** Port of the server. */
  readonly port: number;
  /** Loopback address of the server, and of the link. Default 127.0.0.1. */
  readonly host?: string;
  readonly chance: Chance;
  /** Readers of HTTP, or one reader of any protocol. */
  readonly taps: ReadonlySet<Tap> | RawTap;
}

export class Link {
  readonly from: string;
  readonly to: string;
  /** Whether the caller has ever connected. */
  wasUsed = false;
  readonly #options: LinkOptions;
  readonly #server = net.createServer({ allowHalfOpen: true, pauseOnConnect: true, noDelay: true });
  readonly #sockets = new Set<Socket>();
  readonly #connections = new Set<readonly [Pipe, Pipe]>();
  #state: LinkState = { blocksRequests: false, blocksAnswers: false, shape: null };

  private constructor(options: LinkOptions) {
    this.from = options.from;
    this.to = options.to;
    this.#options = options;
    this.#server.on('connection', (socket) => this.#accept(socket));
  }

  static async open(options: LinkOptions): Promise<Link> {
    const link = new Link(options);
    await once(link.#server.listen(0, options.host ?? '127.0.0.1'), 'listening');
    return link;
  }

  /** Port for the caller. */
  get port(): number {
    return (this.#server.address() as AddressInfo).port;
  }

  /** Address for the caller of a node or an instance. */
  get url(): string {
    return `http://127.0.0.1:${this.port}`;
  }

  set(change: Partial<LinkState>): void {
    this.#state = { ...this.#state, ...change };
    for (const pipes of this.#connections) this.#treat(pipes);
  }

  close(): void {
    this.#server.close();
    for (const socket of this.#sockets) socket.destroy();
  }

  #accept(socket: Socket): void {
    const { host, port, chance, taps } = this.#options;
    this.wasUsed = true;
    socket.on('error', () => undefined);
    const joined = (pipes: readonly [Pipe, Pipe]): (() => void) => {
      this.#connections.add(pipes);
      this.#treat(pipes);
      return () => this.#connections.delete(pipes);
    };
    const onward = relay(socket, port, chance, joined, host);
    for (const each of [socket, onward]) this.#sockets.add(each.once('close', () => this.#sockets.delete(each)));
    const drop = (): void => {
      socket.destroy();
      onward.destroy();
    };
    // The pipes listen only after the connect, so these listeners get each chunk before them.
    if (typeof taps === 'function') readRaw(socket, onward, taps, drop);
    else this.#readHttp(socket, onward, taps, drop);
  }

  #readHttp(socket: Socket, onward: Socket, taps: ReadonlySet<Tap>, drop: () => void): void {
    let exchange: Exchange | null = null;
    socket.on('data', (bytes: Buffer) => {
      const text = bytes.toString('latin1', 0, READ_BYTES);
      const [, method, sent = '', query = ''] = REQUEST_LINE.exec(text) ?? [];
      if (method !== undefined) {
        const path = query.includes('nameEncoding=tilde') ? sent.replaceAll('~1', '%2F').replaceAll('~0', '~') : sent;
        exchange = { link: this, method, path, request: '', answer: '', status: null, drop };
      }
      if (exchange === null || exchange.request.length >= READ_BYTES) return;
      exchange.request += text;
      for (const tap of taps) tap(exchange);
    });
    onward.on('data', (bytes: Buffer) => {
      if (exchange === null || exchange.answer.length >= READ_BYTES) return;
      exchange.answer += bytes.toString('latin1', 0, READ_BYTES);
      exchange.status ??= Number(STATUS_LINE.exec(exchange.answer)?.[1]) || null;
      if (exchange.status !== null) for (const tap of taps) tap(exchange);
    });
  }

  #treat([there, back]: readonly [Pipe, Pipe]): void {
    there.set(this.#state.blocksRequests, this.#state.shape);
    back.set(this.#state.blocksAnswers, this.#state.shape);
  }
}

function readRaw(socket: Socket, onward: Socket, tap: RawTap, drop: () => void): void {
  let [request, previous] = ['', ''];
  socket.on('data', (bytes: Buffer) => (request += bytes.toString('latin1', 0, READ_BYTES - request.length)));
  onward.on('data', () => {
    if (request === '') return;
    tap(request, previous, drop);
    [request, previous] = ['', request];
  });
}
