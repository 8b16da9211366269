/**
 * Agent: a peer without a replica, embedded in a service. It takes part in gossip, and members
 * serve its calls. It has no vote and no log. Without a data directory it has no disk either: then
 * each start has a new identity, and the old one is forgotten.
 */
import type { Registry } from 'prom-client';
import type { Budget } from '../../base/budget.ts';
import { KvorumError } from '../../errors.ts';
import { GROUP } from '../../raft/types.ts';
import { openMemoryStore } from '../../storage/memory/memory-store.ts';
import { DEFAULT_SETTINGS } from '../../gossip/index.ts';
import type { Channel, Hello, PeerCredential, PeerEvent } from '../../transport/types.ts';
import { LEAVE_TIMEOUT_MS } from '../gossip/driver.ts';
import { FRAME } from '../peers/frame-kinds.ts';
import { fieldsOf, isAgent } from '../peers/hello-fields.ts';
import { loadClusterMap, stageClusterMap, type ClusterMap } from '../records/cluster-map.ts';
import type { AgentRules } from '../../api/access.ts';
import type { AuditTrail } from '../../api/audit.ts';
import type { OwnDht } from '../../api/dht.ts';
import { DhtApi } from '../dht/dht-api.ts';
import { PeerDiscovery } from '../dht/peer-discovery.ts';
import { PeerRuntime } from '../peers/peer-runtime.ts';
import { dropForeignPeer, isOfOtherCluster, keepLinksOf } from '../peers/foreign-links.ts';
import { registerGossipMetrics } from '../gossip/metrics.ts';
import { commit } from '../identity/identity.ts';
import { loadContacts, stageContacts } from '../records/join-records.ts';
import { lineOf, tokenIssuersOf } from '../records/lineage.ts';
import { JoinClient } from '../membership/join-client.ts';
import { textOfMembers } from '../membership/member-api.ts';
import type { MemberInfo, Members } from '../../api/members.ts';
import { Observation } from '../api/observation.ts';
import { resolveOptions, type ResolvedOptions } from '../options/options.ts';
import { type Platform } from '../platform/platform.ts';
import type { RemoteNode } from '../remote/remote-node.ts';
import { namesAddedBy } from '../types/registry.ts';
import { loadTolerated, stageTolerated } from '../records/stop-mark.ts';
import type { NodeServer } from '../types/server.ts';
import type { AnswerHead, ClusterInfo, KvorumNode, Limits, NodeOptions, Readiness } from '../../api/kvorum-node.ts';
import { judgePeer, type AgentMembership } from './agent-admission.ts';
import { BriefingCache } from './briefing-cache.ts';
import { guardDht } from './guarded-dht.ts';
import { MemberCalls } from './member-calls.ts';
import { SilentMembers } from './silent-members.ts';
import { Succession, type Successor } from './succession.ts';
import { AgentView } from './view.ts';
import { SecretUpdates } from '../peers/secret-updates.ts';
import { Upstream, type Forwarding } from './upstream.ts';

const READ_SECRET_EVERY_MS = 5000;

/** The parts that an agent has once it belongs to a cluster. */
interface JoinedAgent {
  readonly clusterId: string;
  readonly succession: Succession;
  readonly discovery: PeerDiscovery;
  readonly view: AgentView;
  readonly briefing: BriefingCache;
  readonly silent: SilentMembers;
}

export class Agent extends MemberCalls implements KvorumNode {
  readonly failed: Promise<Error>;
  readonly registry: Registry;
  readonly members: Members;
  readonly dht: OwnDht;
  readonly audit: AuditTrail | null;
  readonly budget: Budget;
  readonly #options: ResolvedOptions;
  readonly #runtime: PeerRuntime;
  readonly #upstream: Upstream;
  #joining: JoinClient | null = null;
  #joined: JoinedAgent | null = null;
  #map: ClusterMap | null;
  #failure: KvorumError | null = null;
  #fail!: (error: Error) => void;
  #closing: Promise<void> | null = null;
  readonly #secrets: SecretUpdates;
  /** Watches of the members, which outlast a move to another cluster. */
  readonly #listeners = new Set<() => void>();
  /** Names of the metrics of `#joined`. */
  #metrics: readonly string[] = [];
  #stopReading: (() => void) | null = null;
  /** Ends all watches. */
  readonly #closed = new AbortController();

