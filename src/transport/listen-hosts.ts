/**
 * Chooses the IP addresses to listen on. The host of a peer address may be a name by which others
 * reach this node. This machine may resolve it to the address of a router in front of it, or to a
 * loopback address. Debian, for example, writes its own name to /etc/hosts as 127.0.1.1.
 */
import { lookup } from 'node:dns/promises';
import { isIP } from 'node:net';
import { networkInterfaces } from 'node:os';
import { setTimeout as sleep } from 'node:timers/promises';
import { isLoopbackHost } from '../base/hosts.ts';
import type { TransportLogger } from './base-transport.ts';

const RETRY_MS = 1000;
/** Number of attempts between two log lines. */
const LOG_EVERY = 10;

/**
 * Resolves `host` and waits until it has an address, which may take some seconds for the name of a
 * container. Rejects with the reason of the signal.
 */
export async function findListenHosts(
  host: string,
  { logger, signal }: { readonly logger?: TransportLogger | undefined; readonly signal?: AbortSignal | undefined },
): Promise<readonly string[]> {
  if (isIP(host) !== 0) return [host];
  for (let attempt = 0; ; attempt++) {
    signal?.throwIfAborted();
    const found = await lookup(host, { all: true }).catch((error: unknown) => {
      if (attempt % LOG_EVERY === 0) {
        const message = `cannot listen for peers yet: waiting until ${host}, the host of the peer address, resolves`;
        logger?.warn({ host, err: error }, message);
      }
      return [];
    });
    if (found.length > 0) return chooseListenHosts(host, found.map(addressOf), ownAddresses(), logger);
    await sleep(RETRY_MS, undefined, { signal }).catch(() => signal?.throwIfAborted());
  }
}

/** Chooses from the addresses of the name (`found`) and those of this machine (`own`). */
export function chooseListenHosts(
  host: string,
  found: readonly string[],
  own: readonly string[],
  logger?: TransportLogger,
): readonly string[] {
  const unique = [...new Set(found)];
  if (isLoopbackHost(host)) return unique;
  // Excludes link-local addresses, which need the name of their interface.
  const reachable = unique.filter(
    (address) => own.includes(address) && !isLoopbackHost(address) && !/^fe80:/iu.test(address),
  );
  if (reachable.length > 0) return reachable;
  logger?.warn(
    { host, addresses: unique },
    `${host} resolves to ${unique.join(', ')}, where other nodes cannot reach this machine: listening on all interfaces`,
  );
  // `::` includes IPv4, but cannot be listened on without IPv6.
  return [own.some((address) => isIP(address) === 6) ? '::' : '0.0.0.0'];
}

function ownAddresses(): string[] {
  return Object.values(networkInterfaces()).flatMap((addresses = []) => addresses.map(addressOf));
}

function addressOf({ address }: { readonly address: string }): string {
  return address;
}
