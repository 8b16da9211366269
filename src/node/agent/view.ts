/**
 * View of the cluster that an agent has: it chooses the members to keep links to, by gossip, and
 * caches the answer of the member that serves it. If no known member can be reached, it dials the
 * addresses in its options, and asks the DHT for others.
 */
import { KvorumError } from '../../errors.ts';
import type { Member } from '../../gossip/index.ts';
import type { NodeId } from '../../raft/types.ts';
import type { GossipDriver } from '../gossip/driver.ts';
import { decodeMetadata } from '../options/metadata.ts';
import { AddressTable } from '../peers/address-table.ts';
import type { NodeContext } from '../peers/node-context.ts';
import type { ClusterInfo, MemberInfo } from '../../api/kvorum-node.ts';
import { AgentProcesses } from './agent-processes.ts';
import type { Upstream } from './upstream.ts';

export interface AgentViewOptions extends Pick<NodeContext, 'env' | 'clusterId' | 'name' | 'links' | 'logger'> {
  readonly transport: NodeContext['transport'];
  readonly gossip: GossipDriver;
  readonly upstream: Upstream;
  /** Addresses of members from earlier runs. They are dialled until gossip knows members. */
  readonly contacts: readonly string[];
  /** Addresses in the options. Members that have moved may be there. */
  readonly given: readonly string[];
  /** Finds addresses of members through the DHT. */
  readonly findMembers: () => Promise<readonly string[]>;
}

/**
 * Interval of requests to the serving member: short enough for people, and for callers that look
 * for a leader.
 */
const ASK_EVERY_MS = 1000;
/**
 * Lifetime of an answer: longer than one lost answer or a change of the member, shorter than the
 * silence of a lost member.
 */
const REPORT_VALID_MS = 3 * ASK_EVERY_MS;
/** Number of members with kept links. More would not be safer, and each link costs a member. */
const MAX_KEPT = 5;
/**
 * Without a linked member for this long, the agent looks for others. The known ones have been
 * dialled several times by then …
 */
const FIND_AFTER_MS = 3000;
/** … and again at this interval. */
const FIND_EVERY_MS = 10_000;

export class AgentView {
  /** Last time at which a member has reported a leader. */
  leaderMs = -Infinity;
  /** Last time at which a member has answered. */
  reportedMs = -Infinity;
  readonly #options: AgentViewOptions;
  readonly #table: AddressTable;
  #members: ReadonlySet<NodeId> = new Set();
  readonly #processes = new AgentProcesses();
  /** Last answer of a member, without the agents. */
  #reported: ClusterInfo | null = null;
  #asking = false;
  /** Addresses from the options and the DHT, while no member is linked. */
  #found: readonly string[] = [];
  /** Time since when no member is linked; null while one is. */
  #aloneMs: number | null = null;
  #findMs = -Infinity;
  readonly #listeners = new Set<() => void>();
  #stop: () => void = () => undefined;
  #closed = false;

  constructor(options: AgentViewOptions) {
    const { env, links, transport } = (this.#options = options);
    this.#table = new AddressTable({ env, links, transport: () => transport });
  }

  start(): void {
    const { env, gossip } = this.#options;
    const unsubscribe = gossip.subscribe(() => {
      this.#choose();
      this.#changed();
    });
    const stopAsking = env.every(ASK_EVERY_MS, () => {
      this.#ask();
      this.#findWhenAlone();
    });
    this.#stop = () => {
      unsubscribe();
      stopAsking();
    };
    this.#keepFound(this.#options.given);
  }

  /** The peer is a voter or a learner. */
  isMember(id: NodeId): boolean {
    return this.#members.has(id);
  }

  /** The peer was in the configuration when a member last answered. */
  isConfigured(id: NodeId): boolean {
    return this.#reported?.members.some((member) => member.id === id) === true;
  }

  /** Calls `listener` after a change of `cluster`. Returns a function that ends this. */
  subscribe(listener: () => void): () => void {
    this.#listeners.add(listener);
    return () => this.#listeners.delete(listener);
  }

