/** Ends the HTTP server of the program when the instance closes, so that no request is lost. */
import type { IncomingMessage, Server as HttpServer, ServerResponse } from 'node:http';
import { Server } from 'node:net';
import { setImmediate as turn } from 'node:timers/promises';

import { sleep, within } from '../../base/environment.ts';
import type { Duration } from '../../client/index.ts';
import { KvorumError } from '../../errors.ts';
import { closeServer } from '../../http/further-addresses.ts';
import type { OptionNames } from '../options.ts';
import type { KitEnvironment } from '../types.ts';

/**
 * The methods of a server that `close` uses. An HTTP/2 server lacks the method that closes idle
 * connections.
 */
type Listener = Server & Partial<Pick<HttpServer, 'closeAllConnections' | 'closeIdleConnections'>>;

/** HTTP server of Node.js, or an app that has one, such as that of fastify. */
export type RequestServer = Listener | { readonly server: Listener; close(): PromiseLike<unknown> };

/** Options of `service.close`, for a shutdown that loses no request. */
export interface CloseOptions {
  /**
   * HTTP server of the program. It serves requests for `delay`, then refuses connections, and ends
   * when the open requests are answered, after 10 s at the latest. The shards are handed over after
   * that.
   */
  readonly server?: RequestServer | undefined;
  /**
   * Time in which load balancers notice that the instance is not ready, and send no more requests.
   * Default '5s' with a `server`, otherwise 0. Under `node --watch`, there is no delay.
   */
  readonly delay?: Duration | undefined;
}

export const CLOSE_OPTIONS: OptionNames<CloseOptions> = { server: true, delay: true };

/**
 * Longest time that open requests may take. Kubernetes kills a process after 30 s, and the shards
 * need up to 10 s.
 */
const REQUESTS_TIMEOUT_MS = 10_000;
/** Interval at which connections are closed whose last request has ended. */
const IDLE_CHECK_MS = 50;

/** Resolves when all requests are answered. Rejects with ERR_TIMEOUT after cutting them off. */
export async function drainRequests(
  environment: KitEnvironment,
  delayMs: number,
  app: RequestServer | undefined,
): Promise<void> {
  const server = app instanceof Server ? app : app?.server;
  // Otherwise a client could send a request on a connection that is being closed.
  server?.prependListener('request', endConnection);
  await sleep(environment, isWatched() ? 0 : delayMs);
  if (app === undefined || server === undefined) return;
  let isOpen = true;
  const closed = (app instanceof Server ? closeServer(app) : Promise.resolve(app.close())).finally(() => {
    isOpen = false;
  });
  const endsAt = environment.now() + REQUESTS_TIMEOUT_MS;
  while (isOpen && environment.now() < endsAt) {
    server.closeIdleConnections?.();
    await within(environment, IDLE_CHECK_MS, closed);
    // Reads what has arrived while the event loop was blocked.
    await turn();
  }
  if (isOpen) {
    server.closeAllConnections?.();
    closed.catch(() => undefined);
    throw new KvorumError('ERR_TIMEOUT', `requests that took longer than ${REQUESTS_TIMEOUT_MS} ms were cut off`);
  }
  await closed;
}

/**
 * Whether `node --watch` runs this process. Node.js has no API for that, and takes the flag out of
 * `execArgv`. If it stops setting this variable, restarts are only slower.
 */
function isWatched(): boolean {
  return process.env['WATCH_REPORT_DEPENDENCIES'] === '1';
}

/** Ends the connection with the answer to this request. */
function endConnection(request: IncomingMessage, response: ServerResponse): void {
  if (request.httpVersionMajor === 1) response.setHeader('connection', 'close');
}
