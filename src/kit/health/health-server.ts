/**
 * HTTP server for the platform: liveness, readiness and metrics of an instance. Beyond loopback,
 * only the probes need no token, because the metrics name flows and count orders (ADR 0101).
 */
import { createServer, type IncomingMessage, type Server, type ServerResponse } from 'node:http';
import { isIP, isIPv6, type AddressInfo, type Server as Listener } from 'node:net';
import type { Registry } from 'prom-client';

import { invalidOption, KvorumError, messageOf } from '../../errors.ts';
import { isLoopbackHost, isWildcardHost } from '../../base/hosts.ts';
import { BearerTokens } from '../../http/bearer-tokens.ts';
import { addressesOf, closeServer, isExclusive, listenFurther } from '../../http/further-addresses.ts';
import type { Readiness } from './readiness.ts';

export interface HealthServerOptions {
  readonly host: string;
  /** 0: the system chooses. */
  readonly port: number;
  readonly metricsToken?: string | undefined;
  readonly registry: Registry;
  readonly readiness: Readiness;
}

interface Answer {
  readonly status: number;
  readonly type: string;
  readonly body: string;
}

const TEXT = 'text/plain; charset=utf-8';

export class HealthServer {
  readonly #options: HealthServerOptions;
  readonly #server: Server;
  readonly #tokens: BearerTokens | null;
  #further: readonly Listener[] = [];

  private constructor(options: HealthServerOptions) {
    this.#options = options;
    this.#tokens = options.metricsToken === undefined ? null : new BearerTokens(options.metricsToken, null);
    this.#server = createServer((request, response) => void this.#handle(request, response));
  }

  /**
   * Rejects with ERR_ADDRESS_IN_USE if the port is in use, and with ERR_CONFIG if the address
   * cannot be used or the token can be guessed.
   */
  static async listen(options: HealthServerOptions): Promise<HealthServer> {
    const server = new HealthServer(options);
    await server.#listen();
    return server;
  }

  /** URL for callers on this machine, for example `http://127.0.0.1:9080`. */
  get url(): string {
    const { address, port } = this.#server.address() as AddressInfo;
    if (!isWildcardHost(address)) return `http://${isIPv6(address) ? `[${address}]` : address}:${port}`;
    return `http://${isIPv6(address) ? '[::1]' : '127.0.0.1'}:${port}`;
  }

  async close(): Promise<void> {
    const closed = Promise.all([this.#server, ...this.#further].map(closeServer));
    this.#server.closeAllConnections();
    await closed;
  }

  async #listen(): Promise<void> {
    const { host, port } = this.#options;
    if (!Number.isInteger(port) || port < 0 || port > 65_535) {
      throw invalidOption('healthPort', 'must be an integer from 0 to 65535');
    }
    try {
      const [first = host, ...others] = await addressesOf(host);
      await new Promise<void>((resolve, reject) => {
        this.#server.once('error', reject);
        this.#server.listen({ host: first, port, exclusive: isExclusive(port) }, () => {
          this.#server.off('error', reject);
          resolve();
        });
      });
      this.#further = await listenFurther(this.#server, others, isExclusive(port), undefined);
    } catch (error) {
      const { code, message } = error as NodeJS.ErrnoException;
      const where = `${isIPv6(host) ? `[${host}]` : host}:${port}`;
      throw new KvorumError(
        code === 'EADDRINUSE' ? 'ERR_ADDRESS_IN_USE' : 'ERR_CONFIG',
        `the health server cannot listen on ${where}: ${message}`,
        { cause: error, details: { address: where } },
      );
    }
  }

  async #handle(request: IncomingMessage, response: ServerResponse): Promise<void> {
    const { status, type, body } = await this.#answer(request);
    if (status === 401) response.setHeader('www-authenticate', 'Bearer realm="kvorum"');
    response.writeHead(status, { 'content-type': type, 'cache-control': 'no-store' });
    response.end(request.method === 'HEAD' ? undefined : body);
  }

  async #answer(request: IncomingMessage): Promise<Answer> {
    const path = request.url?.replace(/\?.*$/u, '');
    if (isForeignPage(request)) return text(403, 'unknown host name');
    if (request.method !== 'GET' && request.method !== 'HEAD') return text(405, 'only GET');
    if (path === '/healthz') return text(200, 'ok');
    if (path === '/readyz') {
      const { isReady, reason } = await this.#options.readiness.state();
      return text(isReady ? 200 : 503, reason);
    }
    if (path !== '/metrics') return text(404, 'try /healthz, /readyz or /metrics');
    if (!this.#mayReadMetrics(request)) {
      return text(401, '/metrics needs Authorization: Bearer with the metricsToken that the service was started with');
    }
    const { registry } = this.#options;
    try {
      return { status: 200, type: registry.contentType, body: await registry.metrics() };
    } catch (error) {
      // A metric of the user failed to read its value.
      return text(500, messageOf(error));
    }
  }

  #mayReadMetrics({ headers }: IncomingMessage): boolean {
    if (this.#tokens === null) return isLoopbackHost((this.#server.address() as AddressInfo | null)?.address ?? '');
    return this.#tokens.has(/^Bearer +(\S+)$/iu.exec(headers.authorization ?? '')?.[1] ?? '');
  }
}

function text(status: number, line: string): Answer {
  return { status, type: TEXT, body: `${line}\n` };
}

/**
 * True for a browser on this machine that knows this server by the name of another machine: a web
 * page has pointed its own name here to read the metrics. Browsers send Accept-Language; `fetch` of
 * Node.js does too, but with Sec-Fetch-Mode and without Sec-Fetch-Site.
 */
function isForeignPage({ headers, socket }: IncomingMessage): boolean {
  const { host = '' } = headers;
  const name = host.startsWith('[') ? host.replace(/\](?::\d*)?$/u, ']') : host.replace(/:\d*$/u, '');
  const isNode = headers['sec-fetch-mode'] !== undefined && headers['sec-fetch-site'] === undefined;
  const isBrowser = headers['accept-language'] !== undefined && !isNode;
  if (!isBrowser || !isLoopbackHost(socket.remoteAddress ?? '')) return false;
  return !isLoopbackHost(name) && isIP(name.replace(/^\[|\]$/gu, '')) === 0;
}
