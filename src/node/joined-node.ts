/**
 * Creates the parts of a node that belongs to a cluster, and connects them. member-parts.ts has
 * their order, and frame-table.ts the frames that they receive.
 */
import type { ClusterInfo } from '../api/kvorum-node.ts';
import type { KvorumError } from '../errors.ts';
import { isVoter } from '../raft/configuration.ts';
import type { NodeId } from '../raft/types.ts';
import { ACCESS_KEY } from '../machine/access/policy.ts';
import type { LinePosition } from '../storage/snapshot-file/snapshot-format.ts';
import type { Channel } from '../transport/types.ts';
import { KeptPolicy } from './api/access/kept-policy.ts';
import { ReplicaApi } from './api/replica-api.ts';
import { HeapKeeper } from './api/heap-keeper.ts';
import { RequestHandler } from './api/request-handler.ts';
import { heapBytesOf } from './peers/hello-fields.ts';
import { BackupSchedule } from './backup/backup-schedule.ts';
import { FinalBackup } from './backup/final-backup.ts';
import { saveOpenMark } from './backup/mark-guard.ts';
import { listBackups } from './backup/repository/catalog.ts';
import { dropOlder } from './backup/store-backup.ts';
import { LastBackup } from './backup/last-backup.ts';
import { openRepository } from './backup/repository/open-repository.ts';
import { backupSecretOf } from './backup/backup-secret.ts';
import { SnapshotExporter } from './backup/snapshot-exporter.ts';
import { PeerDiscovery } from './dht/peer-discovery.ts';
import { unhealthyMembers } from './cluster-info.ts';
import { HealthMonitor } from './health/health-monitor.ts';
import { LeaderlessMonitor } from './health/leaderless-monitor.ts';
import { StallMonitor } from './health/stall-monitor.ts';
import { DiskChecker } from './inspect/disk-checker.ts';
import { Inspector } from './inspect/inspector.ts';
import { EndWatch } from './membership/founding/end-watch.ts';
import { MemberManager } from './membership/member-manager.ts';
import { VoterLinks } from './membership/voter-links.ts';
import { voteFields, voteOptionsOf } from './membership/votes/vote-frames.ts';
import { zoneIn } from './options/metadata.ts';
import type { CopyReports } from './peers/copy-reports.ts';
import { Messenger } from './peers/messenger.ts';
import type { PeerHistory } from './peers/peer-history.ts';
import type { PeerRuntime } from './peers/peer-runtime.ts';
import type { SecretUpdates } from './peers/secret-updates.ts';
import { formatPlace, type BackupPlan } from './options/backup-options.ts';
import type { ClusterMap } from './records/cluster-map.ts';
import { lineOf, tokenIssuersOf } from './records/lineage.ts';
import type { Platform } from './platform/platform.ts';
import { AckedIndexRecorder } from './replica/acked-index-recorder.ts';
import { HostMonitor } from './replica/hosts/host-monitor.ts';
import { Repairer } from './replica/repair/repairer.ts';
import { describeDifference, ReplicaComparison } from './replica/replica-comparison.ts';
import type { Replica } from './replica/replica.ts';
import { StateClockOffset } from './replica/state-clock-offset.ts';
import { Transfer } from './replica/transfer.ts';
import { VoterView } from './replica/voter-view.ts';

/** The parts that a node has once it belongs to a cluster. */
export interface JoinedNode {
  readonly clusterId: string;
  readonly line: LinePosition;
  /** See `ClusterInfo.isRestored`. */
  readonly isRestored: boolean;
  readonly replica: Replica;
  readonly messenger: Messenger;
  readonly comparison: ReplicaComparison;
  readonly repairer: Repairer;
  readonly stalls: StallMonitor;
  readonly leaderless: LeaderlessMonitor;
  readonly hosts: HostMonitor;
  readonly services: ReplicaApi;
  readonly transfer: Transfer;
  readonly members: MemberManager;
  readonly voterLinks: VoterLinks;
  readonly discovery: PeerDiscovery;
  readonly ackedIndexes: AckedIndexRecorder;
  readonly inspector: Inspector;
  readonly exporter: SnapshotExporter;
  readonly lastBackup: LastBackup;
  /** Null without the option `backup`. */
  readonly backups: BackupSchedule | null;
  readonly finalBackup: FinalBackup;
  /** Null without `backup.resume`. */
  readonly endWatch: EndWatch | null;
  readonly stateClockOffset: StateClockOffset;
  readonly health: HealthMonitor;
  readonly heap: HeapKeeper;
  readonly keptPolicy: KeptPolicy;
  readonly diskChecker: DiskChecker;
  readonly copies: CopyReports;
  readonly secrets: SecretUpdates;
}

