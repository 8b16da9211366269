/** Starts and stops the HTTP server. */
import { isIPv6, type AddressInfo } from 'node:net';
import { clearTimeout, setTimeout } from 'node:timers';

import type { FastifyInstance } from 'fastify';

import { KvorumError } from '../errors.ts';
import type { KvorumNode, TlsOptions } from '../api/kvorum-node.ts';
import { createApp } from './app.ts';
import { addressesOf, closeServer, isExclusive, listenFurther } from './further-addresses.ts';
import { isLoopbackHost } from '../base/hosts.ts';
import type { GuestPort } from './guest/guest-port.ts';
import type { ServeOptions } from './options.ts';
import type { ServerContext } from './server-context.ts';
import { TlsListener } from './tls/tls-listener.ts';
import { refuseUnsafeSettings } from './unsafe-settings.ts';

export interface HttpServer {
  /** Base URL, without a slash at the end. */
  readonly url: string;
  /** The same with HTTPS; null without TLS. */
  readonly secureUrl: string | null;
  /** Returns why the server refuses every caller on another machine, or null. */
  problem(): string | null;
  /**
   * Refuses new requests with 503 ERR_CLOSED, and closes their connections. Streams end with the
   * same error. Requests in progress go on. Probes and metrics still work, and `/readyz` answers
   * 503. The port stays open until `close`, so that clients get the error.
   */
  stopAccepting(): void;
  /**
   * Stops accepting, waits for requests in progress (by default up to 2000 ms), and closes. Can be
   * called repeatedly.
   */
  close(options?: { drainTimeoutMs?: number }): Promise<void>;
}

/**
 * Serves `node`. Rejects ERR_ADDRESS_IN_USE if the port is in use, ERR_CONFIG if the address cannot
 * be used or the settings are unsafe.
 */
export async function startHttp(node: KvorumNode, options: ServeOptions = {}): Promise<HttpServer> {
  refuseUnsafeSettings(options);
  const { app, serverContext, guestPort } = createApp(node, options);
  const { host = '127.0.0.1', port = 7101, logger, plain = true, tls } = options;
  if (!plain && tls === undefined) throw new KvorumError('ERR_CONFIG', 'http.plain is false, and http.tls is missing');
  let url: string | null = null;
  let secureUrl: string | null = null;
  const further: Closable[] = [];
  try {
    if (plain) {
      const [first = host, ...others] = await addressesOf(host);
      await app.listen({ host: first, port, exclusive: isExclusive(port) });
      for (const server of await listenFurther(app.server, others, isExclusive(port), logger)) {
        further.push({ close: () => closeServer(server) });
      }
      const address = app.server.address() as AddressInfo;
      serverContext.listeners.beyondLoopback.set('http', !isLoopbackHost(address.address));
      url = urlOf('http', address);
    }
    if (tls !== undefined) {
      const listener = await listenTls(app, serverContext, tls);
      further.push(listener);
      serverContext.tls = listener;
      serverContext.listeners.beyondLoopback.set('https', !isLoopbackHost(listener.address.address));
      secureUrl = urlOf('https', listener.address);
      logger?.info({ url: secureUrl, notAfter: new Date(listener.notAfterMs) }, 'HTTP API is listening with TLS');
    }
  } catch (error) {
    await Promise.all(further.map((server) => server.close()));
    await app.close();
    throw KvorumError.is(error) ? error : listenError(error as NodeJS.ErrnoException, host, port);
  }
  if (serverContext.listeners.beyondLoopback.get('http') === true) {
    logger?.warn(
      { host, url },
      'HTTP API is listening beyond loopback without TLS: tokens and values are not encrypted',
    );
  }
  let closing: Promise<void> | null = null;
  return {
    url: url ?? secureUrl!,
    secureUrl,
    problem: () => serverContext.listeners.problem(),
    stopAccepting: () => {
      serverContext.stopAccepting();
      guestPort?.stopAccepting();
    },
    close: ({ drainTimeoutMs = 2000 } = {}) =>
      (closing ??= shutDown(app, further, serverContext, guestPort, drainTimeoutMs)),
  };
}

/** A server that passes its connections on to the HTTP server. */
interface Closable {
  close(): Promise<void>;
}

async function listenTls(app: FastifyInstance, serverContext: ServerContext, tls: TlsOptions): Promise<TlsListener> {
  const { logger, options, limiter } = serverContext;
  const listener = new TlsListener(app.server, {
    ...tls,
    logger,
    connections: limiter.connections,
    // A proxy offers both, and needs HTTP/2 for gRPC. A closing node takes no new connection of
    // HTTP/2, and still answers probes.
    protocols: () => (limiter.closing || options.guest === undefined ? ['http/1.1', 'h2'] : ['h2', 'http/1.1']),
    readEveryMs: options.readCertificateEveryMs,
    reloaded: () => serverContext.audit?.record({ call: 'reloadCertificate' }),
  });
  try {
    await listener.listen();
  } catch (error) {
    await listener.close();
    throw listenError(error as NodeJS.ErrnoException, tls.host ?? '127.0.0.1', tls.port);
  }
  if (!app.server.listening) {
    await app.ready();
    // Node.js prepares the time-outs of its HTTP server at this event. The server itself has no
    // port here.
    app.server.emit('listening');
  }
  return listener;
}

async function shutDown(
  app: FastifyInstance,
  further: readonly Closable[],
  serverContext: ServerContext,
  guestPort: GuestPort | null,
  drainTimeoutMs: number,
): Promise<void> {
  serverContext.stopAccepting();
  guestPort?.stopAccepting();
  await serverContext.limiter.drained(drainTimeoutMs);
  const closed = Promise.all([app.close(), ...further.map((server) => server.close())]);
  // Idle connections would keep the server open. The others get some time to send their answers.
  app.server.closeIdleConnections();
  guestPort?.closeIdleConnections();
  const timer = setTimeout(() => {
    app.server.closeAllConnections();
    guestPort?.closeAllConnections();
  }, 250);
  await closed;
  clearTimeout(timer);
}

function listenError(error: NodeJS.ErrnoException, host: string, port: number): KvorumError {
  const where = `${isIPv6(host) ? `[${host}]` : host}:${port}`;
  if (error.code === 'EADDRINUSE') {
    const message = `HTTP cannot listen on ${where}: the address is in use`;
    return new KvorumError('ERR_ADDRESS_IN_USE', message, { cause: error, details: { address: where } });
  }
  const message = `HTTP cannot listen on ${where}: ${error.message}`;
  return new KvorumError('ERR_CONFIG', message, { cause: error, details: { address: where } });
}

/** Returns the URL for clients on this machine. */
function urlOf(scheme: 'http' | 'https', { address, port }: AddressInfo): string {
  if (address === '0.0.0.0') return `${scheme}://127.0.0.1:${port}`;
  if (address === '::') return `${scheme}://[::1]:${port}`;
  return `${scheme}://${isIPv6(address) ? `[${address}]` : address}:${port}`;
}
