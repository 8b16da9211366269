/**
 * Sends a request where the global `fetch` would send it, with half of its CPU time.
 *
 * The `fetch` of Node.js wraps undici's global dispatcher in `Request`, `Response` and web streams.
 * Proxies, certificates, mocks and tracers belong to that dispatcher, so the client calls it
 * directly. It calls `fetch` itself if the program has replaced that, and in any runtime that it
 * does not know, such as Bun, Deno or a later Node.js: a mistake there costs only speed.
 */
import type { IncomingHttpHeaders } from 'node:http';
import type { Readable } from 'node:stream';
import type { HttpAnswer } from './http-link.ts';
import { FETCH_HEADERS, MessageAnswer } from './message-answer.ts';

interface Dispatcher {
  readonly dispatch: unknown;
  request?(
    options: object,
    done: (error: Error | null, answer: { statusCode: number; headers: IncomingHttpHeaders; body: Readable }) => void,
  ): void;
}

/** Major version of undici → the key under which its copies share the global dispatcher. */
const KEYS: Readonly<Record<number, symbol>> = {
  6: Symbol.for('undici.globalDispatcher.1'),
  7: Symbol.for('undici.globalDispatcher.1'),
  8: Symbol.for('undici.globalDispatcher.2'),
};

let last: { readonly fetch: unknown; readonly key: symbol | undefined } | undefined;

/** The choice is made for each request, because a program may change both at any time. */
export function globalFetch(url: string, init: RequestInit): Promise<HttpAnswer> {
  if (last?.fetch !== fetch) last = { fetch, key: keyOfDispatcher() };
  const dispatcher = last.key && (Reflect.get(globalThis, last.key) as Dispatcher | undefined);
  if (dispatcher?.request === undefined || init.redirect === 'follow') return fetch(url, init);
  const { method, body, signal } = init;
  const pathAt = url.indexOf('/', url.indexOf('//') + 2);
  const headers = { ...FETCH_HEADERS, ...(init.headers as Readonly<Record<string, string>>) };
  return new Promise((resolve, reject) => {
    signal?.throwIfAborted();
    // The dispatcher reports an abort only when it has a connection.
    const abort = (): void => reject(signal!.reason as Error);
    signal?.addEventListener('abort', abort);
    const request = { origin: url.slice(0, pathAt), path: url.slice(pathAt), method, headers, body, signal };
    const reset = hasFakeTimers();
    const agent = reset ? withoutConnections(dispatcher, url) : dispatcher;
    agent.request!({ ...request, maxRedirections: 0, ...(reset && { reset }) }, (error, answer) => {
      signal?.removeEventListener('abort', abort);
      if (error === null) resolve(new MessageAnswer(answer.statusCode, answer.headers, answer.body));
      else reject(error);
    });
  });
}

/**
 * undici waits for `setImmediate` before it uses a connection again, so a call would hang under the
 * fake timers of a test. Such a call leaves no connection behind.
 */
function hasFakeTimers(): boolean {
  const timer: { readonly name: string } | undefined = globalThis.setImmediate;
  // Vitest and Sinon mark their timers, and node:test binds its own.
  return timer !== undefined && ('clock' in timer || timer.name.startsWith('bound '));
}

/** Returns a new agent, unless the usual one is a proxy or mock, or may have certificates. */
function withoutConnections(usual: Dispatcher, url: string): Dispatcher {
  const Agent = usual.constructor as (new () => Dispatcher) & { readonly prototype: Dispatcher };
  const isPlain = Agent.name === 'Agent' && usual.dispatch === Agent.prototype.dispatch;
  return isPlain && url.startsWith('http:') ? new Agent() : usual;
}

/** The `fetch` of Node.js is a few lines that load undici. A wrapper or `Proxy` has other text. */
function keyOfDispatcher(): symbol | undefined {
  if (!Function.prototype.toString.call(fetch).includes('internal/deps/undici/undici')) return undefined;
  // Node.js loads undici, and creates the dispatcher, at the first use of one of its classes.
  void new Headers();
  return KEYS[Number.parseInt(process.versions['undici'] ?? '', 10)];
}
