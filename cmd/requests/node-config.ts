/** Derives how a command reaches a node from the options that this node is started with. */
import { isWildcardHost } from '../../src/base/hosts.ts';
import type { Derive } from '../parsing/options.ts';

/** Plain HTTP comes first: on the node's own machine it needs no certificate. */
export const endpointOfNode: Derive = (textOf) => {
  const http = textOf('http')?.trim();
  if (http === undefined) return undefined;
  if (http !== 'off') return urlOf('http', http, '127.0.0.1');
  const https = textOf('https')?.trim();
  if (https === undefined) return undefined;
  // The certificate names the host that the node announces.
  const name = textOf('name')?.trim() ?? 'n1';
  const own = (textOf('initialCluster') ?? '').split(',').find((entry) => entry.split('=')[0]!.trim() === name);
  const peer = textOf('advertise') ?? own?.split('=')[1] ?? textOf('listen') ?? '';
  return textOf('httpAdvertise') ?? urlOf('https', https, partsOf(peer).host ?? '127.0.0.1');
};

/** The file of a certificate also has its issuers. */
export const authoritiesOfNode: Derive = (textOf) =>
  textOf('endpoints') === undefined && textOf('http')?.trim() === 'off' ? textOf('tlsCert') : undefined;

/** `ownHost`: stands for a wildcard. Undefined for port 0, which only the node resolves. */
function urlOf(scheme: string, address: string, ownHost: string): string | undefined {
  const { host, port } = partsOf(address);
  return port === '0' ? undefined : `${scheme}://${host ?? ownHost}:${port}`;
}

/** `host` is null if it names no machine. */
function partsOf(address: string): { readonly host: string | null; readonly port: string } {
  const [, host = '', port = ''] = /^(?:(.*):)?(.*)$/su.exec(address.trim())!;
  return { host: host === '' || isWildcardHost(host.replaceAll(/^\[|\]$/gu, '')) ? null : host, port };
}