/** Platform of a node that has a replica. */
export interface NodePlatform extends Platform {
  /**
   * Called when the node has joined its cluster, before it runs. The simulator watches these parts.
   */
  readonly joined?: (parts: { readonly replica: Replica; readonly services: ReplicaApi }) => void;
}

export interface JoinedNodeOptions {
  readonly map: ClusterMap;
  readonly history: PeerHistory;
  readonly copies: CopyReports;
  readonly secrets: SecretUpdates;
  /** See frame-table.ts. */
  readonly leastProtocolOf: (kind: number) => number;
  readonly replica: Replica;
  readonly runtime: PeerRuntime;
  readonly cluster: () => ClusterInfo;
  /** Interval of `MemberPart.tick`. */
  readonly tickMs: number;
  /** Something was staged for the next commit of the store, which need not be synced. */
  readonly staged: () => void;
  /** Called when an identity was removed for good. */
  readonly forget: (id: NodeId) => void;
  /** The node has joined a running cluster since it started. */
  readonly isNew: boolean;
  /** This process has made the cluster from a final backup. */
  readonly hasResumed: boolean;
  /** The cluster has ended with a final backup. */
  readonly ended: () => void;
  /** This node was removed from its cluster. */
  readonly removed: (error: KvorumError) => void;
  /** The state of this node cannot be used, and there is no other member to repair it from. */
  readonly lost: (error: Error) => void;
}

