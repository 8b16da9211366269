/**
 * Transport is the interface between the driver and the network: frames to and from admitted peers,
 * on one long-lived stream per channel and direction. Two implementations pass the same conformance
 * suite: libp2p (`libp2p-transport.ts`) and memory (`memory-transport.ts`).
 *
 * Frames are delivered at most once, and in order within a channel of a connection. A frame may be
 * lost, never altered.
 */
import type { NodeId } from '../raft/types.ts';
import type { DialFailure } from './dial-failure.ts';

/**
 * A class of traffic with its own stream and queue, so that a heartbeat never waits behind a
 * snapshot.
 */
export type Channel = 'raft' | 'snapshot' | 'client' | 'gossip' | 'ping' | 'dht';

export const CHANNELS: readonly Channel[] = ['raft', 'snapshot', 'client', 'gossip', 'ping', 'dht'];

/**
 * Facts about a node that peers exchange in the admission handshake, after each has proved that it
 * has the cluster secret or a token. Plain JSON data. The transport only carries it; the
 * driver decides in `admit`.
 */
export interface Hello {
  /** Decimal cluster id; null before bootstrap. */
  readonly clusterId: string | null;
  readonly id: NodeId;
  readonly name: string;
  /** libp2p peer id, base58. The transport compares it with the one that noise authenticated. */
  readonly peerId: string;
  readonly bootEpoch: number;
  /** HOST:PORT at which other nodes reach the peer port. */
  readonly address: string;
  /** URL of its HTTP API, '' if it has none. */
  readonly http: string;
  /** Process id on its host, shown in /v1/cluster. */
  readonly pid: number;
  /** Oldest version of the wire format that the node speaks; see protocol-range.ts. */
  readonly protocol: number;
  /**
   * Fields of the driver (bootstrap map and state, highest index …). Plain JSON data. The transport
   * reads only `role`, the JoinRole that a peer with a join token asks for (absent: voter), and
   * `client`, which is true for a client.
   */
  readonly extra: Readonly<Record<string, unknown>>;
}

export interface Peer {
  readonly id: NodeId;
  readonly name: string;
  readonly address: string;
  readonly hello: Hello;
  /** Credential of the peer on the active connection. */
  readonly credential: PeerCredential;
  /** This node dialled the active connection. */
  readonly dialled: boolean;
  /** IP address at the other end of the active connection. */
  readonly host: string;
}

/** Role that a node asks for when it joins a cluster. */
export type JoinRole = 'voter' | 'learner' | 'agent';

/** Signed content of a join token. Its bearer shows it to every peer. */
export interface JoinClaims {
  /** Decimal cluster id. */
  readonly clusterId: string;
  /** Wall clock, milliseconds since the epoch. */
  readonly expiresMs: number;
  /** Role that the bearer may ask for. Null: any. */
  readonly role: JoinRole | null;
  /** Distinguishes two tokens with the same claims. Base64url. */
  readonly nonce: string;
}

/** A parsed join token, see `join-token.ts`. */
export interface JoinToken {
  readonly claims: JoinClaims;
  /** The claims as they were signed. */
  readonly claimsBytes: Uint8Array;
  /** Key that the bearer proves to have and never sends. */
  readonly key: Uint8Array;
}

/** Signed content of an access token. Its bearer shows it to the member that it calls. */
export interface AccessClaims {
  readonly clusterId: string;
  /** Principal of the access policy. */
  readonly name: string;
  readonly id: string;
  /** Wall clock, milliseconds since the epoch. */
  readonly expiresMs: number;
}

/** A parsed access token, see `access-token.ts`. */
export interface AccessToken {
  readonly claims: AccessClaims;
  /** The claims as they were signed. */
  readonly claimsBytes: Uint8Array;
  readonly key: Uint8Array;
}

/**
 * Proof that a node belongs to the cluster or may join it. `agentKey`: key of an agent, derived
 * from the secret. Null: the node has none, so it is a cluster of one and admits no peer.
 */
