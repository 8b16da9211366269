/**
 * Carries the requests of a command over `node:http`. It takes the place of `fetch`, which loads
 * slower, and does not tell a failure before the connection from a later one.
 */
import http from 'node:http';
import type { TLSSocket } from 'node:tls';

import { showDuration } from '../../src/base/duration-text.ts';
import type { NameResolver } from '../../src/base/name-resolver.ts';
import type { HttpAnswer } from '../../src/client/transport/http-link.ts';
import { proxyNote } from '../../src/client/transport/node-answer.ts';
import { KvorumError } from '../../src/errors.ts';

/** An answer whose body is unread. Its readers throw a KvorumError if it breaks off. */
export interface IncomingAnswer extends HttpAnswer {
  readonly incoming: http.IncomingMessage;
  /** Returns the whole body, within the time of the request. */
  bytes(): Promise<Buffer>;
  /** Returns the body as it arrives, however long that takes. */
  parts(): AsyncIterable<Uint8Array>;
}

/**
 * Limits the memory for an answer. A page of 1,000 values of the largest size is larger, but does
 * not fit a terminal anyway.
 */
const MAX_ANSWER_BYTES = 1024 ** 3;
const CONNECT_TIMEOUT_MS = 2000;
/** Time that an answer may take in addition to the limit of the node. */
const GRACE_MS = 1000;
/** Time without any bytes of a download, after which the node counts as gone. */
const STALLED_MS = 60_000;

/** Most commands call an IP address, and start faster without the resolver. */
export async function loadResolver(): Promise<NameResolver> {
  return (await import('../../src/base/name-resolver.ts')).NAMES;
}

/** Requests to one endpoint, or to one address of its name, one after the other. */
export class NodeRequests {
  readonly #endpoint: URL;
  readonly #address: string | undefined;
  readonly #limitMs: number;
  #last: http.ClientRequest | undefined;

  constructor(endpoint: URL, address: string | undefined, timeoutMs: number) {
    this.#endpoint = endpoint;
    this.#address = address;
    this.#limitMs = timeoutMs + GRACE_MS;
  }

  /** Rejects with ERR_UNAVAILABLE if nothing was sent, and otherwise with ERR_TIMEOUT. */
  async send(url: string, { method, headers, body }: RequestInit): Promise<IncomingAnswer> {
    const { protocol, host, hostname, port, origin } = this.#endpoint;
    const isSecure = protocol === 'https:';
    const transport = isSecure ? (await import('node:https')).default : http;
    const outgoing = transport.request({
      protocol,
      hostname: this.#address ?? hostname.replace(/^\[|\]$/gu, ''),
      port,
      path: url.slice(origin.length),
      method,
      // Node.js takes the name for TLS from the header `host`.
      headers: { ...(headers as Record<string, string>), host },
      lookup: (...query) => void loadResolver().then(({ lookup }) => lookup(...query)),
    });
    this.#last = outgoing;
    let isConnected = false;
    /** Its reader gets the error of a time-out. */
    let current: http.ClientRequest | http.IncomingMessage = outgoing;
    const giveUp = (what: string, afterMs: number): void =>
      void current.destroy(new Error(`no ${what} ${showDuration(afterMs)}`));
    const connecting = setTimeout(
      () => isConnected || giveUp('connection within', CONNECT_TIMEOUT_MS),
      CONNECT_TIMEOUT_MS,
    );
    const answering = setTimeout(() => giveUp('answer within', this.#limitMs), this.#limitMs);
    outgoing.on('close', () => {
      clearTimeout(connecting);
      clearTimeout(answering);
    });
    outgoing.on('socket', (socket) => {
      // Before the end of a TLS handshake no request was sent.
      isConnected = outgoing.reusedSocket || (isSecure ? (socket as TLSSocket).authorized : !socket.connecting);
      if (!isConnected) socket.once(isSecure ? 'secureConnect' : 'connect', () => (isConnected = true));
    });
    const message = await new Promise<http.IncomingMessage>((resolve, reject) => {
      outgoing.on('error', (error) => reject(this.#errorOf(error, isConnected)));
      outgoing.on('response', resolve);
      // Without a listener, Node.js closes the connection after status 101, and reports nothing.
      outgoing.on('upgrade', (answer, socket) => {
        socket.destroy();
        resolve(answer);
      });
      outgoing.end(body ?? undefined);
    });
    current = message;
    const errorOf = (error: unknown): KvorumError => this.#errorOf(error as Error, true);
    async function* chunks(mostBytes: number): AsyncGenerator<Buffer, void, undefined> {
      let size = 0;
      try {
        for await (const chunk of message as AsyncIterable<Buffer>) {
          size += chunk.length;
          if (size > mostBytes) throw new Error(`the answer is larger than ${mostBytes} bytes`);
          yield chunk;
        }
      } catch (error) {
        throw errorOf(error);
      }
    }
    const bytes = async (): Promise<Buffer> => {
      const all: Buffer[] = [];
      for await (const chunk of chunks(MAX_ANSWER_BYTES)) all.push(chunk);
      return Buffer.concat(all);
    };
    return {
      status: message.statusCode ?? 0,
      headers: { get: (name) => message.headers[name]?.toString() ?? null },
      body: null,
      incoming: message,
      bytes,
      text: async () => (await bytes()).toString('utf8'),
      parts: () => {
        clearTimeout(answering);
        message.setTimeout(STALLED_MS, () => giveUp('data for', STALLED_MS));
        return chunks(Infinity);
      },
    };
  }

  /** Ends the last request, if its answer is not read to the end. */
  close(): void {
    this.#last?.destroy();
  }

  #errorOf(cause: Error & { readonly code?: string }, isConnected: boolean): KvorumError {
    const { origin } = this.#endpoint;
    const advice = /CERT(?!_HAS_EXPIRED)|ISSUER|ALTNAME/u.test(cause.code ?? '')
      ? ` (${cause.message}; see --ca-file)`
      : '';
    const where = this.#address === undefined ? origin : `${origin} at ${this.#address}`;
    const what = `${where}: ${cause.code ?? cause.message}${advice}${proxyNote(origin)}`;
    return isConnected
      ? new KvorumError('ERR_TIMEOUT', `${what}: connection lost, or no response in time`, {
          outcome: 'unknown',
          cause,
        })
      : new KvorumError('ERR_UNAVAILABLE', what, { cause });
  }
}
