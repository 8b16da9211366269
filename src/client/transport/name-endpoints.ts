/**
 * Finds an endpoint for each address of a DNS name that stands for several nodes.
 *
 * Over HTTP the URL keeps the name, so TLS, the Host header and virtual hosts work as they do for
 * the name itself. `fetch` cannot choose the address of a name, so these endpoints use `node:http`.
 * Browsers have neither that module nor a resolver, and keep to the name.
 */
import type { LookupFunction } from 'node:net';
import { alternativeAddresses, type FoundAddress } from '../../base/name-addresses.ts';
import { NAMES } from '../../base/name-resolver.ts';
import type { ClientTransport } from './api.ts';
import { builtin } from './builtin.ts';
import type { AddEndpoint } from './endpoints.ts';
import type { SendRequest } from './http-link.ts';
import { nodeFetch, type Authorities, type NodeFetch } from './node-fetch.ts';

/** Resolves with null if the name cannot be resolved: a call to the name reports that. */
function lookUp(host: string): Promise<readonly FoundAddress[] | null> {
  return builtin('node:dns') === undefined ? Promise.resolve(null) : NAMES.addressesOf(host).catch(() => null);
}

/** A configured endpoint whose host is a name. */
export interface NamedEndpoint {
  readonly endpoint: string;
  /** Opens an endpoint, with `fetch` in place of the global one. */
  readonly open: (endpoint: string, fetch?: SendRequest) => ClientTransport;
  readonly ca: Authorities;
  /** Address → function that removes its endpoint. */
  readonly added: Map<string, ReturnType<AddEndpoint>>;
}

/** Adds an endpoint for each new address of the name, and removes those that it no longer has. */
export async function followName({ endpoint, open, ca, added }: NamedEndpoint, add: AddEndpoint): Promise<void> {
  const { protocol, hostname, port } = new URL(endpoint);
  const all = await lookUp(hostname);
  if (all === null) return;
  const found = alternativeAddresses(all);
  const openAt = (at: FoundAddress): ClientTransport => {
    if (protocol === 'kvorum:') return open(`kvorum://${at.family === 6 ? `[${at.address}]` : at.address}:${port}`);
    const { fetch, close } = connectionsTo(at, endpoint, ca);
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
function connectionsTo(at: FoundAddress, endpoint: string, ca: Authorities): NodeFetch {
  // The address may pass to another machine, so each new connection checks that the name has it.
  const lookup: LookupFunction = (host, { all }, done) => {
    void lookUp(host).then((found) => {
      if (found?.some(({ address }) => address === at.address) === false) {
        done(Object.assign(new Error(`${host} no longer has the address ${at.address}`), { code: 'ENOTFOUND' }), '');
      } else if (all === true) done(null, [at]);
      else done(null, at.address, at.family);
    });
  };
  return nodeFetch(endpoint, { ca, lookup });
}
