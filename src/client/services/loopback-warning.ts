/** Warning about an instance address that callers on other machines cannot reach. */
import { isLoopbackHost, isWildcardHost } from '../../base/hosts.ts';
import { warn } from '../../base/warning.ts';
import type { ClientContext } from '../client-context.ts';

/**
 * Emits the warning if the cluster has members on other machines. Does nothing if the member list
 * cannot be read.
 */
export async function warnOfLoopback(context: ClientContext, service: string, address: string): Promise<void> {
  if (!isLocalOnly(address)) return;
  const members = await context.caller
    .run('read', {}, (transport, attempt) => transport.members(attempt))
    .catch(() => []);
  const elsewhere = members.flatMap(({ addresses }) => addresses).find((one) => !isLocalOnly(one));
  if (elsewhere === undefined) return;
  warn(
    `service ${service}: only this machine can reach ${address}, but the cluster has members on other machines, such ` +
      `as ${elsewhere}: register an address that callers reach`,
  );
}

/** Warns of an address that only says where a server listens, such as `0.0.0.0:8080`. */
export function warnOfWildcard(space: string, address: string): void {
  // An IPv6 wildcard often lacks its brackets.
  if (!isWildcardHost(hostOf(address)) && !address.startsWith(':::')) return;
  warn(`shard space ${space}: ${address} leads each machine to itself: join with an address that callers reach`);
}

/** True for an address (HOST:PORT or a URL) that leads each machine to itself. */
function isLocalOnly(address: string): boolean {
  const host = hostOf(address);
  return isLoopbackHost(host) || isWildcardHost(host);
}

function hostOf(address: string): string {
  return /^(?:[a-z][a-z\d+.-]*:\/\/)?(\[[^\]]*\]|[^:/]*)/iu.exec(address)?.[1] ?? '';
}
