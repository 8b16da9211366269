/**
 * Lifecycle takes a node through its phases (node-phase.ts): it opens the peer port, joins the
 * cluster, starts the replica loop, and joins again if the cluster has refused the node. It admits
 * a call only while the node runs. shutdown.ts has the steps of closing.
 */
import { KvorumError, messageOf } from '../errors.ts';
import { parseMembers } from '../machine/members.ts';
import type { NodeId } from '../raft/types.ts';
import { KEEPER_EVERY_MS } from './api/lease-expirer.ts';
import { LEAVE_TIMEOUT_MS } from './gossip/driver.ts';
import { AgentGate } from './peers/agent-gate.ts';
import { shutDown, until } from './shutdown.ts';
import type { PeerRuntime } from './peers/peer-runtime.ts';
import { Startup } from './startup/startup.ts';
import { phaseOf, type NodePhase } from './node-phase.ts';
import { readmit } from './membership/readmission.ts';
import { StartOver } from './membership/founding/start-over.ts';
import { namesAddedBy } from './types/registry.ts';
import { createJoinedNode, type JoinedNode, type NodePlatform } from './joined-node.ts';
import { leastProtocolOf } from './frame-table.ts';
import { followTrust, listParts, tickClock } from './member-parts.ts';
import type { MemberPart } from './types/member-part.ts';
import { Loop } from './replica/loop.ts';
import { describeCluster, type MemberSources } from './cluster-info.ts';
import { registerMemberMetrics } from './member-metrics.ts';
import type { ResolvedOptions } from './options/options.ts';
import { hasStarted, isServing, readinessOf } from './readiness.ts';
import type { RemoteServer } from './remote/server.ts';
import { isAlone, lostAlone } from './replica/repair/repairer.ts';
import { openReplica } from './open-replica.ts';
import { stageRefusal } from './identity/starts.ts';
import { idsOf, type LastHello } from './peer-dispatcher.ts';
import { openPeerPort, type PeerPort } from './peer-port.ts';
import { awaitingPolicy, lacksPolicy } from './api/access/initial-policy.ts';
import { currentCaller } from './platform/caller.ts';
import { SecretUpdates } from './peers/secret-updates.ts';
import type { ClusterInfo, Readiness } from '../api/kvorum-node.ts';

/** Interval of `MemberPart.tick`. A multiple of `KEEPER_EVERY_MS`, so that both share wake-ups. */
const TICK_EVERY_MS = 200;
/** Longest wait of a restricted caller at a new member. A read would wait as long for its data. */
const POLICY_WAIT_MS = 4000;
/** Longest time that a start waits for a repair. It is longer than the search for a donor. */
const REPAIR_WAIT_MS = 10_000;

const NO_LEADER = 'its cluster has no leader. Start a majority of the voters, or run `kvorum doctor`';

/** Only this class assigns its fields. */
export class Lifecycle {
  /** Resolves with the error that has stopped the node. */
  readonly failed: Promise<Error>;
  /** Serves callers that are not members. */
  readonly remote: RemoteServer;
  /** Aborted when the node closes. */
  readonly leaving: AbortController;
  // These four belong to one key of the node: see `#useRuntime`.
  runtime!: PeerRuntime;
  loop!: Loop;
  startup!: Startup;
  #secrets!: SecretUpdates;
  joined: JoinedNode | null = null;
  /** Empty until the node has joined its cluster. */
  parts: readonly MemberPart[] = [];
  failure: KvorumError | null = null;
  /** Set while the node starts again with other data. It never rejects. */
  rejoining: Promise<void> | null = null;
  readonly #platform: NodePlatform;
  /** Last Hello of each member. */
  readonly #lastHellos = new Map<NodeId, LastHello>();
  readonly #agents = new AgentGate((id) => this.runtime.transport.peer(id));
  #fail!: (error: Error) => void;
  #closing: Promise<void> | null = null;
  /** The node has joined again, and has not caught up since. */
  #isRefilling = false;
  /** Watches of the members, which survive a new join. */
  readonly #memberListeners = new Set<() => void>();
  /** Names of the metrics that read the parts of `joined`. */
  #metricNames: readonly string[] = [];

  constructor(runtime: PeerRuntime, platform: NodePlatform, remote: RemoteServer, leaving: AbortController) {
    this.#platform = platform;
    this.remote = remote;
    this.leaving = leaving;
    this.failed = new Promise((resolve) => {
      this.#fail = resolve;
    });
    this.#useRuntime(runtime);
  }

