/**
 * StreamSocket presents a stream of HTTP/2 to the HTTP server as a connection with one request. So
 * each route, limit and time-out of HTTP/1.1 holds for HTTP/2 too, without a second implementation.
 *
 * The request is written as HTTP/1.0. The body of its response is then never chunked. The body is
 * complete when the server ends the connection, and broken off when the server destroys it.
 */
import { Buffer } from 'node:buffer';
import { constants, type IncomingHttpHeaders, type ServerHttp2Stream } from 'node:http2';
import type { Socket } from 'node:net';
import { Duplex } from 'node:stream';

import type { Carrier } from '../../api/api-gate.ts';
import { connectionOf } from '../connection.ts';

const END_OF_HEAD = '\r\n\r\n';

/** Headers that concern one connection only. */
const HOP_BY_HOP: ReadonlySet<string> = new Set(['connection', 'keep-alive', 'te', 'transfer-encoding', 'upgrade']);

export class StreamSocket extends Duplex {
  readonly remoteAddress: string | undefined;
  readonly encrypted: boolean;
  readonly #stream: ServerHttp2Stream;
  readonly #carrier: Carrier;

  /** Node.js lets no header of HTTP/2 have a line break. */
  constructor(stream: ServerHttp2Stream, headers: IncomingHttpHeaders, carrier: Carrier) {
    super();
    this.remoteAddress = carrier.socket.remoteAddress;
    this.encrypted = 'encrypted' in carrier.socket;
    this.#carrier = carrier;
    this.#stream = stream;
    const shared = connectionOf(carrier.socket);
    connectionOf(this.asSocket()).certified = shared.certified;
    shared.calls++;
    shared.wasUsed = true;
    stream.once('close', () => {
      shared.calls--;
      this.destroy();
    });
    stream.on('timeout', () => this.emit('timeout'));
    if (headers.expect?.toLowerCase() === '100-continue') stream.additionalHeaders({ ':status': 100 });
    this.#readRequest(headers);
  }

  /** The HTTP server takes any duplex stream as a connection. */
  asSocket(): Socket {
    return this as Duplex as Socket;
  }

  setTimeout(timeoutMs: number): this {
    this.#stream.setTimeout(timeoutMs);
    return this;
  }

  /** The connection of the stream is probed with PING frames. */
  setKeepAlive(): this {
    return this;
  }

  override _read(): void {
    this.#stream.resume();
  }

  /** A write ends when the stream has sent it. So the budget counts the bytes until then. */
  override _writev(chunks: readonly { readonly chunk: Buffer }[], done: () => void): void {
    const stream = this.#stream;
    // The end of this socket follows.
    if (stream.closed || stream.destroyed) return;
    const parts = chunks.map(({ chunk }) => chunk);
    if (!stream.headersSent) parts[0] = this.#respond(parts[0]!);
    // A response such as 304 ends with its head.
    if (stream.writableEnded) return done();
    const last = parts.pop()!;
    stream.cork();
    for (const part of parts) stream.write(part);
    const hasRoom = stream.write(last, () => {
      // On a slow link, a PING waits behind the response for longer than its time limit.
      if (!hasRoom) this.#carrier.touch();
      done();
    });
    stream.uncork();
  }

  override _final(done: () => void): void {
    if (this.#stream.headersSent) this.#stream.end();
    else this.destroy();
    done();
  }

  override _destroy(error: Error | null, done: (error: Error | null) => void): void {
    // Unlike `close`, this sends no end of the body before the reset.
    if (!this.#stream.closed) this.#stream.destroy(new Error('the response was broken off'));
    done(error);
  }

  #readRequest(headers: IncomingHttpHeaders): void {
    const stream = this.#stream;
    const isChunked = !stream.endAfterHeaders && headers['content-length'] === undefined;
    const lines = [`${headers[':method']} ${headers[':path']} HTTP/1.0`];
    for (const [name, value] of Object.entries({ ...headers, host: headers[':authority'] ?? headers.host })) {
      if (name.startsWith(':') || HOP_BY_HOP.has(name)) continue;
      for (const each of [value ?? []].flat()) lines.push(`${name}: ${each}`);
    }
    if (isChunked) lines.push('transfer-encoding: chunked');
    this.push(lines.join('\r\n') + END_OF_HEAD, 'latin1');
    const forward = (bytes: Buffer): void => {
      if (!this.push(isChunked ? chunkOf(bytes) : bytes)) stream.pause();
    };
    stream.on('data', (bytes: Buffer) => bytes.length > 0 && forward(bytes));
    // A stream that its client resets ends too, and its body is not complete then.
    stream.on('end', () => isChunked && !stream.aborted && forward(Buffer.alloc(0)));
  }

  /** Sends the head of the response, which Node.js writes in one piece. Returns the rest. */
  #respond(bytes: Buffer): Buffer {
    const end = bytes.indexOf(END_OF_HEAD);
    const [statusLine = '', ...lines] = bytes.toString('latin1', 0, end).split('\r\n');
    const headers: Record<string, string> = { [constants.HTTP2_HEADER_STATUS]: statusLine.split(' ')[1]! };
    for (const line of lines) {
      const name = line.slice(0, line.indexOf(':')).toLowerCase();
      const value = line.slice(name.length + 1).trim();
      if (!HOP_BY_HOP.has(name)) headers[name] = name in headers ? `${headers[name]}, ${value}` : value;
    }
    this.#stream.respond(headers);
    return bytes.subarray(end + END_OF_HEAD.length);
  }
}

function chunkOf(bytes: Buffer): Buffer {
  return Buffer.concat([Buffer.from(`${bytes.length.toString(16)}\r\n`), bytes, Buffer.from('\r\n')]);
}
