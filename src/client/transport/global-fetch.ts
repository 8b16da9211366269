/**
 * Tells whether a request may bypass the global `fetch`, which takes over twice the CPU of
 * `node:http`. Programs change what `fetch` does: mocks and frameworks replace it, a dispatcher
 * adds a proxy or certificates, and tracers observe it. They expect that to apply to the client.
 *
 * No API reports these changes, and they may precede the import of the client. So this file
 * recognizes the unchanged `fetch` of Node.js by its looks. Anything that it does not recognize,
 * such as Bun, Deno or a later Node.js, keeps `fetch`: a mistake costs only speed.
 */
import { builtin } from './builtin.ts';

type Dispatcher = Readonly<Record<symbol | 'dispatch', unknown>>;

/** All copies of undici in a process share the global dispatcher under these keys. */
const DISPATCHER_KEYS = [1, 2].map((version) => Symbol.for(`undici.globalDispatcher.${version}`));

/** Results for the functions and dispatchers that the process has had. */
const verdicts = new WeakMap<object, boolean>();

export function isFetchUnchanged(): boolean {
  const globals = globalThis as unknown as Readonly<Record<symbol, Dispatcher | undefined>>;
  return (
    typeof fetch === 'function' &&
    judge(fetch, isOfNodeJs) &&
    DISPATCHER_KEYS.every((key) => globals[key] === undefined || judge(globals[key], isDefaultDispatcher)) &&
    builtin('node:diagnostics_channel')?.hasSubscribers('undici:request:create') === false
  );
}

function judge<T extends object>(subject: T, test: (subject: T) => boolean): boolean {
  if (!verdicts.has(subject)) verdicts.set(subject, test(subject));
  return verdicts.get(subject)!;
}

/** The `fetch` of Node.js is a few lines that load undici. A wrapper or `Proxy` has other text. */
function isOfNodeJs(candidate: object): boolean {
  return Function.prototype.toString.call(candidate).includes('internal/deps/undici/undici');
}

/** Loading undici installs an `Agent` without options, and an import of `node:http` may do that. */
function isDefaultDispatcher(dispatcher: Dispatcher): boolean {
  const { name, prototype } = dispatcher.constructor as { readonly name: string; readonly prototype: Dispatcher };
  // undici 8 puts this adapter of the dispatcher under the older key.
  if (name === 'Dispatcher1Wrapper') return true;
  // Interceptors replace `dispatch`.
  if (name !== 'Agent' || dispatcher.dispatch !== prototype.dispatch) return false;
  const field = (wanted: string): unknown => {
    const key = Object.getOwnPropertySymbols(dispatcher).find(({ description }) => description === wanted);
    return key && dispatcher[key];
  };
  const options = field('options') as object | undefined;
  return (
    (field('factory') as { readonly name: string } | undefined)?.name === 'defaultFactory' &&
    options !== undefined &&
    Object.values(options).every((value) => value === undefined || value === Infinity)
  );
}
