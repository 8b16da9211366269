/**
 * Sends the requests of a client over `node:http`. Unlike the global `fetch`, it can choose the
 * address of a name, and trust authorities that change while the process runs.
 *
 * A request on a connection that the server has just closed fails with an unknown outcome. It is
 * not repeated here, because only the caller knows whether it may take effect twice.
 */
import type { Agent, ClientRequest } from 'node:http';
import type { LookupFunction } from 'node:net';
import { NAMES } from '../../base/name-resolver.ts';
import { currentOf } from '../credential-file.ts';
import { builtin } from './builtin.ts';
import { createAgent, sharedAgent } from './http-agents.ts';
import type { SendRequest } from './http-link.ts';
import { FETCH_HEADERS, MessageAnswer } from './message-answer.ts';

/** Certificates in PEM format, to trust beside the authorities of the process. */
export type Authorities = string | (() => string) | undefined;

export interface NodeFetch {
  readonly fetch: SendRequest;
  /** Closes its own idle connections. They also close by themselves, and keep no process alive. */
  readonly close: () => Promise<void>;
}

interface NodeFetchOptions {
  readonly ca?: Authorities;
  readonly lookup?: LookupFunction;
  /** The requests use `sharedAgent`. */
  readonly isShared?: boolean;
}

/** Limits the wait for a vanished host, as `fetch` does. An attempt may last a minute. */
const CONNECT_TIMEOUT_MS = 10_000;

/** Returns a function for the URLs that begin with `endpoint`. */
export function nodeFetch(endpoint: string, { ca, lookup, isShared = false }: NodeFetchOptions): NodeFetch {
  const { protocol, hostname, port, pathname } = new URL(endpoint);
  const isSecure = protocol === 'https:';
  const http = builtin(isSecure ? 'node:https' : 'node:http');
  if (http === undefined) throw new Error('the option `ca` does not work in a browser');
  const { Buffer } = builtin('node:buffer')!;
  const host = hostname.replace(/^\[|\]$/gu, '');
  const basePath = pathname.replace(/\/$/u, '');
  let pool: { readonly ca: string | undefined; readonly agent: Agent } | null = null;
  const currentAgent = (): Agent => {
    const text = isSecure ? currentOf(ca) : undefined;
    if (pool === null || pool.ca !== text) {
      // An authority may have been removed, so no connection is used again.
      void close();
      pool = { ca: text, agent: createAgent(http, text) };
    }
    return pool.agent;
  };
  const fetch: SendRequest = (url, { method, headers, body, signal, redirect }) =>
    new Promise((resolve, reject) => {
      signal?.throwIfAborted();
      if (redirect === 'follow') throw new Error('a request with `ca`, or to one address, follows no redirect');
      const request = http.request({
        host,
        port,
        method,
        path: basePath + url.slice(endpoint.length),
        headers: { ...FETCH_HEADERS, ...(headers as Readonly<Record<string, string>>) },
        agent: isShared ? sharedAgent(http) : currentAgent(),
        lookup: lookup ?? NAMES.lookup,
      });
      let isAnswered = false;
      const abort = (): void => void request.destroy(signal?.reason as Error);
      signal?.addEventListener('abort', abort);
      request.on('close', () => {
        signal?.removeEventListener('abort', abort);
        // After status 101, Node.js closes the connection without an error.
        if (!isAnswered) reject(new Error('the connection was closed without an answer'));
      });
      request.on('error', reject);
      request.on('response', (incoming) => {
        isAnswered = true;
        resolve(new MessageAnswer(incoming.statusCode ?? 0, incoming.headers, incoming));
      });
      if (!request.reusedSocket) limitConnecting(request, isSecure ? 'secureConnect' : 'connect');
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

function limitConnecting(request: ClientRequest, connected: 'connect' | 'secureConnect'): void {
  request.once('socket', (socket) => {
    if (!socket.connecting) return;
    const timer = setTimeout(() => {
      // `syscall` tells the caller that nothing was sent.
      request.destroy(
        Object.assign(new Error(`no connection within ${CONNECT_TIMEOUT_MS} ms`), { syscall: 'connect' }),
      );
    }, CONNECT_TIMEOUT_MS);
    const stop = (): void => clearTimeout(timer);
    socket.once(connected, stop);
    request.once('close', stop);
  });
}
