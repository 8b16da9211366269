/**
 * Keeps libp2p from counting its connections. For each new connection it lists all others twice, to
 * compare their number with its limit, and copies the list once for each peer in it. Beside 10,000
 * clients that takes hundreds of milliseconds. The listening socket has the same limit at no cost.
 */
import type { Libp2p } from '@libp2p/interface';

interface Components {
  readonly connectionManager: Pick<Libp2p, 'getConnections'>;
}

/** A service of libp2p that empties the list of all connections. A peer keeps its list. */
export function uncountedConnections({ connectionManager }: Components): object {
  const connectionsOf = connectionManager.getConnections.bind(connectionManager);
  connectionManager.getConnections = (peer) => (peer === undefined ? [] : connectionsOf(peer));
  return {};
}
