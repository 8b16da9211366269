/**
 * Sends the requests of a client or command over `node:http`. Unlike the global `fetch`, it can
 * choose the address of a name, and trust authorities that change while the process runs. It also
 * loads faster, and knows whether a failed request was sent.
 *
 * A request on a connection that the server has just closed fails with an unknown outcome. It is
 * not repeated here, because only the caller knows whether it may take effect twice.
 */
import type * as Http from 'node:http';
import type { LookupFunction } from 'node:net';
import type { SecureContext } from 'node:tls';
import { NAMES } from '../../base/name-resolver.ts';
import { currentOf } from '../credential-file.ts';
import { builtin } from './builtin.ts';
import type { SendRequest } from './http-link.ts';
import { FETCH_HEADERS, MessageAnswer } from './message-answer.ts';

/** Certificates in PEM format, to trust beside the authorities of the process. */
export type Authorities = string | (() => string) | undefined;

export interface NodeFetch {
  /** If no connection was made, so that nothing was sent, its error has `syscall: 'connect'`. */
  readonly fetch: SendRequest<MessageAnswer>;
  /** Closes its own idle connections. They also close by themselves, and keep no process alive. */
  readonly close: () => Promise<void>;
}

interface NodeFetchOptions {
  readonly ca?: Authorities;
  readonly lookup?: LookupFunction | undefined;
  readonly connectMs?: number;
}

/** Limits the wait for a vanished host, as `fetch` does. An attempt may last a minute. */
const CONNECT_TIMEOUT_MS = 10_000;
/** Time for which an idle connection stays, unless the server names a shorter one. */
const IDLE_MS = 4000;
const TCP_PROBE_AFTER_MS = 60_000;

/** Returns a function for the URLs that begin with `endpoint`. */
export function nodeFetch(endpoint: string, options: NodeFetchOptions): NodeFetch {
  const { ca, lookup = NAMES.lookup, connectMs = CONNECT_TIMEOUT_MS } = options;
  const { protocol, hostname, port, pathname } = new URL(endpoint);
  const isSecure = protocol === 'https:';
  const http = builtin(isSecure ? 'node:https' : 'node:http');
  if (http === undefined) throw new Error('the option `ca` does not work in a browser');
  const { Buffer } = builtin('node:buffer')!;
  const host = hostname.replace(/^\[|\]$/gu, '');
  const basePath = pathname.replace(/\/$/u, '');
  let pool: { readonly ca: string | undefined; readonly agent: Http.Agent } | null = null;
  const currentAgent = (): Http.Agent => {
    const text = isSecure ? currentOf(ca) : undefined;
    if (pool === null || pool.ca !== text) {
      // An authority may have been removed, so no connection is used again.
      void close();
      pool = { ca: text, agent: createAgent(http, text) };
    }
    return pool.agent;
  };
  const fetch: NodeFetch['fetch'] = (url, { method, headers, body, signal, redirect }) =>
    new Promise((resolve, reject) => {
      signal?.throwIfAborted();
      if (redirect === 'follow') throw new Error('a request with `ca`, or to one address, follows no redirect');
      const request = http.request({
        host,
        port,
        method,
        path: basePath + url.slice(endpoint.length),
        headers: { ...FETCH_HEADERS, ...(headers as Readonly<Record<string, string>>) },
        agent: currentAgent(),
        lookup,
      });
      let [isConnected, isAnswered] = [request.reusedSocket, false];
      const giveUp = (): void => void request.destroy(new Error(`no connection within ${connectMs} ms`));
      const connecting = isConnected ? undefined : setTimeout(giveUp, connectMs);
      const onConnected = (): void => {
        isConnected = true;
        clearTimeout(connecting);
      };
      request.on('socket', (socket) => {
        if (socket.connecting) socket.once(isSecure ? 'secureConnect' : 'connect', onConnected);
        else onConnected();
      });
      const abort = (): void => void request.destroy(signal?.reason as Error);
      signal?.addEventListener('abort', abort);
      request.on('close', () => {
        clearTimeout(connecting);
        signal?.removeEventListener('abort', abort);
        // After status 101, Node.js closes the connection without an error.
        if (!isAnswered) reject(new Error('the connection was closed without an answer'));
      });
      request.on('error', (error) => reject(isConnected ? error : unsent(error)));
      request.on('response', (incoming) => {
        isAnswered = true;
        resolve(new MessageAnswer(incoming.statusCode ?? 0, incoming.headers, incoming));
      });
      // Before a body of text, Node.js would write the headers in UTF-8 instead of Latin-1.
      request.end(typeof body === 'string' ? Buffer.from(body) : (body ?? undefined));
    });
  // Calls in progress go on: the name may lack the address only while its node drains.
  const close = (): Promise<void> => {
    for (const socket of Object.values(pool?.agent.freeSockets ?? {}).flat()) socket?.destroy();
    return Promise.resolve();
  };
  return { fetch, close };
}

/** Wraps the error, because it may be the reason of a caller's signal. */
function unsent(cause: Error & { readonly code?: string }): Error {
  return Object.assign(new Error(cause.message, { cause }), { code: cause.code, syscall: 'connect' });
}

/** Returns an agent for one endpoint. It closes idle connections after a short time. */
function createAgent(http: typeof Http, ca: string | undefined): Http.Agent {
  // The global agent has the proxy and the certificates of the process.
  const { options } = http.globalAgent as { readonly options?: Http.AgentOptions };
  return new http.Agent({
    ...options,
    ...(ca !== undefined && { secureContext: contextOf(ca) }),
    keepAlive: true,
    keepAliveMsecs: TCP_PROBE_AFTER_MS,
    timeout: IDLE_MS,
    // With a limit, waiters and watches would take the connections that renewals need.
    maxSockets: Infinity,
    maxTotalSockets: Infinity,
  });
}

/** The last context: loading the authorities of the process blocks for tens of milliseconds. */
let trusted: { readonly ca: string; readonly secureContext: SecureContext } | null = null;

function contextOf(ca: string): SecureContext {
  if (trusted?.ca !== ca) {
    const tls = builtin('node:tls')!;
    const usual = tls.getCACertificates('default');
    // An intermediate authority needs no root.
    trusted = { ca, secureContext: tls.createSecureContext({ ca: [...usual, ca], allowPartialTrustChain: true }) };
  }
  return trusted.secureContext;
}
