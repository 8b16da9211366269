/**
 * Node with a replica: opens the disk, joins its cluster, runs the replica loop, and answers
 * callers.
 */
import type { Registry } from 'prom-client';
import type { Budget } from '../base/budget.ts';
import { KvorumError, messageOf } from '../errors.ts';
import type { ByteKey } from '../kv/types.ts';
import { parseMembers } from '../machine/members.ts';
import { GROUP, type NodeId } from '../raft/types.ts';
import { checkTimeout } from './api/argument-checks.ts';
import { KEEPER_EVERY_MS } from './api/lease-expirer.ts';
import { AgentGate } from './peers/agent-gate.ts';
import { flushApplied, handOver, reportEarlyStop, sayGoodbye, until, withDisk } from './shutdown.ts';
import { PeerRuntime } from './peers/peer-runtime.ts';
import type {
  Barriers,
  Counters,
  Elections,
  LeaseAnswer,
  Leases,
  Locks,
  TxnAnswer,
  TxnRequest,
  Watch,
  WatchOptions,
} from '../api/coordination.ts';
import type { StateOptions } from '../api/calls.ts';
import type { EtcdCalls, HistoryHash, LeaseRequest, NestedTxn, NestedTxnAnswer } from '../api/etcd-calls.ts';
import { pendingGroups } from './api/pending-api.ts';
import type { ReplicaStatus } from '../api/replica-status.ts';
import type { OwnDht } from '../api/dht.ts';
import { DhtApi } from './dht/dht-api.ts';
import { Startup } from './startup/startup.ts';
import { phaseOf, type NodePhase } from './node-phase.ts';
import { readmit } from './membership/readmission.ts';
import { StartOver } from './membership/founding/start-over.ts';
import { namesAddedBy } from './types/registry.ts';
import { createJoinedNode, type JoinedNode, type NodePlatform } from './joined-node.ts';
import { leastProtocolOf } from './frame-table.ts';
import { briefingSourceOf } from './briefing-source.ts';
import { followTrust, listParts, tickClock } from './member-parts.ts';
import type { MemberPart } from './types/member-part.ts';
import { Loop } from './replica/loop.ts';
import { MemberApi } from './membership/member-api.ts';
import type { Members } from '../api/members.ts';
import type { Inspection } from '../api/inspect.ts';
import { describeCluster, describeReplica, type MemberSources } from './cluster-info.ts';
import { registerMemberMetrics } from './member-metrics.ts';
import { resolveOptions, type ResolvedOptions } from './options/options.ts';
import { hasStarted, isServing, readinessOf } from './readiness.ts';
import { RemoteServer } from './remote/server.ts';
import type { NodeServer } from './types/server.ts';
import { isAlone, lostAlone } from './replica/repair/repairer.ts';
import { openReplica } from './open-replica.ts';
import { stageRefusal } from './identity/starts.ts';
import type { Shards } from '../api/shards.ts';
import type { DiskCheck, DiskCheckSource } from '../api/disk-check.ts';
import type { Finding, FindingSource } from '../api/findings.ts';
import type { Snapshot, SnapshotSource } from '../api/snapshot.ts';
import { idsOf, type LastHello } from './peer-dispatcher.ts';
import { openPeerPort, type PeerPort } from './peer-port.ts';
import type { NodeAccess } from '../api/access.ts';
import type { AuditTrail } from '../api/audit.ts';
import { awaitingPolicy, lacksPolicy } from './api/access/initial-policy.ts';
import { currentCaller } from './platform/caller.ts';
import { pendingAccess } from './api/access/pending-access.ts';
import { guardNode } from './api/access/guarded-node.ts';
import { SecretUpdates } from './peers/secret-updates.ts';
import type {
  AnswerHead,
  CallOptions,
  ClusterInfo,
  DeleteAnswer,
  GetAnswer,
  Key,
  KvorumNode,
  Limits,
  ListAnswer,
  ListOptions,
  MutationOptions,
  NodeOptions,
  PutAnswer,
  PutOptions,
  Readiness,
  ReadOptions,
  Value,
  WriteOptions,
  Written,
} from '../api/kvorum-node.ts';

