/**
 * HostInternals is a service of the libp2p host that reaches two of its private parts: the socket
 * that listens, and a timer that libp2p never stops. They may change in any release, so
 * package.json pins exact versions of libp2p's packages.
 */
import type { Server } from 'node:net';
import type { Startable } from '@libp2p/interface';
import { invariant } from '../../errors.ts';

export interface HostInternals extends Startable {
  /** Returns the port of the first listener. The host must listen. */
  boundPort(): number;
}

interface Components {
  readonly transportManager: { getListeners(): readonly { readonly server?: Server }[] };
  readonly addressManager: { readonly _updatePeerStoreAddresses: { stop(): void } };
}

export function hostInternals(components: object): HostInternals {
  const { transportManager, addressManager } = components as Components;
  return {
    // The addresses that libp2p reports may be empty. They leave out public addresses until a peer
    // has confirmed them, and `::` on a machine without an IPv6 address.
    boundPort() {
      const address = transportManager.getListeners()[0]?.server?.address();
      invariant(typeof address === 'object' && address !== null, 'unsupported version of libp2p: no listening socket');
      return address.port;
    },
    start: () => undefined,
    stop: () => undefined,
    // Closing a listener starts this timer, which would keep the process alive for a second.
    afterStop: () => addressManager._updatePeerStoreAddresses.stop(),
  };
}
