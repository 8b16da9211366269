/**
 * PeerDiscovery: gossip and the DHT of a node or an agent. Their information is a hint, and never
 * changes the configuration of Raft.
 */
import { DEFAULT_SETTINGS, type GossipSettings, type MemberEffect, type MemberRole } from '../../gossip/index.ts';
import type { Channel, Peer } from '../../transport/types.ts';
import { GossipDriver } from '../gossip/driver.ts';
import type { NodeContext } from '../peers/node-context.ts';
import { isAgent, isClient } from '../peers/hello-fields.ts';
import type { MemberPart } from '../types/member-part.ts';
import { DhtNode, type DhtNodeOptions } from './dht-node.ts';
import type { SeedContact } from './driver.ts';

export interface PeerDiscoveryOptions extends NodeContext, Pick<DhtNodeOptions, 'wallTime' | 'leader'> {
  readonly metadata: Uint8Array;
  readonly settings: Partial<GossipSettings>;
  readonly role: () => MemberRole;
  /** The node has a replica of the group, as a voter or a learner. */
  readonly hasReplica: () => boolean;
  /** Returns true for a voter or learner of the configuration, as far as this node knows it. */
  readonly isExpected: (id: string) => boolean;
  /** Called when gossip tells something new of another member. */
  readonly memberChanged: (effect: MemberEffect) => void;
}

export class PeerDiscovery implements MemberPart {
  readonly gossip: GossipDriver;
  readonly dht: DhtNode;
  /** How long a dead agent is shown. */
  readonly shownDeadMs: number;
  readonly #options: PeerDiscoveryOptions;
  readonly #listeners = new Set<() => void>();
  #cancelLook: (() => void) | null = null;

  constructor(options: PeerDiscoveryOptions) {
    this.#options = options;
    const { address, settings, transport } = options;
    this.shownDeadMs = settings.gossipToTheDeadMs ?? DEFAULT_SETTINGS.gossipToTheDeadMs;
    this.gossip = new GossipDriver({
      ...options,
      addresses: () => [address()],
      peerIdOf: (id) => transport.peer(id)?.hello.peerId,
      changed: (effect) => this.#memberChanged(effect),
    });
    this.dht = new DhtNode({ ...options, gossip: this.gossip });
    this.gossip.subscribe(() => this.changed());
  }

  /** Starts with the linked members, and with `members`, which are known from elsewhere. */
  start(members: readonly SeedContact[] = []): void {
    const linked = this.#options.transport.peers().filter((peer) => this.#isSeed(peer));
    this.gossip.start([...linked.map(({ hello }) => ({ ...hello, addresses: [hello.address] })), ...members]);
    this.dht.start(members);
  }

  /** True for a frame of gossip or of the DHT. */
  frame(from: string, channel: Channel, bytes: Uint8Array): boolean {
    if (channel === 'ping' || channel === 'gossip') this.gossip.frame(from, bytes);
    else if (channel === 'dht') this.dht.frame(from, bytes);
    else return false;
    return true;
  }

  peerUp(peer: Peer): void {
    if (this.#isSeed(peer) && this.gossip.member(peer.id) === undefined) this.gossip.seed(peer.hello.peerId);
    this.gossip.reachable(peer.id);
    const { clusterId, peerId } = peer.hello;
    if (clusterId === this.#options.clusterId && peer.credential.type !== 'token') this.gossip.meet(peerId);
    this.dht.peerUp(peer);
    this.changed();
  }

  /** Calls `listener` after a change of the list of members. Returns a function that ends this. */
  subscribe(listener: () => void): () => void {
    this.#listeners.add(listener);
    return () => this.#listeners.delete(listener);
  }

  configurationChanged(): void {
    this.changed();
  }

  /** A link, the leader or the configuration has changed. */
  changed(): void {
    this.gossip.refresh();
    this.dht.changed();
    for (const listener of Array.from(this.#listeners)) listener();
  }

  /** Tells the other members that this node leaves. As `GossipDriver.leave`. */
  async leave(timeoutMs: number): Promise<void> {
    await Promise.all([this.dht.leave(timeoutMs), this.gossip.leave(timeoutMs)]);
  }

  close(): void {
    this.#cancelLook?.();
    this.gossip.close();
    this.dht.close();
    this.#listeners.clear();
  }

  /**
   * Each linked member is a seed of gossip, because the first members may be long gone. An agent
   * introduces itself to its members.
   */
  #isSeed({ hello }: Peer): boolean {
    return hello.clusterId === this.#options.clusterId && !isAgent(hello) && !isClient(hello);
  }

  #memberChanged(effect: MemberEffect): void {
    const { env, memberChanged } = this.#options;
    this.dht.memberChanged(effect);
    memberChanged(effect);
    if (effect.event !== 'dead') return;
    // A dead agent disappears from the list of members then.
    this.#cancelLook?.();
    this.#cancelLook = env.after(this.shownDeadMs + 1, () => this.changed());
  }
}
