/** Chooses the network of a run, with the reason. */
import type { HostNetwork } from '../../../../src/lab/network/host-network.ts';
import { PORTS } from '../../../support/processes/ports.ts';
import { createNamespaces, probeNamespaces } from './namespaces.ts';
import { createProxy, probeProxy } from '../../../../src/lab/network/proxy.ts';

export const NETWORKS = ['auto', 'proxy', 'namespaces'] as const;
export type NetworkChoice = (typeof NETWORKS)[number];

export interface NetworkFound {
  readonly kind: HostNetwork['kind'];
  /** Reason, for the report. */
  readonly why: string;
}

/** Finds the network without creating it. Rejects if the requested one does not work here. */
export async function findNetwork(choice: NetworkChoice): Promise<NetworkFound> {
  let why = 'asked for';
  if (choice !== 'proxy') {
    const obstacle = await probeNamespaces();
    if (obstacle === null) {
      return { kind: 'namespaces', why: choice === 'auto' ? 'root, and the probe succeeded' : why };
    }
    if (choice === 'namespaces') throw new Error(`no network namespaces: ${obstacle}`);
    why = `no network namespaces: ${obstacle}`;
  }
  const reason = probeProxy();
  if (reason !== null) throw new Error(`no proxy: ${reason}`);
  return { kind: 'proxy', why };
}

export async function makeNetwork(found: NetworkFound, count: number, seed: number): Promise<HostNetwork> {
  if (found.kind === 'namespaces') return await createNamespaces(count);
  return await createProxy(count, seed, PORTS);
}
