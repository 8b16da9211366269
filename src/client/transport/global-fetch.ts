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
import { realImmediate } from './builtin.ts';
import type { HttpAnswer } from './http-link.ts';
import { FETCH_HEADERS, MessageAnswer } from './message-answer.ts';

type Dispatch = (request: { readonly origin: string | URL; readonly allowH2?: boolean }, handler: unknown) => boolean;

interface Dispatcher {
  compose?(interceptor: (dispatch: Dispatch) => Dispatch): unknown;
  request?(
    options: object,
    done: (error: Error | null, answer: { statusCode: number; headers: IncomingHttpHeaders; body: Readable }) => void,
  ): void;
}

/** Key under which all copies of undici 8, the version in Node.js 26, share their dispatcher. */
const DISPATCHER = Symbol.for('undici.globalDispatcher.2');

let last: { readonly fetch: unknown; readonly isOfNodeJs: boolean } | undefined;
let lastImmediate: { readonly schedule: unknown; readonly isFake: boolean } | undefined;

/** The choice is made for each request, because a program may change both at any time. */
export function globalFetch(url: string, init: RequestInit): Promise<HttpAnswer> {
  const dispatcher = globalDispatcher();
  if (init.redirect === 'follow' && url.startsWith('https:') && dispatcher?.compose !== undefined) {
    return fetch(url, { ...init, dispatcher: dispatcher.compose(onlyTls) } as RequestInit);
  }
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
    // With HTTP/2, a timeout ends only its stream, so each retry would use the silent connection.
    despiteFakeTimers((reset) =>
      dispatcher.request!({ ...request, maxRedirections: 0, allowH2: false, reset }, (error, answer) => {
        signal?.removeEventListener('abort', abort);
        if (error === null) resolve(new MessageAnswer(answer.statusCode, answer.headers, answer.body));
        else reject(error);
      }),
    );
  });
}

/**
 * undici waits for the global `setImmediate` before it sends on an idle connection, and before it
 * frees a connection. If a test has faked that function, a request would hang, or leave a socket
 * that keeps the process alive. So such a request closes its connection (`reset`), and undici gets
 * a working function for the first wait, which it schedules before `send` returns.
 */
function despiteFakeTimers(send: (reset?: true) => void): void {
  const schedule = Reflect.get(globalThis, 'setImmediate');
  if (lastImmediate?.schedule !== schedule) {
    // Unlike a fake, the wrapper of a tracer schedules a real task, and must stay in place.
    const count = (): number => process.getActiveResourcesInfo().filter((kind) => kind === 'Immediate').length;
    const before = count();
    const task = schedule(() => undefined);
    lastImmediate = { schedule, isFake: count() === before };
    if (lastImmediate.isFake) clearImmediate(task);
  }
  if (!lastImmediate.isFake) return send();
  Reflect.set(globalThis, 'setImmediate', realImmediate);
  try {
    send(true);
  } finally {
    Reflect.set(globalThis, 'setImmediate', schedule);
  }
}

/** Returns undefined unless the global `fetch` is that of Node.js, with a known undici. */
export function globalDispatcher(): Dispatcher | undefined {
  if (last?.fetch !== fetch) {
    // The `fetch` of Node.js is a few lines that load undici. A wrapper or `Proxy` has other text.
    const loadsUndici = Function.prototype.toString.call(fetch).includes('internal/deps/undici/undici');
    last = { fetch, isOfNodeJs: loadsUndici && process.versions['undici']?.startsWith('8.') === true };
  }
  if (!last.isOfNodeJs) return undefined;
  // Node.js loads undici, and creates the dispatcher, at the first use of one of its classes.
  if (!(DISPATCHER in globalThis)) void new Headers();
  return Reflect.get(globalThis, DISPATCHER) as Dispatcher | undefined;
}

/** Stops a chain of redirects before its first request without TLS. */
function onlyTls(dispatch: Dispatch): Dispatch {
  return (request, handler) => {
    if (!String(request.origin).startsWith('https:')) throw new Error('a redirect leaves TLS');
    return dispatch({ ...request, allowH2: false }, handler);
  };
}
