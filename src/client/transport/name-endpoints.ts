/**
 * Finds an endpoint for each address of a DNS name that stands for several nodes. Loaded when a
 * call to a name fails for the first time.
 *
 * Over HTTP the URL keeps the name, so TLS, the Host header and virtual hosts work as they do for
 * the name itself. `fetch` cannot choose the address of a name, so these endpoints use `node:http`.
 * Browsers have neither that module nor a resolver, and keep to the name.
 */
import type * as Dns from 'node:dns';
import type * as Http from 'node:http';
import type { LookupFunction } from 'node:net';
import { alternativeAddresses, type FoundAddress } from '../../name-addresses.ts';
import type { ClientTransport } from './api.ts';
import type { AddEndpoint } from './endpoints.ts';
import type { Fetch } from './http-link.ts';

interface Builtins {
  readonly 'node:dns': typeof Dns;
  readonly 'node:http': typeof Http;
  readonly 'node:https': typeof Http;
}

/** Returns a module of Node.js, Bun or Deno without an import, which a bundler would follow. */
function builtin<N extends keyof Builtins>(name: N): Builtins[N] | undefined {
  const { process } = globalThis as { readonly process?: { getBuiltinModule?(name: N): Builtins[N] } };
  return process?.getBuiltinModule?.(name);
}

/** Resolves with null if the name cannot be resolved: a call to the name reports that. */
function lookUp(host: string): Promise<readonly FoundAddress[] | null> {
  const dns = builtin('node:dns');
  return dns?.promises.lookup(host, { all: true }).catch(() => null) ?? Promise.resolve(null);
}

/** A configured endpoint whose host is a name. */
export interface NamedEndpoint {
  readonly endpoint: string;
  /** Opens an endpoint, with `fetch` in place of the global one. */
  readonly open: (endpoint: string, fetch?: Fetch) => ClientTransport;
  /** Address → function that removes its endpoint. */
  readonly added: Map<string, ReturnType<AddEndpoint>>;
}

/** Adds an endpoint for each new address of the name, and removes those that it no longer has. */
export async function followName({ endpoint, open, added }: NamedEndpoint, add: AddEndpoint): Promise<void> {
  const { protocol, hostname, port } = new URL(endpoint);
  const all = await lookUp(hostname);
  if (all === null) return;
  const found = alternativeAddresses(all);
  const openAt = (at: FoundAddress): ClientTransport => {
    if (protocol === 'kvorum:') return open(`kvorum://${at.family === 6 ? `[${at.address}]` : at.address}:${port}`);
    const { fetch, close } = connectionsTo(at, builtin(protocol === 'https:' ? 'node:https' : 'node:http')!);
    return Object.assign(open(endpoint, fetch), { close });
  };
  for (const at of found)
    if (!added.has(at.address))
      added.set(
        at.address,
        add(() => openAt(at)),
      );
  const gone = [...added].filter(([address]) => !found.some((at) => at.address === address));
  for (const [address] of gone) added.delete(address);
  await Promise.all(gone.map(async ([, remove]) => remove?.()));
}

/** Returns a `fetch` whose connections go to one address. */
function connectionsTo(at: FoundAddress, http: typeof Http): { fetch: Fetch; close: () => Promise<void> } {
  // The address may pass to another machine, so each new connection checks that the name has it.
  const lookup: LookupFunction = (host, { all }, done) => {
    void lookUp(host).then((found) => {
      if (found?.some(({ address }) => address === at.address) === false) {
        done(Object.assign(new Error(`${host} no longer has the address ${at.address}`), { code: 'ENOTFOUND' }), '');
      } else if (all === true) done(null, [at]);
      else done(null, at.address, at.family);
    });
  };
  // The global agent has the proxy and the certificates of the process.
  const { options } = http.globalAgent as { readonly options?: Http.AgentOptions };
  const agent = new http.Agent({ ...options, keepAlive: true });
  const fetch: Fetch = (url, { method, headers, body, signal }) =>
    new Promise((resolve, reject) => {
      const request = http.request(url, { method, headers: Object.fromEntries(new Headers(headers)), agent, lookup });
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
    for (const socket of Object.values(agent.freeSockets).flat()) socket?.destroy();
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