export function createJoinedNode(options: JoinedNodeOptions): JoinedNode {
  const { map, history, replica, runtime } = options;
  const { backup, limits, logger, metadata, name, store: storeSettings, gossip, timing } = runtime.options;
  const context = runtime.context(map.clusterId, options.staged);
  const { env, identity, transport } = context;
  const { bootEpoch } = identity;
  const send = (to: string, channel: Channel, parts: readonly Uint8Array[]): boolean =>
    transport.send(to, channel, parts);
  const warn = (error: unknown, message: string): void => logger.warn({ node: name, err: error }, message);
  const isIn = (ids: readonly NodeId[]): boolean => ids.includes(identity.id);
  const messenger = new Messenger({
    env,
    others: () => replica.machine.members.map(({ id }) => id).filter((id) => id !== identity.id),
    hello: (id) => transport.peer(id)?.hello,
    leastProtocolOf: options.leastProtocolOf,
    send: (to, parts) => void send(to, 'client', parts),
  });
  const stateClockOffset = new StateClockOffset({
    replica,
    records: runtime.store.node,
    wallTime: replica.clock.wallTime,
    now: () => env.now(),
    staged: options.staged,
  });
  const inspector = new Inspector({
    ...context,
    messenger,
    stateClockOffset,
    replica,
    limits,
    lessor: () => services.lessor,
    requests: () => services.access.limits?.rates ?? [],
    tickMs: options.tickMs,
    unhealthy: () => unhealthyMembers({ id: identity.id, replica, transport, discovery: joined.discovery }),
  });
  const keptPolicy = new KeptPolicy({ replica, records: runtime.store.node, staged: options.staged });
  const services = new ReplicaApi({
    replica,
    env,
    limits,
    store: storeSettings,
    warn,
    timer: inspector.stats,
    heapAdvice: () => joined.heap.advice,
    clusterId: map.clusterId,
    lineId: lineOf(map).id,
    tokenIssuers: tokenIssuersOf(map.lineage),
    secrets: () => runtime.credentials.secrets,
    rules: () => keptPolicy.rules(),
    initialPolicy: runtime.options.initialPolicy,
    reportLoads: (lease, loads) => inspector.shardLoads.report(lease, loads),
  });
  const lastBackup = new LastBackup({
    records: runtime.store.node,
    wallTime: () => env.wallTime(),
    staged: options.staged,
  });
  const voters: VoterView = new VoterView({
    status: () => replica.core.status(),
    trustLevelOf: (id) => repairer.trustLevelOf(id),
    isSick: (id) => hosts.sicknessOf(id) !== null,
    distanceMs: (id) => hosts.meter.distanceMs(id),
    askForLinks: () => void inspector.exchange.read(),
    areLinked: (id, other, index) => inspector.exchange.areLinked(id, other, index),
  });
  const repairer = new Repairer({
    id: identity.id,
    messenger,
    name,
    logger,
    replica,
    voters,
    now: () => env.now(),
    fail: options.lost,
  });
  const hosts = new HostMonitor({
    id: identity.id,
    messenger,
    name,
    logger,
    env,
    store: runtime.store,
    replica,
    keepsLead: runtime.options.keepLead,
    voters,
    changed: () => joined.discovery.changed(),
  });
  const members: MemberManager = new MemberManager({
    ...context,
    map,
    replica,
    electionTimeoutMs: timing.electionTimeoutMs,
    limits,
    voters,
    supportedLevel: runtime.supportedLevel,
    secret: () => runtime.credentials.secret,
    audit: runtime.audit,
    given: runtime.addresses.contacts,
    forget: options.forget,
    remembered: () => history.ids(),
    isNew: options.isNew,
    own: {
      ...voteOptionsOf(runtime.hello(null, voteFields(runtime.options, runtime.platform.isFounder === true))),
      hasResumed: options.hasResumed,
    },
    zoneOf: (id) => zoneIn(joined.discovery.gossip.member(id)?.metadata),
    removed: options.removed,
  });
  const hasLeader = (): boolean => replica.softState.leader !== null;
  const joined: JoinedNode = {
    hosts,
    clusterId: map.clusterId,
    line: lineOf(map),
    isRestored: map.lineage !== undefined,
    replica,
    services,
    repairer,
    comparison: new ReplicaComparison({
      id: identity.id,
      messenger,
      members: () => replica.core.status().configuration,
      isCaughtUp: () => replica.caughtUp,
      state: () =>
        replica.trust.mark !== null || replica.loading || replica.machine.isApplying ? null : replica.machine,
      differs: (difference) => logger.error({ node: name }, describeDifference(difference, replica.machine.members)),
      outvoted: (index) => {
        if (!replica.loading) replica.trust.outvoted(index);
      },
    }),
    stalls: new StallMonitor({
      name,
      logger,
      replica,
      store: runtime.store,
      tickMs: options.tickMs,
      stalled: () => services.stalled(),
    }),
    leaderless: new LeaderlessMonitor({
      name,
      logger,
      replica,
      electionTimeoutMs: timing.electionTimeoutMs,
      tickMs: options.tickMs,
      wakeStreams: () => services.wakeStreams(),
    }),
    exporter: new SnapshotExporter({
      env,
      cluster: () => ({
        clusterId: map.clusterId,
        lineage: map.lineage,
        leadMs: stateClockOffset.leadMs || undefined,
        ...backupSecretOf(runtime.credentials.secrets),
      }),
      replica,
      state: runtime.store.state,
      confirm: (call) => services.confirm(call),
    }),
    lastBackup,
    backups: backup === null || backup === false ? null : scheduleBackups(backup, options, () => joined),
    finalBackup: createFinalBackup(options, () => joined),
    endWatch: backup && backup.resume ? new EndWatch({ ...options, plan: backup, cluster: map, hasLeader }) : null,
    stateClockOffset,
    health: new HealthMonitor({
      logger,
      id: identity.id,
      messenger,
      name,
      env,
      lastBackup,
      registry: runtime.options.registry,
      members: () => replica.machine.members,
      cluster: options.cluster,
    }),
    heap: new HeapKeeper({
      id: identity.id,
      name,
      heapBytes: runtime.platform.heapBytes ?? Infinity,
      replica,
      calls: new RequestHandler(replica, env, limits),
      heapOf: (id) => {
        const peer = transport.peer(id);
        return peer && heapBytesOf(peer.hello);
      },
      warn: (message, err) => logger.warn({ node: name, err }, message),
      fail: options.lost,
    }),
    messenger,
    keptPolicy,
    diskChecker: new DiskChecker({
      name,
      logger,
      env,
      replica,
      store: runtime.store,
    }),
    transfer: new Transfer({ env, replica, bootEpoch, voters, hosts, send }),
    members,
    voterLinks: createVoterLinks(options, members, inspector),
    discovery: new PeerDiscovery({
      ...context,
      metadata,
      settings: gossip,
      wallTime: () => runtime.clock.now(),
      leader: () => replica.softState.leader,
      // A node that waits to be added is a learner.
      role: () => (isIn(replica.core.status().configuration.voters) ? 'voter' : 'learner'),
      hasReplica: () => {
        const { voters, learners } = replica.core.status().configuration;
        return isIn(voters) || isIn(learners);
      },
      isExpected: (id) => isMember(replica, id),
      memberChanged: (effect) => {
        const { event, id } = effect;
        inspector.recorder.memberChanged(effect);
        // The core asks the others whether they hear the leader (a pre-vote).
        const isLeader = event === 'dead' && replica.softState.leader === id;
        if (isLeader && transport.peer(id) === undefined) replica.peerLost(id);
      },
    }),
    ackedIndexes: new AckedIndexRecorder({ replica, history, send, staged: options.staged }),
    copies: options.copies,
    secrets: options.secrets,
    inspector,
  };
  // If the instances stop before they have the votes, the writes would end with the command.
  if (runtime.platform.isFounder === true && map.lineage !== undefined) replica.holdsBack = 'commands';
  return joined;
}

