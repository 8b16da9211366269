/**
 * DHT of a node or an agent: keeps contacts, publishes the node's own record and its services, and
 * looks up peers that have moved.
 */
import type { Registry } from 'prom-client';
import type { SignedRecord } from '../../dht/index.ts';
import { bootEpochOf, type MemberEffect, type MemberRole } from '../../gossip/index.ts';
import { GROUP, type NodeId } from '../../raft/types.ts';
import type { Peer } from '../../transport/types.ts';
import type { GossipDriver } from '../gossip/driver.ts';
import type { NodeContext } from '../peers/node-context.ts';
import { decodeNodeRecord } from './node-record.ts';
import { DhtDriver, type SeedContact } from './driver.ts';
import { decodeNamedValue, type NamedValue } from './named-value.ts';
import { parseName } from './names.ts';
import { hasRemoteInstance, ServicePublisher } from './service-publisher.ts';
import { registerDhtMetrics } from './metrics.ts';
import { MovedPeers } from './moved-peers.ts';
import { SelfPublisher } from './self-publisher.ts';

export interface DhtNodeOptions extends Omit<NodeContext, 'store' | 'staged'> {
  readonly role: () => MemberRole;
  /** The node has a replica of the group, as a voter or a learner. */
  readonly hasReplica: () => boolean;
  /** Clock of the cluster, as last known. */
  readonly wallTime: () => number;
  /** Returns null while no leader is known. */
  readonly leader: () => NodeId | null;
  readonly gossip: Pick<GossipDriver, 'member' | 'members' | 'stats'>;
}

/** Highest gossip health score of a healthy process. 0 is best; a single lost answer makes it 1. */
const MAX_HEALTH_SCORE = 1;
/** Timeout of a query for the members. */
const FIND_TIMEOUT_MS = 5000;
/** For this long after the start, a peer that gossip does not know may still be running. */
const LEARNING_MS = 5000;

export class DhtNode {
  readonly driver: DhtDriver;
  readonly hosting: ServicePublisher;
  readonly #options: DhtNodeOptions;
  readonly #selfPublisher: SelfPublisher;
  readonly #moved: MovedPeers;
  readonly #startedMs: number;
  #lastLeader: NodeId | null = null;
  /** Services that an earlier process has published as the leader, until a leader is known. */
  readonly #inherited = new Set<string>();

  constructor(options: DhtNodeOptions) {
    this.#options = options;
    const { env, identity, clusterId, name, gossip, links, transport, logger } = options;
    this.#startedMs = env.now();
    this.driver = new DhtDriver({
      env,
      identity,
      clusterId,
      links,
      peer: (id) => transport.peer(id),
      addressesOf: (id) => gossip.member(id)?.addresses ?? [],
      isAlive: (id) => gossip.member(id)?.state === 'alive',
      epochOf: (id) => this.#epochOf(id),
      isOrphan: (signer, record) => this.#isOrphan(signer, record),
      ownProvider: (value) => this.#withdrawIfStale(value),
      wallTime: options.wallTime,
    });
    const { driver } = this;
    const isWell = (): boolean => gossip.stats().health <= MAX_HEALTH_SCORE;
    const isAgent = (id: NodeId): boolean => gossip.member(id)?.role === 'agent';
    this.#selfPublisher = new SelfPublisher({
      env,
      driver,
      logger,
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

  /** Gossip has news of another member. */
  memberChanged({ event, id }: Pick<MemberEffect, 'event' | 'id'>): void {
    const member = this.#options.gossip.member(id);
    if (member === undefined) return;
    if (event !== 'suspect') this.driver.peersChanged();
    // Each query would wait for a dead agent. A dead member stays, as a way back into the cluster.
    if (event === 'left' || (event === 'dead' && member.role === 'agent')) this.driver.removeContact(member.peerId);
    else if (member.state === 'alive' && member.addresses.length > 0) this.driver.addContact(member);
  }

  frame(from: NodeId, bytes: Uint8Array): void {
    this.driver.frame(from, bytes);
  }

  /** The record of this node, the leader or the clock of the cluster may have changed. */
  changed(): void {
    this.driver.followClock();
    this.#lastLeader = this.#options.leader() ?? this.#lastLeader;
    if (this.#lastLeader !== null) {
      for (const service of this.#inherited) this.hosting.withdrawUnlessHosted(service);
      this.#inherited.clear();
    }
    this.#selfPublisher.changed();
  }

  /** The peer answers at none of these addresses. */
  unreached(id: NodeId, tried: readonly string[]): void {
    this.#moved.look(id, tried);
  }

  /** Returns the addresses of nodes with a replica, as they publish them. Rejects as a query. */
  async findMembers(): Promise<readonly string[]> {
    const { result } = await this.driver.providers(`group/${GROUP}`, { timeoutMs: FIND_TIMEOUT_MS });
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
    const keepsRemote = this.#lastLeader === this.#options.identity.id;
    await Promise.all([this.#selfPublisher.leave(timeoutMs), this.hosting.leave(timeoutMs, { keepsRemote })]);
  }

  close(): void {
    this.#selfPublisher.close();
    this.hosting.close();
    this.driver.close();
  }

  #epochOf(id: NodeId): number | null {
    const { env, gossip, identity, transport } = this.#options;
    if (id === identity.id) return identity.bootEpoch;
    const member = gossip.member(id);
    if (member === undefined) {
      return transport.peer(id)?.hello.bootEpoch ?? (env.now() - this.#startedMs < LEARNING_MS ? 1 : null);
    }
    return member.state === 'alive' || member.state === 'suspect' ? bootEpochOf(member.incarnation) : null;
  }

  /**
   * A record ends with its signer, unless it describes something else: a value of a user, or remote
   * instances, which the last leader has published and no other leader has taken over.
   */
  #isOrphan(signer: NodeId, record: SignedRecord): boolean {
    if (this.#epochOf(signer) !== null) return false;
    const isLastLeader = signer === (this.#lastLeader ?? signer);
    if (record.kind === 'provider' && !isLastLeader) return true;
    const value = decodeNamedValue(record.value);
    if (value === null) return false;
    return record.kind === 'provider' ? !hasRemoteInstance(value.body) : parseName(value.name)?.space === 'node';
  }

  #withdrawIfStale({ name, body }: NamedValue): void {
    const parsed = parseName(name);
    if (parsed?.space !== 'service') return;
    if (this.#lastLeader === null && hasRemoteInstance(body)) this.#inherited.add(parsed.service);
    else this.hosting.withdrawUnlessHosted(parsed.service);
  }
}