  #useRuntime(runtime: PeerRuntime): void {
    const { options, store } = runtime;
    this.runtime = runtime;
    this.#secrets = new SecretUpdates({
      credentials: runtime.credentials,
      transport: () => runtime.transport,
      staged: () => this.#commitLater(true),
    });
    this.loop = new Loop({
      env: this.runtime.env,
      store,
      tickMs: options.timing.tickMs,
      woke: (lateMs) => this.joined?.hosts.meter.woke(lateMs),
      failed: (error) => this.#stopped(error),
    });
    this.startup = new Startup(runtime, () => this.#commitLater(true));
  }

  get #options(): ResolvedOptions {
    return this.runtime.options;
  }

  /**
   * Runs a call once the node has joined its cluster. Errors always reject and are never thrown, so
   * callers handle one kind.
   */
  async serving<T>(action: (joined: JoinedNode) => Promise<T>): Promise<T> {
    if (this.joined?.keptPolicy.isKnown === false && currentCaller() !== null)
      await until(this.runtime.env, () => this.joined?.keptPolicy.isKnown !== false, POLICY_WAIT_MS);
    const phase = this.phase;
    if (phase === 'closing' || phase === 'failed') {
      const options = this.failure === null ? {} : { cause: this.failure };
      throw new KvorumError('ERR_CLOSED', 'the node is closed', options);
    }
    if (this.joined === null || phase !== 'running')
      throw new KvorumError('ERR_NO_LEADER', 'the node has not joined its cluster yet');
    // Another cluster may yet go on instead, so even a read could be stale.
    if (this.isTentative) throw new KvorumError('ERR_NO_LEADER', 'the node has not ended the mark of a final backup');
    // An unusable state must not even decide who may call.
    const { trust } = this.joined.replica;
    if (!trust.isUsable) throw trust.refusal!;
    if (this.awaitsPolicy && currentCaller() !== null) throw awaitingPolicy();
    return action(this.joined);
  }

  get phase(): NodePhase {
    const refilling = (this.#isRefilling &&= this.joined?.replica.caughtUp !== true);
    return phaseOf(this.startup.stage, { failed: this.failure !== null, closing: this.#closing !== null, refilling });
  }

  /** True while the node may still leave the final backup to another cluster. */
  get isTentative(): boolean {
    return this.startup.markGuard?.isSealed === false;
  }

  /** See kept-policy.ts and initial-policy.ts. */
  get awaitsPolicy(): boolean {
    if (this.joined?.keptPolicy.isKnown === false) return true;
    return this.#options.initialPolicy !== null && lacksPolicy(this.joined?.keptPolicy.rules() ?? null);
  }

  /** True once the node closes or has failed. */
  get isEnding(): boolean {
    return this.#closing !== null || this.failure !== null;
  }

  readiness(): Readiness {
    return readinessOf({
      failure: this.failure,
      phase: this.phase,
      joined: this.joined,
      awaitsPolicy: this.awaitsPolicy,
      httpProblem: this.runtime.server?.problem() ?? null,
    });
  }

  /** `agents`: ids of the only agents to list. */
  cluster(agents?: readonly string[]): ClusterInfo {
    const sources = this.#sources();
    if (sources !== null) return describeCluster(sources, agents);
    return { clusterId: '', name: this.#options.name, leader: null, term: 0, revision: 0, members: [] };
  }

  /** Sources of the list of members; null until this node is a member. */
  #sources(): MemberSources | null {
    if (this.joined === null) return null;
    const { clusterId, line, isRestored, replica, discovery, inspector, hosts } = this.joined;
    const [{ id }, { name }] = [this.runtime.identity, this.#options];
    const { addresses, env, http, https, supportedLevel, transport } = this.runtime;
    const from = { address: addresses.advertised, http: http || null, https, transport, lastSeen: this.#lastHellos };
    const own = { id, name, nowMs: env.now(), pid: this.#platform.pid, supportedLevel };
    return { clusterId, line, isRestored, replica, discovery, inspector, hosts, ...from, ...own };
  }

  /** Calls `changed` after each change of the members, until the returned function is called. */
  watchMembers(changed: () => void): () => void {
    this.#memberListeners.add(changed);
    return () => void this.#memberListeners.delete(changed);
  }

  // Coming up.

  #openPeerPort(): Promise<PeerPort> {
    return openPeerPort({
      runtime: this.runtime,
      startup: this.startup,
      agents: this.#agents,
      remote: this.remote,
      lastHellos: this.#lastHellos,
      joined: () => this.joined,
      parts: () => this.parts,
      phase: () => this.phase,
      isReady: () => isServing(this.readiness()),
      closed: this.leaving.signal,
      fail: (error, isMutual) => this.#refused(error, isMutual),
      staged: () => this.#commitLater(true),
    });
  }

  /**
   * Opens the peer port, and joins the cluster. The first start waits for all first members.
   * Rejects with ERR_ADDRESS_IN_USE, as `Startup.enter` or `Startup.admit`, or with the reason of
   * the signal; close the node then.
   */
  join(): Promise<void> {
    const reason = (): string | null => (this.joined?.replica.softState.leader === null ? NO_LEADER : null);
    return this.runtime.waits.watch(this.#join(), reason);
  }

  async #join(): Promise<void> {
    const { signal, voters } = this.#options;
    await this.#enter().catch((error: unknown) => {
      if (error instanceof StartOver) this.#startOver(error);
      else if (this.#closing === null || !this.isTentative) throw error;
    });
    if (voters === null && this.rejoining === null) return;
    // A service listens after its start, so a deploy waits for the votes without a further probe.
    const isOver = (): boolean => {
      if (this.isEnding || signal?.aborted === true) return true;
      if (this.joined === null || this.rejoining !== null) return false;
      return hasStarted(this.joined, this.#options, this.startup.joining !== null);
    };
    await until(this.runtime.env, isOver, Infinity);
    signal?.throwIfAborted();
    if (this.failure !== null) throw this.failure;
  }

  async #enter(): Promise<void> {
    const { failure } = this.runtime.store.state;
    if (failure !== null && this.startup.bootstrap.map === null) throw failure;
    this.startup.checkMark();
    const { markGuard } = this.startup;
    if (markGuard !== null) await this.startup.claimBackup();
    const { admission, copies, history } = await this.#openPeerPort();
    const map = await this.startup.enter();
    const replica = await openReplica({
      clusterId: map.clusterId,
      runtime: this.runtime,
      loop: this.loop,
      joined: () => this.joined,
      parts: () => this.parts,
      staged: () => this.#commitLater(true),
    });
    const { mark, isUsable } = replica.trust;
    if (!isUsable && isAlone(replica)) throw lostAlone(mark!.reason);
    tickClock(this.runtime, replica);
    this.loop.attach(replica);
    const fail = (error: KvorumError): void => {
      if (this.#closing === null) this.loop.fail(error);
    };
    const joined = createJoinedNode({
      map,
      history,
      copies,
      secrets: this.#secrets,
      leastProtocolOf,
      isNew: this.startup.joining !== null || this.rejoining !== null,
      replica,
      runtime: this.runtime,
      cluster: () => this.cluster(),
      tickMs: TICK_EVERY_MS,
      staged: () => this.#commitLater(),
      forget: (id) => {
        admission.forget(id);
        this.#lastHellos.delete(id);
      },
      hasResumed: markGuard?.mark.resumed !== undefined,
      ended: () => this.#startOver(new StartOver(`cluster ${map.clusterId} has ended with a final backup`)),
      removed: fail,
      lost: (error) => this.loop.fail(error),
    });
    this.joined = joined;
    this.parts = [...listParts(joined, this.runtime, () => this.#commitLater()), this.startup];
    joined.discovery.subscribe(() => {
      for (const listener of Array.from(this.#memberListeners)) listener();
    });
    joined.members.configurationChanged();
    joined.inspector.recorder.configurationChanged();
    this.#platform.joined?.(joined);
    const register = () => registerMemberMetrics(joined, this.runtime, this.startup, this.remote, this.#agents);
    if (this.#options.voters === null) register();
    else this.#metricNames = namesAddedBy(this.#options.registry, register);
    // The first members are linked before their cluster exists.
    replica.peersLinked(idsOf(this.runtime.transport));
    const known = parseMembers(replica.core.status().configuration.context).members;
    joined.discovery.start(known.map(({ peerId, name, address }) => ({ peerId, name, addresses: [address] })));
    const { logger, name, signal } = this.#options;
    const hasEnded = (): boolean => this.isEnding || signal?.aborted === true || this.joined !== joined;
    await this.startup.admit(
      { replica, connections: joined.members.connections, fail, startOver: this.#startOver },
      hasEnded,
    );
    if (this.startup.stage !== 'running' || this.joined !== joined) return signal?.throwIfAborted();
    if (markGuard !== null) await markGuard.seal();
    this.loop.start();
    this.#startTicks(joined);
    logger.info(
      { node: name, id: this.runtime.identity.id, cluster: map.clusterId, address: this.runtime.address },
      'joined the cluster',
    );
    // The first calls of a program follow its start at once, and a withdrawn member refuses them.
    if (mark !== null)
      await until(this.runtime.env, () => replica.trust.refusal === null || hasEnded(), REPAIR_WAIT_MS);
  }

  #startTicks(joined: JoinedNode): void {
    const { replica } = joined;
    followTrust(joined, this.runtime, () => !this.isEnding);
    const tick = (): void => {
      this.#isRefilling &&= !replica.caughtUp;
      for (const part of this.parts) part.tick?.(this.runtime.env.now());
    };
    const fastTick = (): void => this.parts.forEach((part) => part.fastTick?.());
    this.loop.every(() => TICK_EVERY_MS, tick);
    this.loop.every(() => (replica.softState.role === 'leader' ? KEEPER_EVERY_MS : TICK_EVERY_MS), fastTick);
  }

  #commitLater(sync = false): void {
    // Staged operations of a failed turn must not be written by another commit.
    if (this.failure !== null) return;
    this.runtime.store.commit(sync, (error) => {
      if (error !== null) this.loop.fail(error);
    });
  }

  // Going down.

  /** The other members refuse this node: it is not the member that it claims to be. */
  #refused(error: KvorumError, isMutual: boolean): void {
    if (error.code === 'ERR_MEMBER_REPLACED' && this.failure === null) {
      stageRefusal(this.runtime.store);
      this.#commitLater(true);
      const mayRejoin = !isMutual && this.#options.voters !== null && this.#platform.replaceStore !== undefined;
      if (mayRejoin && this.#closing === null && this.rejoining === null) {
        const { logger, name } = this.#options;
        logger.warn({ node: name, reason: error.message }, 'member refused: this node joins again under a new key');
        return this.#startOver(new StartOver('its cluster has refused its key', readmit));
      }
    }
    this.loop.fail(error);
  }

  readonly #startOver = (next: StartOver): void => {
    if (this.isEnding || this.rejoining !== null) return;
    this.rejoining = this.#rejoin(next).finally(() => (this.rejoining = null));
  };

  /** Ends the member that this node was, and starts as a new one. Its callers retry meanwhile. */
  async #rejoin(first: StartOver): Promise<void> {
    try {
      for (let next: StartOver | null = first; next !== null;) {
        await this.#reopen(next);
        next = await this.#enter().then(() => null, StartOver.only);
        if (this.#closing !== null) return;
      }
    } catch (error) {
      if (this.#closing !== null) return;
      const cause = { cause: error };
      const failure = KvorumError.is(error) ? error : new KvorumError('ERR_INTERNAL', messageOf(error), cause);
      this.loop.stop(failure);
      this.#stopped(failure);
    }
  }

  async #reopen({ message, reopen }: StartOver): Promise<void> {
    this.#options.logger.info({ node: this.#options.name }, `node starts over: ${message}`);
    const [former, joined, parts] = [this.runtime, this.joined, this.parts];
    const away = new KvorumError('ERR_UNAVAILABLE', 'the node joins its cluster again');
    for (const part of parts) part.stop?.();
    joined?.members.abort(away);
    for (const part of parts) part.close?.();
    this.loop.stop(away);
    [this.joined, this.parts, this.#isRefilling] = [null, [], true];
    for (const metric of this.#metricNames) this.#options.registry.removeSingleMetric(metric);
    // The transport may still be reporting a refusal.
    await new Promise<void>((resolve) => former.env.soon(resolve));
    if (former.address !== '') for (const id of idsOf(former.transport)) former.transport.hangUp(id);
    await former.closePort();
    if (this.isTentative) await this.startup.markGuard!.withdraw();
    this.#useRuntime(await reopen(former, { ...former.options, signal: this.leaving.signal }));
  }

  /** The loop has stopped after an error. Nothing is acknowledged any more. */
  #stopped(error: KvorumError): void {
    this.failure = error;
    for (const part of ['hosts', 'backups', 'endWatch', 'finalBackup'] as const) this.joined?.[part]?.stop();
    const message = `the node has stopped: ${error.message}`;
    this.#options.logger.error({ node: this.#options.name, code: error.code, err: error }, message);
    this.joined?.members.abort(new KvorumError('ERR_CLOSED', message, { cause: error }));
    // Without this, its open links would show it as alive.
    void this.joined?.discovery.leave(LEAVE_TIMEOUT_MS);
    this.#fail(error);
  }

  close(drainTimeoutMs: number): Promise<void> {
    this.#closing ??= shutDown(this, drainTimeoutMs);
    return this.#closing;
  }
}
