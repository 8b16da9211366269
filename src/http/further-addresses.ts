/**
 * Listens on several addresses with one HTTP server, so that its limits, time-outs and metrics
 * cover all of them.
 */
import { lookup } from 'node:dns/promises';
import { createServer, type AddressInfo, type ListenOptions, type Server } from 'node:net';

import type { Logger } from '../api/kvorum-node.ts';

/**
 * Returns the addresses to listen on. `localhost` has an IPv4 and an IPv6 address, and clients use
 * either. Any other host is used as given.
 */
export async function addressesOf(host: string): Promise<readonly string[]> {
  if (host !== 'localhost') return [host];
  return [...new Set((await lookup(host, { all: true })).map(({ address }) => address))];
}

/**
 * Workers of `node:cluster` share a fixed HTTP port, as those of any server do. They would share
 * port 0 too, although each asks for a port of its own.
 */
export function isExclusive(port: number): boolean {
  return port === 0;
}

/**
 * Errors for addresses that this machine does not have. /etc/hosts may list ::1 without IPv6. No
 * client can use such an address, so the error is ignored.
 */
const NO_ADDRESS: ReadonlySet<string | undefined> = new Set(['EADDRNOTAVAIL', 'EAFNOSUPPORT']);

/**
 * Also listens at these addresses, on the port of `server`. Logs an address that is in use.
 */
export async function listenFurther(
  server: Server,
  addresses: readonly string[],
  exclusive: boolean,
  logger: Logger | undefined,
): Promise<readonly Server[]> {
  const { port } = server.address() as AddressInfo;
  const further: Server[] = [];
  for (const host of addresses) {
    // Same options as the HTTP server of Node.js.
    const listener = createServer({ allowHalfOpen: true, noDelay: true }, (socket) =>
      server.emit('connection', socket),
    );
    const error = await listen(listener, { host, port, exclusive });
    if (error === null) further.push(listener);
    else if (!NO_ADDRESS.has(error.code)) {
      logger?.warn({ err: error, host, port }, 'HTTP API cannot listen on one of the addresses of localhost');
    }
  }
  return further;
}

/** Closes a server. Resolves when its connections have ended too. */
export function closeServer(server: Server): Promise<void> {
  return new Promise((resolve) => {
    server.close(() => resolve());
  });
}

function listen(server: Server, options: ListenOptions): Promise<NodeJS.ErrnoException | null> {
  return new Promise((resolve) => {
    server.on('error', resolve);
    server.listen(options, () => resolve(null));
  });
}