export type Credential =
  | {
      readonly secret: string;
      /**
       * Other forms of the secret, accepted from peers, and tried with peers that refuse `secret`.
       */
      readonly others?: readonly string[];
    }
  | {
      readonly agentKey: string;
      /** Other agent keys, from before and after a change of the secret. */
      readonly others?: readonly string[];
    }
  | { readonly token: JoinToken }
  /** Of a client, which dials members and does not listen. */
  | { readonly accessToken: AccessToken }
  | null;

/**
 * Credential that a peer has proved to have: the cluster secret, the agent key, a join token, or an
 * access token. A token is genuine and not expired. A join token allows the role that the peer's
 * Hello asks for, and the bearer of an access token is a client.
 *
 * `secret` is also the credential of every peer that the bearer of a token admits. `agentKey`
 * means that one of the two sides has only the agent key.
 */
export type PeerCredential =
  | { readonly type: 'secret' }
  | { readonly type: 'agentKey' }
  | { readonly type: 'token'; readonly role: JoinRole | null; readonly expiresMs: number }
  /** `token`: the text that the same client would send over HTTP. */
  | { readonly type: 'accessToken'; readonly claims: AccessClaims; readonly token: string };

export type PeerEvent =
  /**
   * Both sides admitted the peer; frames can flow. Sent again, with the newer Hello, when a newer
   * connection replaces the active one. Frames still in flight on the old connection are lost.
   */
  | { readonly type: 'up'; readonly peer: Peer }
  /** The last connection closed. Addresses passed to `connect` are redialled automatically. */
  | { readonly type: 'down'; readonly peer: Peer }
  /**
   * The peer's host refused the single redial after `down`: the peer's process is gone (D10 in
   * docs/adr/README.md).
   */
  | { readonly type: 'lost'; readonly peer: Peer }
  /**
   * One of the two sides refused admission. Sent once for each address and reason, until it
   * changes.
   */
  | {
      readonly type: 'refused';
      readonly address: string;
      readonly code: string;
      readonly message: string;
      /** The side that refused: this node (`us`) or the peer (`them`). */
      readonly by: 'us' | 'them';
      /**
       * Hello of the peer; null if admission ended before it (a wrong secret, an expired token).
       */
      readonly hello: Hello | null;
    };

/** Refusal of a peer that has dialled this node. */
export interface PeerRefusal {
  readonly code: string;
  readonly message: string;
  /** IP address of the peer. */
  readonly host: string;
  /** Null if the peer was refused before its Hello. */
  readonly hello: Hello | null;
  /** Null if the peer has proved none. */
  readonly credential: PeerCredential | null;
}

export type AdmissionResult =
  | { readonly ok: true }
  | { readonly ok: false; readonly code: string; readonly message: string };

export interface TransportHandlers {
  /** Returns the Hello of this node. Called at every handshake, since it may change. */
  hello(): Hello;
  /** Returns the former clusters whose access tokens are valid at this node. Default: none. */
  tokenIssuers?(): readonly string[];
  /**
   * Decides whether to admit a peer that has proved its credential. A refusal is sent to the peer
   * with its code and message.
   */
  admit(hello: Hello, credential: PeerCredential): AdmissionResult;
  /**
   * Receives a whole frame of the active connection, and the peer's credential there. The receiver
   * owns the bytes. Must not throw: an error closes the connection and counts as malformed.
   */
  frame(from: NodeId, channel: Channel, frame: Uint8Array, credential: PeerCredential): void;
  /** Reports that a part of a frame of the channel `client` has arrived, and more must follow. */
  arriving?(from: NodeId): void;
  peer(event: PeerEvent): void;
  /** Reports each refusal of a peer that has dialled this node, also repeated ones. */
  refused?(refusal: PeerRefusal): void;
  /**
   * Reports the result of dialling an address passed to `connect`. `id`: the member that is
   * connected now, whichever side dialled. Null: none yet, the address will be dialled again. The
   * `up` event, after which frames can flow, may come later. `failure`: why no node was reached;
   * null if a node is connected, or if one of the two sides refused admission.
   */
  dialled?(address: string, id: NodeId | null, failure: DialFailure | null): void;
  /**
   * Returns true for a peer that is not a member, such as a client or an agent: its state is
   * deleted when it disconnects, and `stats` omits it.
   */
  transient?(hello: Hello): boolean;
}

