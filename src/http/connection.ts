/** State of a client connection. */
import type { IncomingMessage, ServerResponse } from 'node:http';
import type { Socket } from 'node:net';
import { clearTimeout, setTimeout } from 'node:timers';

import type { CallerShare } from '../node/api/access/caller-shares.ts';
import type { Caller } from '../api/access.ts';

/** Reader of a request body that has not arrived completely. */
export interface BodyReader {
  readonly request: IncomingMessage;
  /** Called if the connection closes before the end of the body. */
  hangUp(): void;
  /** Called if the rest of the body does not arrive, or is not HTTP. */
  fail(error: unknown, headers?: string[]): void;
}

/**
 * Delay before the first probe of a client that has closed its sending side, ms. The client may
 * still read, as `nc` and some proxies do, or may be gone: TCP reports the same for both. So the
 * call goes on meanwhile.
 */
const FIRST_PROBE_MS = 500;

/**
 * Times between probes, ms; the last one repeats. The machine of a client that is gone answers the
 * first probe with a reset, which is noticed by writing again. So the second probe follows at once,
 * and later ones are for slow links.
 */
const PROBE_INTERVALS_MS = [5, 50, 500, 10_000] as const;

const PROCESSING = 'HTTP/1.1 102 Processing\r\n\r\n';

const STATE = Symbol('kvorum.http.connection');

interface WithState {
  [STATE]?: Connection;
}

export class Connection {
  /** Reader of the body that is arriving now. */
  reading: BodyReader | null = null;
  /** Response to the newest request. */
  last: ServerResponse | null = null;
  /** The client has sent invalid HTTP, and the final answer is prepared. */
  broken = false;
  /**
   * A call waits, for example for a lock. A client that is gone must not get the lock, so the first
   * probe is sent at once.
   */
  waiting = false;
  /** Calls in progress; those of them that take something; and the streams and waiters. */
  calls = 0;
  ordinaryCalls = 0;
  lastingCalls = 0;
  /** The connection is new or had a call since the table of connections has examined it. */
  wasUsed = true;
  /** Caller whose connections this one counts towards; null if it is not counted. */
  counted: { readonly caller: Caller | null; readonly share: CallerShare } | null = null;
  /** Sends bytes that clients ignore. If the client is gone, its machine resets the connection. */
  probe = (): void => this.#sendProcessing();
  readonly #socket: Socket;
  /** Authorization header of the last request, and its token. Null after `plainToken`. */
  #authorization: string | undefined | null;
  #token: string | undefined;
  /** Caller with that token, until a time of the monotonic clock. */
  caller: Caller | null = null;
  callerUntil = -Infinity;
  /** Principal that the client certificate names; null if there is none. */
  certified: Caller | null = null;
  /** Subject of a client certificate that names no principal. */
  namelessSubject: string | null = null;
  #controller: AbortController | null = null;
  #probing: NodeJS.Timeout | null = null;

  constructor(socket: Socket) {
    this.#socket = socket;
    socket.once('close', () => this.#close());
    socket.once('end', () => this.#probeAfter(this.waiting ? 0 : FIRST_PROBE_MS));
  }

  /**
   * Aborts when the client disconnects. All requests of a connection share the signal: a controller
   * for each would cost more than all other bookkeeping of a GET.
   */
  get signal(): AbortSignal {
    if (this.#controller === null) {
      this.#controller = new AbortController();
      if (this.#socket.destroyed) this.#controller.abort();
    }
    return this.#controller.signal;
  }

  /**
   * Returns the bearer token of an Authorization header. Clients repeat the header with
   * each request. Returning the same string object makes look-ups of the token in maps faster.
   */
  bearerToken(authorization: string | undefined): string | undefined {
    if (authorization !== this.#authorization) {
      this.#authorization = authorization;
      this.#token = /^Bearer +([^ ]+) *$/iu.exec(authorization ?? '')?.[1];
      this.callerUntil = -Infinity;
    }
    return this.#token;
  }

  /** Like `bearerToken`, for a token that has arrived without a scheme. */
  plainToken(token: string | undefined): string | undefined {
    if (token !== this.#token) {
      this.#authorization = null;
      this.#token = token;
      this.callerUntil = -Infinity;
    }
    return this.#token;
  }

  keepCaller(caller: Caller, until: number): void {
    this.caller = caller;
    this.callerUntil = until;
  }

  #probeAfter(delayMs: number, sent = 0): void {
    if (this.#socket.destroyed) return;
    this.#probing = setTimeout(() => {
      this.probe();
      this.#probeAfter(PROBE_INTERVALS_MS[sent] ?? PROBE_INTERVALS_MS.at(-1)!, sent + 1);
    }, delayMs).unref();
  }

  /**
   * Sends an interim answer. It never splits another answer, because each is written in one piece.
   */
  #sendProcessing(): void {
    const { last } = this;
    if (last === null || last.headersSent || !this.#socket.writable) return;
    // HTTP/1.0 has no interim answers, so such a client counts as gone.
    if (last.req.httpVersion === '1.0') this.#socket.destroy();
    else this.#socket.write(PROCESSING);
  }

  #close(): void {
    if (this.#probing !== null) clearTimeout(this.#probing);
    this.reading?.hangUp();
    this.#controller?.abort();
  }
}

export function connectionOf(socket: Socket): Connection {
  const holder = socket as Socket & WithState;
  return (holder[STATE] ??= new Connection(socket));
}
