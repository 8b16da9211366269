/** Keeps agents out of Raft. They have no replica: they gossip and call. */
import type { NodeId } from '../../raft/types.ts';
import type { Channel, Peer, PeerCredential } from '../../transport/types.ts';
import { isAgent } from './hello-fields.ts';

export class AgentGate {
  readonly #peer: (id: NodeId) => Peer | undefined;
  #refused = 0;

  constructor(peer: (id: NodeId) => Peer | undefined) {
    this.#peer = peer;
  }

  /** Number of dropped frames. */
  get refused(): number {
    return this.#refused;
  }

  has(id: NodeId): boolean {
    const peer = this.#peer(id);
    return peer !== undefined && isAgent(peer.hello);
  }

  /**
   * Whether a frame on this channel may be handled. Raft, snapshots and the messages between
   * members on the client channel need a peer that has proved the cluster secret itself.
   */
  passes(from: NodeId, channel: Channel, credential: PeerCredential): boolean {
    const isForMembers =
      channel === 'raft' || channel === 'snapshot' || (channel === 'client' && credential.type === 'agentKey');
    if (!isForMembers || (credential.type === 'secret' && !this.has(from))) return true;
    this.#refused++;
    return false;
  }
}
