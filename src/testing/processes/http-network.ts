/**
 * Simulated HTTP: requests between simulated processes, and to hosts that the test provides. No
 * request leaves the test.
 */
import { invalid, messageOf } from '../../errors.ts';
import type { Random } from '../random.ts';
import type { VirtualTime } from '../virtual-time.ts';
import type { ProcessRuntime } from './process-runtime.ts';

/**
 * Answers a request, as `fetch` of a Hono app does. `Response.error()` breaks the connection, after
 * whatever the function has done.
 */
export type HttpHandler = (request: Request) => Response | Promise<Response>;

interface Server {
  readonly handler: HttpHandler;
  /** Null for a host that does not crash. */
  readonly runtime: ProcessRuntime | null;
}

export interface HttpNetworkOptions {
  readonly time: VirtualTime;
  readonly random: Random;
  /** Called after each message that has left a process. */
  readonly onSent: (text: string) => void;
}

export class HttpNetwork {
  readonly #options: HttpNetworkOptions;
  readonly #servers = new Map<string, Server>();

  constructor(options: HttpNetworkOptions) {
    this.#options = options;
  }

  /**
   * Registers the server of a host: HOST:PORT, or HOST for all ports. It ends with the process.
   */
  serve(host: string, handler: HttpHandler, runtime: ProcessRuntime | null): void {
    const key = host.toLowerCase();
    if (!/^[^\s/?#@]+$/u.test(key)) {
      throw invalid(`the host must be HOST or HOST:PORT, not ${JSON.stringify(host)}`);
    }
    if (this.#servers.has(key)) throw invalid(`${host} has a server already`);
    const server = { handler, runtime };
    this.#servers.set(key, server);
    runtime?.onEnd(() => this.#servers.delete(key));
  }

  /** Returns the function `fetch` of a process. */
  fetchOf(runtime: ProcessRuntime): typeof fetch {
    return async (input, init) => {
      const request = new Request(input, init);
      const body = request.body === null ? null : await request.arrayBuffer();
      const { promise, resolve, reject } = Promise.withResolvers<Response>();
      const onAbort = (): void => reject(request.signal.reason as Error);
      if (request.signal.aborted) onAbort();
      request.signal.addEventListener('abort', onAbort, { once: true });
      runtime.depart(() => {
        this.#options.onSent(`${request.method} ${request.url}`);
        void runtime.receive(this.#exchange(request, body)).then(resolve, reject);
      });
      try {
        return await promise;
      } finally {
        request.signal.removeEventListener('abort', onAbort);
      }
    };
  }

  async #exchange(request: Request, body: ArrayBuffer | null): Promise<Response> {
    await this.#delay();
    const { hostname, port, protocol, host } = new URL(request.url);
    const fullName = `${hostname}:${port === '' ? (protocol === 'https:' ? 443 : 80) : port}`;
    const server = this.#servers.get(fullName) ?? this.#servers.get(hostname);
    if (server === undefined) {
      throw broken('ECONNREFUSED', `no simulated server at ${host}: provide it with cluster.serve()`);
    }
    const { method, headers } = request;
    const response = await this.#answer(server, new Request(request.url, { method, headers, body }));
    await this.#delay();
    return response;
  }

  /** Calls the handler in its process. Rejects if the process ends before the answer has left. */
  #answer({ handler, runtime }: Server, request: Request): Promise<Response> {
    const call = async (): Promise<Response> => {
      let response: Response;
      try {
        response = await handler(request);
      } catch (error) {
        const text = messageOf(error);
        return new Response(text, { status: 500 });
      }
      if (!(response instanceof Response)) throw invalid(`the server of ${request.url} has returned no Response`);
      if (response.type === 'error') throw broken('ECONNRESET', 'the server has closed the connection');
      const content = response.body === null ? null : await response.arrayBuffer();
      const { status, headers } = response;
      return new Response(content, { status, headers });
    };
    if (runtime === null) {
      this.#options.time.letCallbacksRun();
      return call();
    }
    const { promise, resolve, reject } = Promise.withResolvers<Response>();
    const forget = runtime.onEnd(() => reject(broken('ECONNRESET', `the process of ${request.url} has ended`)));
    runtime.arrive(() => {
      void runtime.receive(call()).then((response) => {
        this.#options.onSent(`the answer to ${request.method} ${request.url}`);
        resolve(response);
      }, reject);
    });
    return promise.finally(forget);
  }

  #delay(): Promise<void> {
    const { time, random } = this.#options;
    return new Promise((resolve) => void time.schedule(0.5 + random.float(), resolve));
  }
}

/** Returns the error of `fetch` for a connection that failed. */
function broken(code: string, message: string): TypeError {
  return new TypeError('fetch failed', { cause: Object.assign(new Error(message), { code }) });
}