/** Interval of `MemberPart.tick`. A multiple of `KEEPER_EVERY_MS`, so that both share wake-ups. */
const TICK_EVERY_MS = 200;
const DRAIN_TIMEOUT_MS = 2000;
/** Longest wait of a restricted caller at a new member. A read would wait as long for its data. */
const POLICY_WAIT_MS = 4000;
/** Longest time that a start waits for a repair. It is longer than the search for a donor. */
const REPAIR_WAIT_MS = 10_000;
/** Longest time that a closing node waits for the others to learn that it leaves. */
const LEAVE_TIMEOUT_MS = 1000;

const NO_LEADER = 'its cluster has no leader. Start a majority of the voters, or run `kvorum doctor`';
const IN_MEMORY =
  'the data directory is in memory (tmpfs): a restart of the machine loses all its data; move it to a disk';

export class Node implements KvorumNode, EtcdCalls, SnapshotSource, DiskCheckSource, FindingSource {
  readonly failed: Promise<Error>;
  readonly registry: Registry;
  readonly leases: Leases;
  readonly locks: Locks;
  readonly elections: Elections;
  readonly barriers: Barriers;
  readonly counters: Counters;
  readonly shards: Shards;
  readonly members: Members;
  readonly dht: OwnDht;
  readonly inspect: Inspection;
  readonly access: NodeAccess;
  readonly audit: AuditTrail | null;
  readonly budget: Budget;
  readonly #platform: NodePlatform;
  // These four belong to one key of the node: see `#useRuntime`.
  #runtime: PeerRuntime;
  #loop!: Loop;
  #startup!: Startup;
  #secrets!: SecretUpdates;
  /** Last Hello of each member. */
  readonly #lastHellos = new Map<NodeId, LastHello>();
  readonly #agents = new AgentGate((id) => this.#runtime.transport.peer(id));
  /** Serves callers that are not members. */
  readonly #remote: RemoteServer;
  #joined: JoinedNode | null = null;
  /** Empty until the node has joined its cluster. */
  #parts: readonly MemberPart[] = [];
  #failure: KvorumError | null = null;
  /** Aborted when the node closes. */
  readonly #leaving = new AbortController();
  #fail!: (error: Error) => void;
  #closing: Promise<void> | null = null;
  /** Set while the node starts again with other data. It never rejects. */
  #rejoining: Promise<void> | null = null;
  /** The node has joined again, and has not caught up since. */
  #isRefilling = false;
  /** Watches of the members, which outlast a new join. */
  readonly #memberListeners = new Set<() => void>();
  /** Names of the metrics that read the parts of `#joined`. */
  #metricNames: readonly string[] = [];

  /**
   * Opens the disk. Rejects with ERR_CONFIG, ERR_DATA_DIR_IN_USE, ERR_DATA_DIR_FOREIGN,
   * ERR_DATA_VERSION or ERR_CORRUPT; then nothing stays open.
   */
  static async open(given: NodeOptions, platform: NodePlatform): Promise<Node> {
    const options = resolveOptions(given);
    const runtime = await PeerRuntime.open(options, platform);
    try {
      if (platform.isInMemory?.(options.dataDir) === true)
        options.logger.warn({ node: options.name, dataDir: options.dataDir }, IN_MEMORY);
      return new Node(runtime, platform);
    } catch (error) {
      await runtime.store.close();
      throw error;
    }
  }

