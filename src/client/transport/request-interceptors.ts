/**
 * Recognizes what a program has put around its HTTP requests: mocks, proxies, tracers and fake
 * timers. No API reports these, so this file goes by their looks, and in doubt leaves a request to
 * `fetch`. test/client/surroundings.process.test.ts has the table, with the real packages.
 */
import { builtin } from './builtin.ts';

/** Major version of undici → the key under which its copies share the global dispatcher. */
const KEYS: Readonly<Record<number, symbol>> = {
  6: Symbol.for('undici.globalDispatcher.1'),
  7: Symbol.for('undici.globalDispatcher.1'),
  8: Symbol.for('undici.globalDispatcher.2'),
};

let last: { readonly fetch: unknown; readonly key: symbol | undefined } | undefined;
let canRunUndici: boolean | undefined;

/** Returns the key of the global dispatcher, if the global `fetch` is that of a known Node.js. */
export function keyOfDispatcher(): symbol | undefined {
  if (last?.fetch !== fetch) {
    // The `fetch` of Node.js is a few lines that load undici. A wrapper or `Proxy` has other text.
    const isOfNodeJs = Function.prototype.toString.call(fetch).includes('internal/deps/undici/undici');
    last = { fetch, key: isOfNodeJs ? KEYS[Number.parseInt(process.versions['undici'] ?? '', 10)] : undefined };
  }
  return last.key;
}

/**
 * True if a request must use `node:http`: undici cannot serve it, or a mock or tracer watches only
 * `node:http`. Never true if that would bypass a setting of `fetch`, or hand the request and its
 * token to a proxy that is only set for `node:http`, as by global-agent.
 */
export function needsNodeHttp(isSecure: boolean): boolean {
  const key = keyOfDispatcher();
  if (key === undefined) return false;
  const http = builtin(isSecure ? 'node:https' : 'node:http');
  if (http === undefined) return false;
  const isNeeded =
    !(canRunUndici ??= hasWebAssembly()) ||
    (isSecure && hasFakeTimers()) ||
    // nock 13. Later versions replace `fetch` too.
    builtin('node:http')!.ClientRequest.name === 'OverriddenClientRequest' ||
    // The mark of OpenTelemetry.
    ('__wrapped' in http.request && !builtin('node:diagnostics_channel')!.hasSubscribers('undici:request:create'));
  return (
    isNeeded &&
    http.globalAgent.constructor === http.Agent &&
    isDefault(Reflect.get(globalThis, key) as object | undefined)
  );
}

export function hasFakeTimers(): boolean {
  const timer: { readonly name: string } | undefined = globalThis.setImmediate;
  // Vitest and Sinon mark their timers, and node:test binds its own.
  return timer !== undefined && ('clock' in timer || timer.name.startsWith('bound '));
}

/** True for an `Agent` of undici without interceptors, which would replace its `dispatch`. */
export function isPlainAgent(dispatcher: object): boolean {
  const { name, prototype } = dispatcher.constructor as { readonly name: string; readonly prototype: object };
  return name === 'Agent' && Reflect.get(dispatcher, 'dispatch') === Reflect.get(prototype, 'dispatch');
}

/** Loading undici installs an `Agent` without options. Another one may have certificates. */
function isDefault(dispatcher: object | undefined): boolean {
  if (dispatcher === undefined) return true;
  const field = (wanted: string): unknown => {
    const key = Object.getOwnPropertySymbols(dispatcher).find(({ description }) => description === wanted);
    return key && Reflect.get(dispatcher, key);
  };
  const options = field('options') as object | undefined;
  return (
    isPlainAgent(dispatcher) &&
    (field('factory') as { readonly name: string } | undefined)?.name === 'defaultFactory' &&
    options !== undefined &&
    Object.values(options).every((value) => value === undefined || value === Infinity)
  );
}

/** undici parses in WebAssembly. `--jitless` has none, and `ulimit -v` denies its address space. */
function hasWebAssembly(): boolean {
  try {
    const { Memory } = Reflect.get(globalThis, 'WebAssembly') as { Memory: new (pages: object) => unknown };
    void new Memory({ initial: 1 });
    return true;
  } catch {
    return false;
  }
}
