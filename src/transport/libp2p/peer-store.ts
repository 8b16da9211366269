/**
 * Keeps libp2p's peer store empty. Every dial names its address and its protocol, so nothing reads
 * the store. But libp2p would write a record for each connection and stream, and load the collation
 * tables of ICU to sort it. The first lock of the store also opens a BroadcastChannel that is never
 * closed, and that keeps a process of Deno alive.
 */
import {
  NotFoundError,
  type Libp2pEvents,
  type Peer,
  type PeerId,
  type PeerStore,
  type TypedEventTarget,
} from '@libp2p/interface';

interface Components {
  readonly peerStore: PeerStore;
  readonly events: TypedEventTarget<Libp2pEvents>;
}

/** A service of libp2p that cuts both ways into the store: its methods, and events about peers. */
export function emptyPeerStore({ peerStore, events }: Components): object {
  const write = (id: PeerId): Promise<Peer> =>
    Promise.resolve({ id, addresses: [], protocols: [], metadata: new Map(), tags: new Map() });
  const empty: Partial<PeerStore> = {
    merge: write,
    patch: write,
    get: () => Promise.reject(new NotFoundError()),
    all: () => Promise.resolve([]),
  };
  // The store listens to these events in newer versions, such as 12.0.39. The transport needs only
  // the events about connections.
  const dispatch = events.dispatchEvent.bind(events);
  events.dispatchEvent = (event) =>
    event.type === 'peer:connect' || event.type === 'peer:disconnect' || dispatch(event);
  Object.assign(peerStore, empty);
  return {};
}