  private constructor(runtime: PeerRuntime, platform: NodePlatform) {
    const { options } = runtime;
    this.#platform = platform;
    this.#runtime = runtime;
    this.registry = options.registry;
    this.audit = runtime.audit;
    this.budget = runtime.budget;
    this.failed = new Promise((resolve) => {
      this.#fail = resolve;
    });
    const pending = pendingGroups(['leases', 'locks', 'elections', 'barriers', 'counters', 'shards'], (action) =>
      this.#serving(({ services }) => action(services)),
    );
    this.leases = pending.leases;
    this.locks = pending.locks;
    this.elections = pending.elections;
    this.barriers = pending.barriers;
    this.counters = pending.counters;
    this.shards = pending.shards;
    const inspected = pendingGroups(['inspect'], (action) => this.#serving(({ inspector }) => action(inspector)));
    this.inspect = inspected.inspect;
    this.members = new MemberApi({
      list: () => this.#serving(() => Promise.resolve(this.cluster().members)),
      current: () => this.cluster().members,
      subscribe: (changed) => {
        this.#memberListeners.add(changed);
        return () => void this.#memberListeners.delete(changed);
      },
      closed: this.#leaving.signal,
      call: (operation, timeoutMs, signal) =>
        this.#serving(({ members }) => members.call(operation, timeoutMs, signal)),
      secret: () => this.#runtime.credentials.tokenSecret,
      clusterId: () => this.clusterId,
      wallTime: () => this.#runtime.clock.now(),
      random: () => this.#runtime.env.random(),
    });
    this.access = pendingAccess(
      () => this.#joined?.services.access ?? null,
      (action) => this.#serving(({ services }) => action(services.access)),
      () => this.#awaitsPolicy,
      () => this.#phase !== 'running',
    );
    this.dht = new DhtApi((action) => this.#serving(({ discovery }) => action(discovery.dht)));
    this.#remote = new RemoteServer({
      node: guardNode(this),
      access: this.access,
      audit: runtime.audit,
      env: this.#runtime.env,
      budget: this.budget,
      maxClients: Math.min(options.limits.maxClients, platform.maxClients ?? Infinity),
      maxRequests: options.limits.maxPending,
      tracer: options.tracer,
      briefing: () => this.#serving((joined) => Promise.resolve(briefingSourceOf(joined, this.#runtime))),
      send: (to, parts) => this.#runtime.transport.send(to, 'client', parts),
      queuedBytes: (to) => this.#runtime.transport.queuedBytes(to, 'client'),
      drop: (id, code, message) => this.#runtime.transport.drop(id, code, message),
    });
    this.#useRuntime(runtime);
  }

