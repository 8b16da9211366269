/**
 * Keeps libp2p's peer store empty. Every dial names its address and its protocol, so nothing reads
 * the store. But libp2p would write a record for each connection and stream, and load the collation
 * tables of ICU to sort it. On Deno, the lock of the store would keep the process alive.
 */
import { NotFoundError, type Libp2p, type Peer, type PeerId, type PeerStore } from '@libp2p/interface';

/** Call this before any use of the store. All parts of libp2p share the object. */
export function disablePeerStore({ peerStore }: Pick<Libp2p, 'peerStore'>): void {
  const write = (id: PeerId): Promise<Peer> =>
    Promise.resolve({ id, addresses: [], protocols: [], metadata: new Map(), tags: new Map() });
  const empty: Partial<PeerStore> = {
    merge: write,
    patch: write,
    get: () => Promise.reject(new NotFoundError()),
    all: () => Promise.resolve([]),
  };
  Object.assign(peerStore, empty);
}
