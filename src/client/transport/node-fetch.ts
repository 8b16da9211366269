/**
 * A `fetch` on top of `node:http`, for what the global one cannot do: to choose the address of a
 * name, and to trust authorities that change while the process runs.
 */
import type * as Dns from 'node:dns';
import type * as Http from 'node:http';
import type { LookupFunction } from 'node:net';
import type * as Tls from 'node:tls';
import { NAMES } from '../../base/name-resolver.ts';
import { currentOf } from '../credential-file.ts';
import type { Fetch } from './http-link.ts';

interface Builtins {
  readonly 'node:dns': typeof Dns;
  readonly 'node:http': typeof Http;
  readonly 'node:https': typeof Http;
  readonly 'node:tls': typeof Tls;
}

/** Returns a module of Node.js, Bun or Deno without an import, which a bundler would follow. */
export function builtin<N extends keyof Builtins>(name: N): Builtins[N] | undefined {
  const { process } = globalThis as { readonly process?: { getBuiltinModule?(name: N): Builtins[N] } };
  return process?.getBuiltinModule?.(name);
}

/** Certificates in PEM format, to trust beside the authorities of the process. */
export type Authorities = string | (() => string) | undefined;

export interface NodeFetch {
  readonly fetch: Fetch;
  /** Closes the idle connections. They also close by themselves, and keep no process alive. */
  readonly close: () => Promise<void>;
}

/** The last context: loading the authorities of the process blocks for tens of milliseconds. */
let trusted: { readonly ca: string; readonly secureContext: Tls.SecureContext } | null = null;

function contextOf(ca: string): Tls.SecureContext {
  if (trusted?.ca !== ca) {
    const tls = builtin('node:tls')!;
    const usual = tls.getCACertificates?.('default') ?? tls.rootCertificates;
    // An intermediate authority needs no root.
    trusted = { ca, secureContext: tls.createSecureContext({ ca: [...usual, ca], allowPartialTrustChain: true }) };
  }
  return trusted.secureContext;
}

export function nodeFetch(protocol: string, { ca, lookup }: { ca: Authorities; lookup?: LookupFunction }): NodeFetch {
  const isSecure = protocol === 'https:';
  const http = builtin(isSecure ? 'node:https' : 'node:http');
  if (http === undefined) throw new Error('the option `ca` does not work in a browser');
  // The global agent has the proxy and the certificates of the process.
  const { options } = http.globalAgent as { readonly options?: Http.AgentOptions };
  let pool: { readonly ca: string | undefined; readonly agent: Http.Agent } | null = null;
  const currentAgent = (): Http.Agent => {
    const text = isSecure ? currentOf(ca) : undefined;
    if (pool === null || pool.ca !== text) {
      // An authority may have been removed, so no connection is used again.
      void close();
      const trust = text !== undefined && { secureContext: contextOf(text) };
      pool = { ca: text, agent: new http.Agent({ ...options, ...trust, keepAlive: true }) };
    }
    return pool.agent;
  };
  const fetch: Fetch = (url, { method, headers, body, signal }) =>
    new Promise((resolve, reject) => {
      const request = http.request(url, {
        method,
        headers: Object.fromEntries(new Headers(headers)),
        agent: currentAgent(),
        lookup: lookup ?? NAMES.lookup,
      });
      const abort = (): void => void request.destroy(signal?.reason as Error);
      signal?.addEventListener('abort', abort);
      request.on('close', () => signal?.removeEventListener('abort', abort));
      request.on('error', reject);
      request.on('response', (incoming) => {
        try {
          resolve(responseOf(incoming));
        } catch (error) {
          // The status or a header is one that `Response` refuses.
          request.destroy(error as Error);
        }
      });
      if (signal?.aborted === true) abort();
      else request.end(body ?? undefined);
    });
  // Calls in progress go on: the name may lack the address only while its node drains.
  const close = (): Promise<void> => {
    for (const socket of Object.values(pool?.agent.freeSockets ?? {}).flat()) socket?.destroy();
    return Promise.resolve();
  };
  return { fetch, close };
}

function responseOf(incoming: Http.IncomingMessage): Response {
  const { statusCode: status = 0 } = incoming;
  const headers = Object.entries(incoming.headers).map(([name, value]): [string, string] => [name, String(value)]);
  if (status === 204 || status === 304) {
    incoming.resume();
    return new Response(null, { status, headers });
  }
  const chunks = incoming[Symbol.asyncIterator]() as AsyncIterator<Uint8Array, undefined>;
  let isCancelled = false;
  const body = new ReadableStream<Uint8Array>({
    pull: async (controller) => {
      const { done, value } = await chunks.next();
      if (isCancelled) return;
      if (done === true) controller.close();
      else controller.enqueue(value);
    },
    cancel: () => {
      isCancelled = true;
      incoming.destroy();
    },
  });
  return new Response(body, { status, headers });
}
