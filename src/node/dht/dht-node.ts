/**
 * DHT of a node or an agent: keeps contacts, publishes the node's own record and its services, and
 * looks up peers that have moved.
 */
import type { Registry } from 'prom-client';
import type { MemberEffect, MemberRole } from '../../gossip/index.ts';
import type { NodeId } from '../../raft/types.ts';
import type { Peer } from '../../transport/types.ts';
import type { GossipDriver } from '../gossip/driver.ts';
import type { NodeContext } from '../peers/node-context.ts';
import { decodeNodeRecord } from './node-record.ts';
import { DhtDriver, type SeedContact } from './driver.ts';
import { decodeNamedValue } from './named-value.ts';
import { ServicePublisher } from './service-publisher.ts';
import { registerDhtMetrics } from './metrics.ts';
import { MovedPeers } from './moved-peers.ts';
import { SelfPublisher } from './self-publisher.ts';

export interface DhtNodeOptions extends Omit<NodeContext, 'store' | 'staged'> {
  readonly role: () => MemberRole;
  /** The node has a replica of the group, as a voter or a learner. */
  readonly hasReplica: () => boolean;
  readonly gossip: Pick<GossipDriver, 'member' | 'members' | 'stats'>;
}

/** Highest gossip health score of a healthy process. 0 is best; a single lost answer makes it 1. */
const MAX_HEALTH_SCORE = 1;
/** Timeout of a query for the members. */
const FIND_TIMEOUT_MS = 5000;

export class DhtNode {
  readonly driver: DhtDriver;
  readonly hosting: ServicePublisher;
  readonly #options: DhtNodeOptions;
  readonly #selfPublisher: SelfPublisher;
  readonly #moved: MovedPeers;

  constructor(options: DhtNodeOptions) {
    this.#options = options;
    const { env, identity, clusterId, name, group, gossip, links, transport, logger } = options;
    this.driver = new DhtDriver({
      env,
      identity,
      clusterId,
      links,
      peer: (id) => transport.peer(id),
      addressesOf: (id) => gossip.member(id)?.addresses ?? [],
      isAlive: (id) => gossip.member(id)?.state === 'alive',
    });
    const { driver } = this;
    const isWell = (): boolean => gossip.stats().health <= MAX_HEALTH_SCORE;
    const isAgent = (id: NodeId): boolean => gossip.member(id)?.role === 'agent';
    this.#selfPublisher = new SelfPublisher({
      env,
      driver,
      logger,
      group,
      provides: options.hasReplica,
      peers: () => driver.stats().contacts,
      isWell,
      card: () => ({
        id: identity.id,
        name,
        role: options.role(),
        addresses: [options.address()],
        http: options.http() || null,
      }),
    });
    this.hosting = new ServicePublisher({ env, driver, logger });
    this.#moved = new MovedPeers({
      env,
      driver,
      links,
      logger,
      isAgent,
      // Replicas need each other. Any other node that reaches nobody may be too slow itself, and
      // further dials would slow it down more.
      mayLook: (id) => (options.hasReplica() && !isAgent(id)) || isWell(),
    });
  }

  /** Starts with members that are known from elsewhere. */
  start(contacts: readonly SeedContact[]): void {
    for (const contact of contacts) this.driver.addContact(contact);
    for (const member of this.#options.gossip.members()) {
      if (member.state === 'alive' && member.addresses.length > 0) this.driver.addContact(member);
    }
    for (const peer of this.#options.transport.peers()) this.peerUp(peer);
    this.#selfPublisher.changed();
  }

  /** A link to a peer is open. A peer that is still joining is no contact yet. */
  peerUp({ id, hello: { clusterId, peerId, name, address } }: Peer): void {
    this.#moved.linked(id);
    if (clusterId !== this.#options.clusterId || address === '') return;
    this.driver.addContact({ peerId, name, addresses: [address] });
  }

  /** Gossip has news of another member. The DHT notices dead contacts by itself. */
  memberChanged({ event, id }: Pick<MemberEffect, 'event' | 'id'>): void {
    const member = this.#options.gossip.member(id);
    if (member === undefined) return;
    if (event === 'left') this.driver.removeContact(member.peerId);
    else if (member.state === 'alive' && member.addresses.length > 0) this.driver.addContact(member);
  }

  frame(from: NodeId, bytes: Uint8Array): void {
    this.driver.frame(from, bytes);
  }

  /** The record of this node may have changed. */
  changed(): void {
    this.#selfPublisher.changed();
  }

  /** The peer answers at none of these addresses. */
  unreached(id: NodeId, tried: readonly string[]): void {
    this.#moved.look(id, tried);
  }

  /** Returns the addresses of nodes with a replica, as they publish them. Rejects as a query. */
  async findMembers(): Promise<readonly string[]> {
    const { group } = this.#options;
    const { result } = await this.driver.providers(`group/${group}`, { timeoutMs: FIND_TIMEOUT_MS });
    return result.records.flatMap(({ value }) => {
      const envelope = decodeNamedValue(value);
      return envelope === null ? [] : (decodeNodeRecord(envelope.body)?.addresses ?? []);
    });
  }

  register(registry: Registry): void {
    registerDhtMetrics(registry, this.driver, this.#moved);
  }

  /**
   * Withdraws the records of this node's replica and services, within `timeoutMs`. The node goes on
   * answering until `close`.
   */
  async leave(timeoutMs: number): Promise<void> {
    await Promise.all([this.#selfPublisher.leave(timeoutMs), this.hosting.leave(timeoutMs)]);
  }

  close(): void {
    this.#selfPublisher.close();
    this.hosting.close();
    this.driver.close();
  }
}