  #useRuntime(runtime: PeerRuntime): void {
    const { options, store } = runtime;
    this.#runtime = runtime;
    this.#secrets = new SecretUpdates({
      credentials: runtime.credentials,
      transport: () => runtime.transport,
      staged: () => this.#commitLater(true),
    });
    this.#loop = new Loop({
      env: this.#runtime.env,
      store,
      tickMs: options.timing.tickMs,
      woke: (lateMs) => this.#joined?.hosts.meter.woke(lateMs),
      failed: (error) => this.#stopped(error),
    });
    this.#startup = new Startup(runtime, () => this.#commitLater(true));
  }

  get #options(): ResolvedOptions {
    return this.#runtime.options;
  }

  get name(): string {
    return this.#options.name;
  }

  get id(): string {
    return this.#runtime.identity.id;
  }

  /** '' until the node has joined its cluster. */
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

  // Callers.

  put(key: Key, value: Value, options?: PutOptions): Promise<PutAnswer> {
    return this.#serving(({ services }) => services.kv.put(key, value, options));
  }

  get(key: Key, options?: ReadOptions): Promise<GetAnswer> {
    return this.#serving(({ services }) => services.kv.get(key, options));
  }

  delete(key: Key, options?: WriteOptions): Promise<DeleteAnswer> {
    return this.#serving(({ services }) => services.kv.delete(key, options));
  }

  deleteRange(
    range: { prefix: Key } | { start: Key; end: Key | null },
    options?: MutationOptions,
  ): Promise<DeleteAnswer> {
    return this.#serving(({ services }) => services.kv.deleteRange(range, options));
  }

  list(options?: ListOptions): Promise<ListAnswer> {
    return this.#serving(({ services }) => services.kv.list(options));
  }

  txn(request: TxnRequest, options?: MutationOptions): Promise<TxnAnswer> {
    return this.#serving(({ services }) => services.txn(request, options));
  }

  nestedTxn(txn: NestedTxn, options?: MutationOptions & StateOptions): Promise<NestedTxnAnswer> {
    return this.#serving(({ services }) => services.etcd.nestedTxn(txn, options));
  }

  leaseGrantAs(request: LeaseRequest, options?: MutationOptions): Promise<LeaseAnswer> {
    return this.#serving(({ services }) => services.etcd.leaseGrantAs(request, options));
  }

  leaseKeys(id: string, options?: StateOptions): Promise<readonly ByteKey[]> {
    return this.#serving(({ services }) => services.etcd.leaseKeys(id, options));
  }

  hashHistory(revision: number, options?: CallOptions): Promise<HistoryHash> {
    return this.#serving(({ services }) => services.etcd.hashHistory(revision, options));
  }

  watch(options?: WatchOptions): Promise<Watch> {
    return this.#serving(({ services }) => services.watch(options));
  }

  compact(revision: number, options?: MutationOptions): Promise<Written & { readonly compactedRevision: number }> {
    return this.#serving(({ services }) => services.compact(revision, options));
  }

  snapshot(options: StateOptions = {}): Promise<Snapshot> {
    return this.#serving(({ exporter }) => exporter.open(options));
  }

  confirmBackup(): Promise<void> {
    return this.#serving(({ health }) => health.confirmBackup());
  }

  /** A member whose state is unusable still answers, since the findings tell about that. */
  findings(): Promise<readonly Finding[]> {
    if (this.#joined !== null && this.#closing === null && this.#failure === null)
      return this.#joined.health.findings();
    return this.#serving(({ health }) => health.findings());
  }

  checkDisk(options: CallOptions = {}): Promise<DiskCheck> {
    return this.#serving(({ diskChecker }) => Promise.resolve(diskChecker.open(options)));
  }

  transferLeadership(to?: string, options: CallOptions = {}): Promise<{ leader: string | null }> {
    return this.#serving(({ transfer }) => transfer.transferTo(to, checkTimeout(options.timeoutMs)));
  }

  /**
   * Runs a call once the node has joined its cluster. Errors always reject and are never thrown, so
   * callers handle one kind.
   */
  async #serving<T>(action: (joined: JoinedNode) => Promise<T>): Promise<T> {
    if (this.#joined?.keptPolicy.isKnown === false && currentCaller() !== null)
      await until(this.#runtime.env, () => this.#joined?.keptPolicy.isKnown !== false, POLICY_WAIT_MS);
    const phase = this.#phase;
    if (phase === 'closing' || phase === 'failed') {
      const options = this.#failure === null ? {} : { cause: this.#failure };
      throw new KvorumError('ERR_CLOSED', 'the node is closed', options);
    }
    if (this.#joined === null || phase !== 'running')
      throw new KvorumError('ERR_NO_LEADER', 'the node has not joined its cluster yet');
    // Another cluster may yet go on instead, so even a read could be stale.
    if (this.#isTentative) throw new KvorumError('ERR_NO_LEADER', 'the node has not ended the mark of a final backup');
    // An unusable state must not even decide who may call.
    const { trust } = this.#joined.replica;
    if (!trust.isUsable) throw trust.refusal!;
    if (this.#awaitsPolicy && currentCaller() !== null) throw awaitingPolicy();
    return action(this.#joined);
  }

  get #phase(): NodePhase {
    const refilling = (this.#isRefilling &&= this.#joined?.replica.caughtUp !== true);
    return phaseOf(this.#startup.stage, { failed: this.#failure !== null, closing: this.#closing !== null, refilling });
  }

  /** True while the node may still leave the final backup to another cluster. */
  get #isTentative(): boolean {
    return this.#startup.markGuard?.isSealed === false;
  }

  /** See kept-policy.ts and initial-policy.ts. */
  get #awaitsPolicy(): boolean {
    if (this.#joined?.keptPolicy.isKnown === false) return true;
    return this.#options.initialPolicy !== null && lacksPolicy(this.#joined?.keptPolicy.rules() ?? null);
  }

  /** `agents`: ids of the only agents to list. */
  cluster(agents?: readonly string[]): ClusterInfo {
    const sources = this.#sources();
    if (sources !== null) return describeCluster(sources, agents);
    return { clusterId: '', name: this.name, leader: null, term: 0, revision: 0, members: [] };
  }

  /** Sources of the list of members; null until this node is a member. */
  #sources(): MemberSources | null {
    if (this.#joined === null) return null;
    const { clusterId, line, isRestored, replica, discovery, inspector, hosts } = this.#joined;
    const { id, name } = this;
    const { addresses, env, http, https, supportedLevel, transport } = this.#runtime;
    const from = { address: addresses.advertised, http: http || null, https, transport, lastSeen: this.#lastHellos };
    const own = { id, name, nowMs: env.now(), pid: this.#platform.pid, supportedLevel };
    return { clusterId, line, isRestored, replica, discovery, inspector, hosts, ...from, ...own };
  }

  head(): AnswerHead {
    const replica = this.#joined?.replica;
    return {
      group: GROUP,
      revision: replica?.machine.revision ?? 0,
      term: replica?.term ?? 0,
      servedBy: this.name,
    };
  }

  get replicaStatus(): ReplicaStatus | null {
    return this.#joined === null ? null : describeReplica(this.#joined.replica, this.limits);
  }

  readiness(): Readiness {
    return readinessOf({
      failure: this.#failure,
      phase: this.#phase,
      joined: this.#joined,
      awaitsPolicy: this.#awaitsPolicy,
      httpProblem: this.#runtime.server?.problem() ?? null,
    });
  }

  // Coming up.

  #openPeerPort(): Promise<PeerPort> {
    return openPeerPort({
      runtime: this.#runtime,
      startup: this.#startup,
      agents: this.#agents,
      remote: this.#remote,
      lastHellos: this.#lastHellos,
      joined: () => this.#joined,
      parts: () => this.#parts,
      phase: () => this.#phase,
      isReady: () => isServing(this.readiness()),
      closed: this.#leaving.signal,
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
    const reason = (): string | null => (this.#joined?.replica.softState.leader === null ? NO_LEADER : null);
    return this.#runtime.waits.watch(this.#join(), reason);
  }

  async #join(): Promise<void> {
    const { signal, voters } = this.#options;
    await this.#enter().catch((error: unknown) => {
      if (error instanceof StartOver) this.#startOver(error);
      else if (this.#closing === null || !this.#isTentative) throw error;
    });
    if (voters === null && this.#rejoining === null) return;
    // A service listens after its start, so a deploy waits for the votes without a further probe.
    const isOver = (): boolean => {
      if (this.#closing !== null || this.#failure !== null || signal?.aborted === true) return true;
      if (this.#joined === null || this.#rejoining !== null) return false;
      return hasStarted(this.#joined, this.#options, this.#startup.joining !== null);
    };
    await until(this.#runtime.env, isOver, Infinity);
    signal?.throwIfAborted();
    if (this.#failure !== null) throw this.#failure;
  }

  async #enter(): Promise<void> {
    const { failure } = this.#runtime.store.state;
    if (failure !== null && this.#startup.bootstrap.map === null) throw failure;
    this.#startup.checkMark();
    const { markGuard } = this.#startup;
    if (markGuard !== null) await this.#startup.claimBackup();
    const { admission, copies, history } = await this.#openPeerPort();
    const map = await this.#startup.enter();
    const replica = await openReplica({
      clusterId: map.clusterId,
      runtime: this.#runtime,
      loop: this.#loop,
      joined: () => this.#joined,
      parts: () => this.#parts,
      staged: () => this.#commitLater(true),
    });
    const { mark, isUsable } = replica.trust;
    if (!isUsable && isAlone(replica)) throw lostAlone(mark!.reason);
    tickClock(this.#runtime, replica);
    this.#loop.attach(replica);
    const fail = (error: KvorumError): void => {
      if (this.#closing === null) this.#loop.fail(error);
    };
    const joined = createJoinedNode({
      map,
      history,
      copies,
      secrets: this.#secrets,
      leastProtocolOf,
      isNew: this.#startup.joining !== null || this.#rejoining !== null,
      replica,
      runtime: this.#runtime,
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
      lost: (error) => this.#loop.fail(error),
    });
    this.#joined = joined;
    this.#parts = [...listParts(joined, this.#runtime, () => this.#commitLater()), this.#startup];
    joined.discovery.subscribe(() => {
      for (const listener of Array.from(this.#memberListeners)) listener();
    });
    joined.members.configurationChanged();
    joined.inspector.recorder.configurationChanged();
    this.#platform.joined?.(joined);
    const register = () => registerMemberMetrics(joined, this.#runtime, this.#startup, this.#remote, this.#agents);
    if (this.#options.voters === null) register();
    else this.#metricNames = namesAddedBy(this.registry, register);
    // The first members are linked before their cluster exists.
    replica.peersLinked(idsOf(this.#runtime.transport));
    const known = parseMembers(replica.core.status().configuration.context).members;
    joined.discovery.start(known.map(({ peerId, name, address }) => ({ peerId, name, addresses: [address] })));
    const { logger, name, signal } = this.#options;
    const hasEnded = (): boolean =>
      this.#closing !== null || this.#failure !== null || signal?.aborted === true || this.#joined !== joined;
    await this.#startup.admit(
      { replica, connections: joined.members.connections, fail, startOver: this.#startOver },
      hasEnded,
    );
    if (this.#startup.stage !== 'running' || this.#joined !== joined) return signal?.throwIfAborted();
    if (markGuard !== null) await markGuard.seal();
    this.#loop.start();
    this.#startTicks(joined);
    logger.info({ node: name, id: this.id, cluster: map.clusterId, address: this.address }, 'joined the cluster');
    // The first calls of a program follow its start at once, and a withdrawn member refuses them.
    if (mark !== null)
      await until(this.#runtime.env, () => replica.trust.refusal === null || hasEnded(), REPAIR_WAIT_MS);
  }

  #startTicks(joined: JoinedNode): void {
    const { replica } = joined;
    followTrust(joined, this.#runtime, () => this.#closing === null && this.#failure === null);
    const tick = (): void => {
      this.#isRefilling &&= !replica.caughtUp;
      for (const part of this.#parts) part.tick?.(this.#runtime.env.now());
    };
    const fastTick = (): void => this.#parts.forEach((part) => part.fastTick?.());
    this.#loop.every(() => TICK_EVERY_MS, tick);
    this.#loop.every(() => (replica.softState.role === 'leader' ? KEEPER_EVERY_MS : TICK_EVERY_MS), fastTick);
  }

  /**
   * Attaches the HTTP server, which is closed with the node. Called before `join`, so that probes
   * are answered while the node waits.
   */
  serve(server: NodeServer): void {
    this.#runtime.server = server;
  }

  #commitLater(sync = false): void {
    // Staged operations of a failed turn must not be written by another commit.
    if (this.#failure !== null) return;
    this.#runtime.store.commit(sync, (error) => {
      if (error !== null) this.#loop.fail(error);
    });
  }

  // Going down.

  /** The other members refuse this node: it is not the member that it claims to be. */
  #refused(error: KvorumError, isMutual: boolean): void {
    if (error.code === 'ERR_MEMBER_REPLACED' && this.#failure === null) {
      stageRefusal(this.#runtime.store);
      this.#commitLater(true);
      const mayRejoin = !isMutual && this.#options.voters !== null && this.#platform.replaceStore !== undefined;
      if (mayRejoin && this.#closing === null && this.#rejoining === null) {
        const { logger, name } = this.#options;
        logger.warn({ node: name, reason: error.message }, 'member refused: this node joins again under a new key');
        return this.#startOver(new StartOver('its cluster has refused its key', readmit));
      }
    }
    this.#loop.fail(error);
  }

  readonly #startOver = (next: StartOver): void => {
    if (this.#closing !== null || this.#failure !== null || this.#rejoining !== null) return;
    this.#rejoining = this.#rejoin(next).finally(() => (this.#rejoining = null));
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
      this.#loop.stop(failure);
      this.#stopped(failure);
    }
  }

  async #reopen({ message, reopen }: StartOver): Promise<void> {
    this.#options.logger.info({ node: this.name }, `node starts over: ${message}`);
    const [former, joined, parts] = [this.#runtime, this.#joined, this.#parts];
    const away = new KvorumError('ERR_UNAVAILABLE', 'the node joins its cluster again');
    for (const part of parts) part.stop?.();
    joined?.members.abort(away);
    for (const part of parts) part.close?.();
    this.#loop.stop(away);
    [this.#joined, this.#parts, this.#isRefilling] = [null, [], true];
    for (const metric of this.#metricNames) this.registry.removeSingleMetric(metric);
    // The transport may still be reporting a refusal.
    await new Promise<void>((resolve) => former.env.soon(resolve));
    if (former.address !== '') for (const id of idsOf(former.transport)) former.transport.hangUp(id);
    await former.closePort();
    if (this.#isTentative) await this.#startup.markGuard!.withdraw();
    this.#useRuntime(await reopen(former, { ...former.options, signal: this.#leaving.signal }));
  }

  /** The loop has stopped after an error. Nothing is acknowledged any more. */
  #stopped(error: KvorumError): void {
    this.#failure = error;
    for (const part of ['hosts', 'backups', 'endWatch', 'finalBackup'] as const) this.#joined?.[part]?.stop();
    const message = `the node has stopped: ${error.message}`;
    this.#options.logger.error({ node: this.name, code: error.code, err: error }, message);
    this.#joined?.members.abort(new KvorumError('ERR_CLOSED', message, { cause: error }));
    // Without this, its open links would show it as alive.
    void this.#joined?.discovery.leave(LEAVE_TIMEOUT_MS);
    this.#fail(error);
  }

  close({ drainTimeoutMs = DRAIN_TIMEOUT_MS }: { drainTimeoutMs?: number } = {}): Promise<void> {
    this.#closing ??= this.#close(drainTimeoutMs);
    return this.#closing;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  async #close(drainTimeoutMs: number): Promise<void> {
    if (this.#rejoining !== null) {
      this.#leaving.abort();
      await this.#rejoining;
    }
    const aborting = this.#startup.abort();
    const isRunning = this.#startup.stage === 'running' && !this.#isTentative;
    if (this.#joined?.members.movesVotes === true && this.#failure === null && isRunning)
      await sayGoodbye(this.#runtime, this.#joined, () => this.#failure !== null);
    else if (this.#joined !== null && this.#failure === null && !this.#isTentative)
      reportEarlyStop(this.#runtime, this.#joined);
    const deadline = this.#runtime.env.now() + drainTimeoutMs;
    const left = (): number => Math.max(0, deadline - this.#runtime.env.now());
    const server = this.#runtime.server;
    server?.stopAccepting();
    for (const part of this.#parts) part.stop?.();
    if (this.#failure === null) this.#joined?.keptPolicy.tick();
    this.#leaving.abort();
    this.#joined?.members.abort(new KvorumError('ERR_CLOSED', 'the node is closed'));
    const env = this.#runtime.env;
    const warn = (error: unknown, message: string): void =>
      this.#options.logger.warn({ node: this.name, err: error }, message);
    const [joined, parts] = [this.#joined, this.#parts];
    const leaving = joined?.discovery.leave(Math.min(LEAVE_TIMEOUT_MS, left()));
    if (joined !== null && this.#failure === null && isRunning) {
      const { replica, transfer } = joined;
      await handOver(replica, transfer, Math.min(left(), this.#options.timing.electionTimeoutMs), warn);
      await until(env, () => replica.idle || this.#failure !== null, left());
    }
    try {
      await server?.close({ drainTimeoutMs: left() });
      await leaving;
    } finally {
      // Port and directory are free when this ends, even if closing the server fails.
      for (const part of parts) part.close?.();
      this.#loop.stop(new KvorumError('ERR_CLOSED', 'the node is closed'));
      const { store } = this.#runtime;
      await withDisk(env, store, async (hung) => {
        if (joined !== null && this.#failure === null) await Promise.race([flushApplied(store, warn), hung]);
        this.#remote.close();
        await this.#runtime.closePeers();
        if (this.#isTentative) await this.#startup.markGuard!.withdraw();
        await aborting;
        await store.close();
      });
    }
  }
}