export interface Transport {
  /** HOST:PORT of the listener with the real port; '' if it does not listen. */
  readonly address: string;
  /**
   * Dials the address until `disconnect`, with back-off and jitter, and again whenever the
   * connection is lost.
   */
  connect(address: string): void;
  disconnect(address: string): void;
  /**
   * Dials an address once, unless the peer is connected. If a node with another key listens there,
   * the connection ends before admission, so neither side learns of the other's cluster. Without
   * this method, a restarted member waits for DNS.
   */
  dialPeer?(id: NodeId, address: string): void;
  /**
   * Finds the peer addresses that `address` stands for: several if its host is the name of several
   * machines, else itself. Null: the name cannot be resolved now. Calls `done` at once only for an
   * IP address. Absent in a network without DNS. `limit`: most addresses; default 32.
   */
  lookUp?(address: string, done: (found: readonly string[] | null) => void, limit?: number): void;
  /** Admitted peers that are connected now. */
  peers(): readonly Peer[];
  peer(id: NodeId): Peer | undefined;
  /**
   * Queues one frame and returns at once. The parts are concatenated on the wire, not copied
   * before. Returns false if the frame was dropped: the peer is not connected, or the queue of this
   * peer and channel is over its limit in bytes. Frames of one event-loop turn are sent together.
   */
  send(to: NodeId, channel: Channel, parts: readonly Uint8Array[]): boolean;
  /**
   * Opens the stream of a channel in advance, which saves the first frame a few milliseconds. Does
   * nothing while the peer is not connected.
   */
  prepare(to: NodeId, channel: Channel): void;
  /** Bytes queued and not yet passed to the operating system. */
  queuedBytes(to: NodeId, channel: Channel): number;
  /**
   * Closes every connection to the peer gracefully: data already written to open streams is sent
   * first. The peer gets no reason and may connect again; an address passed to `connect` is dialled
   * again. The `down` event comes before this returns.
   */
  hangUp(id: NodeId): void;
  /** As `hangUp`, but only for connections on which one side authenticated with a join token. */
  hangUpTokenLinks(id: NodeId): void;
  /**
   * Closes the connections to up to `limit` peers, as `hangUp`, if one of them was made with a
   * secret that this node no longer accepts. Returns the number of these peers.
   */
  hangUpFormerSecret(isKept: (id: NodeId) => boolean, limit: number): number;
  /** Returns the connected peers that have proved this secret, or its agent key. */
  peersWithSecret(secret: string): readonly Peer[];
  /** Drops the statistics of a disconnected peer that will not return. */
  forget?(id: NodeId): void;
  /** Closes every connection to a removed or refused peer and sends it the reason. */
  drop(id: NodeId, code: string, message: string): void;
  /** Returns the id of the peer that the last refused dial of this address has reached, or null. */
  refuserAt(address: string): NodeId | null;
  stats(): TransportStats;
  close(): Promise<void>;
}

export interface PeerStats {
  readonly id: NodeId;
  readonly framesSent: number;
  readonly bytesSent: number;
  readonly framesReceived: number;
  readonly bytesReceived: number;
  readonly framesDropped: number;
  readonly queuedBytes: number;
}

export interface TransportStats {
  readonly peers: readonly PeerStats[];
  /** Number of refused handshakes since the start, by code (`ERR_WRONG_SECRET`, …). */
  readonly refused: Readonly<Record<string, number>>;
  /** Number of streams and connections closed for bytes that are not Kvorum's protocol. */
  readonly malformed: number;
}

export interface TransportLimits {
  /**
   * Maximum size of a frame sent or accepted, by channel. Default 16 MiB (gossip, ping and dht 64
   * KiB).
   */
  readonly maxFrameBytes: Readonly<Record<Channel, number>>;
  /**
   * Maximum size of the queue of one peer and channel. Default 64 MiB raft, 8 MiB snapshot, 16 MiB
   * client, 1 MiB gossip and dht, 64 KiB ping.
   */
  readonly maxQueueBytes: Readonly<Record<Channel, number>>;
}