  cluster(): ClusterInfo {
    const { clusterId, env, name, gossip, upstream } = this.#options;
    const holds = env.now() - this.reportedMs < REPORT_VALID_MS;
    if (this.#reported !== null && holds && upstream.size > 0) {
      // Gossip tells the agent sooner whether members are healthy.
      const members = this.#reported.members.map((reported) => {
        const heard = gossip.member(reported.id);
        return heard === undefined ? reported : { ...reported, health: healthOf(heard) };
      });
      for (const member of gossip.activeMembers()) {
        if (member.role !== 'agent' || !isShown(member) || this.isConfigured(member.id)) continue;
        members.push({ ...described(member), ...this.#processes.of(member) });
      }
      return { ...this.#reported, name, members };
    }
    const { revision, term } = upstream;
    return { clusterId, name, leader: null, term, revision, members: this.#nodes().filter(isShown).map(described) };
  }

  /** Returns the active nodes of gossip, and the configured members however long they are gone. */
  #nodes(): Member[] {
    const { gossip } = this.#options;
    const active = gossip.activeMembers();
    const gone = this.#reported?.members.filter(({ id }) => !active.some((member) => member.id === id)) ?? [];
    return [...active, ...gone.flatMap(({ id }) => gossip.member(id) ?? [])];
  }

  close(): void {
    this.#closed = true;
    this.#stop();
    this.#table.dial([]);
    this.#listeners.clear();
  }

  #changed(): void {
    for (const listener of Array.from(this.#listeners)) listener();
  }

  /** Keeps links to some healthy members, and to those of earlier runs while none is known. */
  #choose(): void {
    const { gossip } = this.#options;
    const members = gossip
      .activeMembers()
      .filter(({ role, state }) => role !== 'agent' && state !== 'dead' && state !== 'left');
    this.#members = new Set(members.map(({ id }) => id));
    const well = members.filter(({ state }) => state === 'alive');
    // Kept members stay the same, even if the list changes.
    const known = (well.length > 0 ? well : members).map(({ addresses: [first] }) => first ?? '').filter(Boolean);
    const staying = known.filter((address) => this.#table.rows.some((row) => row.address === address));
    const chosen = known.length === 0 ? this.#lastAddresses() : [...new Set([...staying, ...known])].slice(0, MAX_KEPT);
    this.#table.dial(this.#found, chosen);
  }

  /** Returns the addresses at which members were last known. */
  #lastAddresses(): string[] {
    const { gossip, contacts } = this.#options;
    const members = this.#reported?.members ?? gossip.formerMembers().filter(({ role }) => role !== 'agent');
    return [...contacts, ...members.slice(0, MAX_KEPT).flatMap(({ addresses }) => addresses.slice(0, 1))];
  }

  #findWhenAlone(): void {
    const { env, upstream, findMembers, given, logger, name: node } = this.#options;
    const now = env.now();
    if (upstream.size > 0) {
      // Gossip knows members by now. If they have no leader, the options may lead to a successor.
      const isLed = now - this.leaderMs < FIND_AFTER_MS;
      const mustDial = !isLed && given.length > 0;
      const isDialling = this.#found.length > 0;
      if (this.#aloneMs !== null || isDialling !== mustDial) this.#keepFound(mustDial ? given : []);
      this.#aloneMs = null;
      return;
    }
    this.#aloneMs ??= now;
    if (this.#found.length === 0 && given.length > 0) this.#keepFound(given);
    if (now - this.#aloneMs < FIND_AFTER_MS || now - this.#findMs < FIND_EVERY_MS) return;
    this.#findMs = now;
    findMembers().then(
      (addresses) => {
        if (this.#closed || addresses.length === 0 || upstream.size > 0) return;
        logger.info(
          { node, addresses },
          'no member that is known can be reached: those that the DHT tells are dialled',
        );
        this.#keepFound([...given, ...addresses.slice(0, MAX_KEPT)]);
      },
      (error: unknown) => {
        if (!KvorumError.is(error, 'ERR_CLOSED')) logger.warn({ node, err: error }, 'members could not be looked for');
      },
    );
  }

  #keepFound(addresses: readonly string[]): void {
    this.#found = addresses;
    this.#choose();
  }

  #ask(): void {
    const { env, gossip, upstream } = this.#options;
    if (this.#asking || upstream.size === 0) return;
    this.#asking = true;
    const running = gossip
      .activeMembers()
      .filter(({ role, state }) => role === 'agent' && state !== 'dead' && state !== 'left');
    upstream.node
      .clusterInfo({ timeoutMs: ASK_EVERY_MS, agents: this.#processes.wanted(running) })
      .then((reported) => {
        this.#processes.add(reported.members.filter(({ role }) => role === 'agent'));
        this.#reported = { ...reported, members: reported.members.filter(({ role }) => role !== 'agent') };
        this.reportedMs = env.now();
        if (reported.leader !== null) this.leaderMs = this.reportedMs;
      })
      // The next request follows soon. Until then the last answer is valid for a while.
      .catch(() => undefined)
      .finally(() => {
        this.#asking = false;
        this.#changed();
      });
  }
}

function isShown({ state }: Member): boolean {
  return state !== 'left';
}

function healthOf({ state }: Member): MemberInfo['health'] {
  return state === 'alive' || state === 'suspect' ? state : 'unreachable';
}

function described(member: Member): MemberInfo {
  const { id, name, peerId, role, addresses, http, metadata, incarnation } = member;
  return {
    id,
    name,
    peerId,
    role,
    addresses,
    http: http || null,
    pid: null,
    version: null,
    featureLevel: null,
    protocols: null,
    health: healthOf(member),
    metadata: decodeMetadata(metadata),
    incarnation,
    matchIndex: null,
    appliedIndex: null,
  };
}