  /** Opens the data directory, if there is one. Rejects as `Node.open`; then nothing stays open. */
  static async open(given: NodeOptions, platform: Platform): Promise<Agent> {
    const options = resolveOptions(given);
    const { env } = platform;
    const runtime = await PeerRuntime.open(
      options,
      platform,
      given.dataDir === undefined
        ? () => openMemoryStore({ schedule: (task) => void env.after(0, task), now: () => env.now() })
        : undefined,
    );
    try {
      return new Agent(runtime);
    } catch (error) {
      await runtime.store.close();
      throw error;
    }
  }

  private constructor(runtime: PeerRuntime) {
    super();
    const { options, store, env } = runtime;
    this.#options = options;
    this.#runtime = runtime;
    this.#map = loadClusterMap(store);
    this.registry = options.registry;
    this.audit = runtime.audit;
    this.budget = runtime.budget;
    this.failed = new Promise((resolve) => {
      this.#fail = resolve;
    });
    this.#secrets = new SecretUpdates({
      credentials: runtime.credentials,
      transport: () => runtime.transport,
      staged: () => this.#commitLater(),
    });
    this.#upstream = new Upstream({
      send: (to, parts) => this.#runtime.transport.send(to, 'client', parts),
      isWell: (id) => (this.#joined?.discovery.gossip.member(id)?.state ?? 'alive') === 'alive',
      isUnrestricted: () => this.#joined?.briefing.isUnrestricted === true,
      now: () => env.now(),
      after: (delayMs, task) => env.after(delayMs, task),
      random: () => env.random(),
      soon: (task) => env.soon(task),
    });
    // The agent uses its own DHT node, not that of a member.
    this.dht = guardDht(
      new DhtApi((action) => this.#whileJoined(({ discovery }) => action(discovery.dht))),
      (needs, call) => this.#whileJoined(({ briefing }) => briefing.check(needs, call)),
    );
    this.members = {
      ...this.memberChanges,
      list: async ({ signal } = {}) => {
        signal?.throwIfAborted();
        return await this.#whileJoined(() => this.cluster().members);
      },
      watch: ({ signal } = {}) =>
        new Observation<readonly MemberInfo[]>({
          begin: async () => void (await this.members.list()),
          read: () => this.cluster().members,
          text: textOfMembers,
          subscribe: (changed) => {
            this.#listeners.add(changed);
            return () => void this.#listeners.delete(changed);
          },
          signals: signal === undefined ? [this.#closed.signal] : [signal, this.#closed.signal],
        }),
    };
  }

  get name(): string {
    return this.#options.name;
  }

  get id(): string {
    return this.#runtime.identity.id;
  }

  /** '' until the agent has joined. */
  get clusterId(): string {
    return this.#joined?.clusterId ?? '';
  }

  get address(): string {
    return this.#runtime.address;
  }

  get url(): string | null {
    return this.#runtime.url;
  }

  get limits(): Limits {
    return this.#options.limits;
  }

  get agentRules(): AgentRules | null {
    return this.#joined?.briefing ?? null;
  }

  // Callers.

  /**
   * Describes the members by the last answer of the member that serves this agent, if it is less
   * than three seconds old; otherwise by gossip. The agents always come from gossip.
   */
  cluster(): ClusterInfo {
    const { name } = this;
    if (this.#joined === null) return { clusterId: '', name, leader: null, term: 0, revision: 0, members: [] };
    return this.#joined.view.cluster();
  }

  head(): AnswerHead {
    const { revision, term } = this.#upstream;
    return { group: GROUP, revision, term, servedBy: this.name };
  }

  readiness(): Readiness {
    const { size, name } = this.#upstream;
    const checks = [
      { name: 'running', ok: this.#failure === null, detail: this.#failure?.message ?? 'no failure' },
      { name: 'open', ok: this.#closing === null, detail: this.#closing === null ? 'not closing' : 'it is closing' },
      {
        name: 'joined',
        ok: this.#joined !== null,
        detail: this.#joined === null ? 'waiting to join' : `cluster ${this.clusterId}`,
      },
      { name: 'member', ok: size > 0, detail: size > 0 ? `${name} serves it` : 'no member can be reached' },
    ];
    const httpProblem = this.#runtime.server?.problem() ?? null;
    if (httpProblem !== null) checks.push({ name: 'callers', ok: false, detail: httpProblem });
    return { ready: checks.every(({ ok }) => ok), checks };
  }

  protected askMember<T>(action: (node: RemoteNode) => Promise<T>, forwarding: Forwarding<T>): Promise<T> {
    return this.#whileJoined(() => this.#upstream.ask(action, forwarding));
  }

  async #whileJoined<T>(action: (joined: JoinedAgent) => T | Promise<T>): Promise<T> {
    if (this.#closing !== null || this.#failure !== null) throw new KvorumError('ERR_CLOSED', 'the agent is closed');
    if (this.#joined === null) throw new KvorumError('ERR_NO_LEADER', 'the agent has not joined its cluster yet');
    return await action(this.#joined);
  }

  // Coming up.

  async #listen(): Promise<void> {
    const { replaces } = this.#options;
    if (replaces !== null) throw new KvorumError('ERR_CONFIG', 'an agent takes nobody’s place: it has none');
    if (this.#map === null) {
      this.#runtime.credentials.assertAny();
      this.#joining = JoinClient.of(this.#runtime);
    }
    await this.#runtime.listen(
      {
        hello: () => this.#hello(),
        admit: (hello, credential) => {
          this.#met(hello, credential);
          return judgePeer(this.#membership, hello, credential);
        },
        frame: (from, channel, frame, credential) => this.#frame(from, channel, frame, credential),
        arriving: (from) => {
          this.#upstream.arriving(from);
          this.#joined?.silent.received(from);
        },
        peer: (event) => this.#peer(event),
        dialled: (address, id, failure) => this.#joining?.dialled(address, id, failure),
        // Agents come and go, like this one.
        transient: isAgent,
      },
      {
        isKept: (id) => this.#joined?.view.isMember(id) ?? true,
        unreached: (id, tried) => this.#joined?.discovery.dht.unreached(id, tried),
      },
    );
  }

  /**
   * Opens the peer port, and joins the cluster. Rejects with ERR_ADDRESS_IN_USE, as
   * `JoinClient.run`, or with the reason of the signal; close the agent then.
   */
  join(): Promise<void> {
    return this.#runtime.waits.watch(this.#join());
  }

  async #join(): Promise<void> {
    await this.#listen();
    const { signal } = this.#options;
    const { transport } = this.#runtime;
    if (this.#joining !== null) {
      this.#map = await this.#joining.run(transport, { signal });
      keepLinksOf(transport, this.#map.clusterId);
    }
    this.#enter(this.#map!);
  }

  /** Starts the parts that belong to one cluster. */
  #enter(map: ClusterMap): void {
    const { logger, name, metadata, gossip: settings } = this.#options;
    const { credentials, env, store, transport, links } = this.#runtime;
    const { clusterId, members: first } = map;
    const context = this.#runtime.context(clusterId, () => this.#commitLater());
    const briefing: BriefingCache = new BriefingCache({
      ...context,
      members: () => this.#upstream.nodes,
      changed: () => discovery.dht.changed(),
    });
    const discovery = new PeerDiscovery({
      ...context,
      metadata,
      settings,
      wallTime: () => briefing.wallTime(),
      leader: () => briefing.leader,
      role: () => 'agent',
      hasReplica: () => false,
      isExpected: (id) => this.#joined?.view.isConfigured(id) === true,
      memberChanged: ({ id }) => this.#joined?.silent.changed(id),
    });
    const silent = new SilentMembers({
      env: context.env,
      gossip: discovery.gossip,
      timeoutMs: settings.probeIntervalMs ?? DEFAULT_SETTINGS.probeIntervalMs,
      isLinked: (id) => this.#upstream.has(id),
      // Its pending calls fail with the link. On an open link it might answer them later.
      giveUp: (id) => transport.hangUp(id),
    });
    const view = new AgentView({
      ...context,
      gossip: discovery.gossip,
      upstream: this.#upstream,
      contacts: [...loadContacts(store), ...first.map(({ address }) => address)],
      given: this.#runtime.addresses.contacts,
      findMembers: () => discovery.dht.findMembers(),
    });
    const succession = new Succession({
      map,
      now: () => env.now(),
      leaderMs: () => view.leaderMs,
      memberMs: () => (this.#upstream.size > 0 ? env.now() : view.reportedMs),
      tolerated: () => loadTolerated(store),
    });
    this.#joined = { clusterId, succession, discovery, view, briefing, silent };
    for (const peer of transport.peers().filter(({ hello }) => !isAgent(hello))) {
      this.#met(peer.hello, peer.credential);
      this.#upstream.up(peer);
    }
    for (const metric of this.#metrics) this.registry.removeSingleMetric(metric);
    this.#metrics = namesAddedBy(this.registry, () => {
      registerGossipMetrics(this.registry, discovery.gossip, { links });
      discovery.dht.register(this.registry);
    });
    // An agent may have no handshake during a whole rotation, and must not miss its steps.
    this.#stopReading = env.every(READ_SECRET_EVERY_MS, () => void credentials.current());
    view.subscribe(() => {
      for (const listener of Array.from(this.#listeners)) listener();
    });
    view.start();
    briefing.start();
    discovery.start();
    logger.info({ node: name, id: this.id, cluster: clusterId, address: this.address }, 'joined as an agent');
  }

  /** Attaches the HTTP server, which is closed with the agent. */
  serve(server: NodeServer): void {
    this.#runtime.server = server;
  }

  // Peers.

  get #membership(): AgentMembership {
    return { clusterId: this.#map?.clusterId ?? null, joining: this.#joining };
  }

  /** Moves to the cluster of this peer, if that has taken the place of the agent's cluster. */
  #met(hello: Hello, credential: PeerCredential): void {
    const { credentials, env, store } = this.#runtime;
    const joined = this.#joined;
    if (joined === null) return;
    // An agent without the secret cannot ask a peer for more than the agent key.
    if (credential.type !== 'secret' && !(credential.type === 'agentKey' && credentials.isReceived)) return;
    if (hello.clusterId === joined.clusterId) {
      const news = fieldsOf(hello).tolerates.filter((id) => !loadTolerated(store).includes(id));
      for (const id of news) stageTolerated(store, id);
      if (news.length > 0) this.#commitLater();
      return;
    }
    const successor = joined.succession.met(hello);
    if (successor === null) return;
    env.soon(() => {
      if (this.#joined === joined && this.#closing === null && this.#failure === null)
        this.#move(successor, hello.address);
    });
  }

  #move({ map: successor, isCertain }: Successor, address: string): void {
    const { credentials, store, transport } = this.#runtime;
    const { logger, name } = this.#options;
    const event = `no member of cluster ${this.clusterId} answers, and cluster ${successor.clusterId} serves at ${address}`;
    const hasAccess = !credentials.isReceived || tokenIssuersOf(successor.lineage).includes(lineOf(this.#map!).id);
    if (!isCertain || !hasAccess) {
      const advice = `Start the members. To join the other cluster instead, move the data of ${name} aside, and start it with the secret or a new join token`;
      this.#failure = new KvorumError('ERR_WRONG_CLUSTER', `${event}. ${advice}`);
      return this.#fail(this.#failure);
    }
    logger.warn({ node: name }, `agent moved to another cluster: ${event}`);
    this.#closeParts();
    this.#joined = null;
    this.#map = successor;
    keepLinksOf(transport, successor.clusterId);
    stageClusterMap(store, successor);
    stageContacts(store, [address]);
    this.#commitLater();
    this.#enter(successor);
  }

  #hello(): Hello {
    const clusterId = this.#map?.clusterId ?? null;
    return this.#runtime.hello(clusterId, { role: 'agent', ...(clusterId === null ? { join: 'agent' } : {}) });
  }

  #frame(from: string, channel: Channel, frame: Uint8Array, credential: PeerCredential): void {
    // A peer with only a join token has no use for an agent, whatever cluster it names: an agent
    // admits no joining node.
    if (credential.type === 'token') return this.#runtime.transport.hangUpTokenLinks(from);
    if (this.#joining?.frame(from, channel, frame) === true) return;
    const joined = this.#joined;
    if (joined === null || this.#failure !== null) return;
    this.#runtime.links.frameReceived(from);
    joined.silent.received(from);
    if (joined.discovery.frame(from, channel, frame)) return;
    if (channel === 'client') {
      if (frame[0] === FRAME.secret) this.#secrets.frame(joined.view.isMember(from), frame);
      else this.#upstream.frame(from, frame);
      return;
    }
    throw new KvorumError('ERR_INVALID_ARGUMENT', `an agent does not speak on the ${channel} channel`);
  }

  #peer(event: PeerEvent): void {
    const { logger, name } = this.#options;
    this.#joining?.peer(event);
    if (event.type === 'refused') {
      logger.warn({ node: name, address: event.address, code: event.code, by: event.by }, event.message);
      return;
    }
    const { peer } = event;
    const clusterId = this.#map?.clusterId ?? null;
    if (event.type === 'up' && isOfOtherCluster(peer.hello, clusterId)) {
      dropForeignPeer(this.#runtime.transport, peer.id, peer.hello, clusterId);
    } else if (event.type === 'up') {
      if (this.#joined !== null && !isAgent(peer.hello) && this.#runtime.credentials.forgetSecret())
        this.#commitLater();
      if (this.#joined !== null && !isAgent(peer.hello)) this.#upstream.up(peer);
      if (!isAgent(peer.hello)) this.#joined?.briefing.refresh();
      this.#runtime.links.up(peer);
      this.#joined?.discovery.peerUp(peer);
      this.#joined?.silent.received(peer.id);
    } else if (event.type === 'down') {
      this.#upstream.down(peer.id);
      this.#runtime.links.down(peer.id);
    }
    this.#joined?.silent.changed(peer.id);
  }

  #commitLater(): void {
    this.#runtime.store.commit(false, (error) => {
      if (error === null || this.#failure !== null || this.#closing !== null) return;
      this.#failure = KvorumError.is(error)
        ? error
        : new KvorumError('ERR_STORE_POISONED', error.message, { cause: error });
      this.#fail(this.#failure);
    });
  }

  // Going down.

  close({ drainTimeoutMs = 2000 }: { drainTimeoutMs?: number } = {}): Promise<void> {
    this.#closing ??= this.#close(drainTimeoutMs);
    return this.#closing;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  async #close(drainTimeoutMs: number): Promise<void> {
    const deadline = this.#runtime.env.now() + drainTimeoutMs;
    const left = (): number => Math.max(0, deadline - this.#runtime.env.now());
    this.#runtime.server?.stopAccepting();
    this.#closed.abort();
    const leavingMs = Math.min(LEAVE_TIMEOUT_MS, left());
    const leaving = this.#joined?.discovery.leave(leavingMs);
    try {
      await this.#runtime.server?.close({ drainTimeoutMs: left() });
      await leaving;
    } finally {
      this.#closeParts();
      this.#upstream.close(new KvorumError('ERR_CLOSED', 'the agent is closed'));
      await this.#runtime.closePeers();
      await this.#closeStore();
    }
  }

  #closeParts(): void {
    this.#joined?.view.close();
    this.#joined?.briefing.close();
    this.#joined?.silent.close();
    this.#joined?.discovery.close();
    this.#stopReading?.();
  }

  async #closeStore(): Promise<void> {
    try {
      // Writes the last staged records about other members.
      if (this.#failure === null) await commit(this.#runtime.store);
    } catch (error) {
      const { logger, name } = this.#options;
      logger.warn({ node: name, error: String(error) }, 'what the agent knew of the others could not be kept');
    } finally {
      await this.#runtime.store.close();
    }
  }
}