export function isMember({ machine }: Replica, id: NodeId): boolean {
  return machine.members.some((member) => member.id === id);
}

function createVoterLinks(
  { replica, runtime }: JoinedNodeOptions,
  members: MemberManager,
  { exchange }: Inspector,
): VoterLinks {
  const { identity, options, transport } = runtime;
  return new VoterLinks({
    name: options.name,
    logger: options.logger,
    isDue: () => replica.caughtUp && (!members.movesVotes || members.ownVote.reason === null),
    unlinked: () => {
      const { configuration } = replica.core.status();
      return replica.machine.members.filter(
        ({ id }) => id !== identity.id && isVoter(configuration, id) && transport.peer(id) === undefined,
      );
    },
    waiting: () => {
      void exchange.read();
      members.ownVote.stillStarting();
    },
    mayLeaderReach: (id) => {
      const { leader } = replica.softState;
      return leader === null || (leader !== identity.id && exchange.reaches(leader, id) !== false);
    },
  });
}

function scheduleBackups(plan: BackupPlan, options: JoinedNodeOptions, joined: () => JoinedNode): BackupSchedule {
  const { map, replica, runtime } = options;
  const { env, identity } = runtime;
  return new BackupSchedule({
    plan,
    env,
    name: runtime.options.name,
    logger: runtime.options.logger,
    wallTime: replica.clock.wallTime,
    clusterId: map.clusterId,
    lineage: map.lineage,
    turn: () => {
      const { leader } = replica.softState;
      if (!replica.caughtUp || replica.trust.mark !== null) return null;
      // A backup after the final one would be the newest, and nothing could resume from it.
      if (leader !== null && leader !== identity.id && joined().members.hasSaidGoodbye(leader)) return null;
      if (leader === identity.id) return 0;
      const followers = replica.machine.members.filter(
        ({ id, removeAtMs }) => id !== leader && removeAtMs === undefined,
      );
      return followers.findIndex(({ id }) => id === identity.id) + 1 || null;
    },
    isEmpty: () => {
      const { coordinator, kv } = replica.machine;
      return coordinator.counterCount === 0 && kv.keyCount <= Number(kv.meta(ACCESS_KEY) !== null);
    },
    isAnotherAtWork: () => joined().health.isAnotherBackingUp(),
    confirm: () => joined().health.confirmBackup(),
    snapshot: () => joined().exporter.open({}),
    open: (signal) => (runtime.platform.openRepository ?? openRepository)(plan.to, signal, runtime.options.dataDir),
  });
}

function createFinalBackup({ map, replica, runtime }: JoinedNodeOptions, joined: () => JoinedNode): FinalBackup {
  const { env, platform, store } = runtime;
  const { backup, dataDir, logger, name: node } = runtime.options;
  const plan = backup || null;
  return new FinalBackup({
    env,
    replica,
    clusterId: map.clusterId,
    open: plan && ((signal, leftMs) => (platform.openRepository ?? openRepository)(plan.to, signal, dataDir, leftMs)),
    remember: (name) => saveOpenMark(store, { place: formatPlace(plan!.to), name }),
    cleanUp:
      plan?.resume === true
        ? async (repository, latest, progress) => {
            const backups = await listBackups(repository);
            // Only a verified backup takes the place of an older one.
            const keep =
              plan.keep + Number(!backups.some(({ isVerified, name }) => isVerified && name === latest.name));
            await dropOlder(
              repository,
              latest,
              backups.filter(({ number }) => number < latest.number),
              keep,
              progress,
              map,
            );
          }
        : null,
    hasSpare: () => joined().members.hasSpare,
    snapshot: () => joined().exporter.open({}),
    log: (fields, message) => logger.info({ node, ...fields }, message),
    warn: (message) => logger.warn({ node }, message),
  });
}
