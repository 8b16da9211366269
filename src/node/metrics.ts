/** Metrics of a node. */
import type { Registry } from 'prom-client';
import { SICKNESSES } from '../api/sicknesses.ts';
import { STALL_REASONS } from '../api/replica-status.ts';
import { LiveMetrics } from '../base/live-metrics.ts';
import { tableUsage } from '../machine/table-usage.ts';
import { GROUP } from '../raft/types.ts';
import type { DiskChecker } from './inspect/disk-checker.ts';
import type { Inspector } from './inspect/inspector.ts';
import type { StallMonitor } from './health/stall-monitor.ts';
import type { Store } from '../storage/types.ts';
import type { Transport } from '../transport/types.ts';
import type { RemoteServer } from './remote/server.ts';
import type { LastBackup } from './backup/last-backup.ts';
import type { HostMonitor } from './replica/hosts/host-monitor.ts';
import type { Replica } from './replica/replica.ts';
import type { ReplicaComparison } from './replica/replica-comparison.ts';
import type { ReplicaApi } from './api/replica-api.ts';
import type { ResolvedOptions } from './options/options.ts';
import type { Credentials } from './identity/credentials.ts';
import type { MemberConnections } from './membership/member-connections.ts';
import { secretFingerprint } from './options/secrets.ts';
import type { HeapKeeper } from './api/heap-keeper.ts';
import { registerShardMetrics } from './api/shards/metrics.ts';

export interface MetricsSources {
  readonly remote: RemoteServer;
  readonly credentials: Pick<Credentials, 'secrets' | 'isReplacementRefused'>;
  readonly members: { readonly connections: Pick<MemberConnections, 'withOtherSecret'> };
  readonly diskChecker: Pick<DiskChecker, 'hasLogDamage'>;
  readonly comparison: ReplicaComparison;
  readonly stalls: StallMonitor;
  readonly hosts: HostMonitor;
  readonly heap: HeapKeeper;
  readonly inspector: Pick<Inspector, 'stats'>;
  readonly lastBackup: LastBackup;
  readonly backup: ResolvedOptions['backup'];
  readonly replica: Replica;
  readonly services: ReplicaApi;
  readonly store: Store;
  readonly transport: Transport;
}

/**
 * Usual codes of refused peers. Their series begin at 0, because Prometheus sees an increase only
 * from a value that it has scraped.
 */
const NO_REFUSALS = {
  ERR_WRONG_SECRET: 0,
  ERR_BAD_TOKEN: 0,
  ERR_UNAUTHENTICATED: 0,
  ERR_FORBIDDEN: 0,
  ERR_WRONG_CLUSTER: 0,
  ERR_WRONG_PROTOCOL: 0,
  ERR_OVERLOADED: 0,
};

/** Registers Kvorum's metrics, all named `kvorum_…`, in `registry`. */
export function registerMetrics(registry: Registry, sources: MetricsSources): void {
  const { comparison, lastBackup, replica, services, store, transport, remote } = sources;
  const group = String(GROUP);
  const metrics = new LiveMetrics(registry);
  const gauge = (name: string, help: string, value: () => number): void => {
    metrics.gauges(name, help, ['group'], (report) => report({ group }, value()));
  };
  const status = () => replica.core.status();
  gauge('kvorum_raft_term', 'Current term.', () => status().term);
  gauge('kvorum_raft_is_leader', '1 on the leader.', () => (replica.softState.role === 'leader' ? 1 : 0));
  gauge('kvorum_raft_has_leader', '1 while a leader is known.', () => (replica.softState.leader === null ? 0 : 1));
  gauge('kvorum_raft_commit_index', 'Highest index known to be committed.', () => status().commit);
  gauge('kvorum_raft_applied_index', 'Highest index applied to the state machine.', () => replica.machine.appliedIndex);
  gauge('kvorum_raft_first_index', 'First index still in the log.', () => status().firstIndex);
  gauge('kvorum_raft_last_index', 'Last index in the log.', () => status().lastIndex);
  gauge('kvorum_raft_uncommitted_bytes', 'Bytes proposed and not yet committed.', () => status().uncommittedBytes);
  metrics.totals(
    'kvorum_raft_follower_commits_total',
    'Commits that this follower has made without waiting for the leader.',
    ['group'],
    (report) => report({ group }, status().followerCommits),
  );
  gauge('kvorum_proposals_pending', 'Writes that wait for an answer.', () => replica.pendingProposals);
  gauge('kvorum_reads_pending', 'Linearizable reads that wait for an answer.', () => replica.pendingReads);
  gauge('kvorum_snapshots_active', 'Snapshots being sent or received.', () => replica.activeSnapshots);
  gauge('kvorum_kv_revision', 'Revision of the store.', () => replica.machine.revision);
  gauge('kvorum_kv_keys', 'Keys in the store.', () => replica.machine.kv.keyCount);
  gauge('kvorum_replica_diverged', '1 if the states of members differ.', () =>
    comparison.difference === null ? 0 : 1,
  );
  gauge('kvorum_replica_untrusted', '1 while the state of this member is marked as damaged or diverged.', () =>
    replica.trust.mark === null ? 0 : 1,
  );
  gauge(
    'kvorum_replica_recent_repairs',
    'Repairs of the state in the last 24 hours.',
    () => replica.trust.recentRepairs,
  );
  gauge('kvorum_log_damaged', '1 if the last check of the files has found damage in the log.', () =>
    sources.diskChecker.hasLogDamage ? 1 : 0,
  );
  metrics.gauges(
    'kvorum_replica_stalled',
    '1 while this member cannot follow its cluster, by reason: disk, snapshot, damaged, diverged.',
    ['group', 'reason'],
    (report) => {
      for (const reason of Object.keys(STALL_REASONS))
        report({ group, reason }, reason === sources.stalls.reason ? 1 : 0);
    },
  );
  metrics.gauges(
    'kvorum_replica_sick',
    '1 while another voter would lead much better than this member, by cause: disk, processor, network.',
    ['group', 'cause'],
    (report) => {
      const sickness = sources.hosts.sicknessOf(status().id);
      for (const cause of Object.keys(SICKNESSES)) report({ group, cause }, cause === sickness ? 1 : 0);
    },
  );
  gauge(
    'kvorum_last_backup_seconds',
    'Time of the last confirmed backup, in seconds since 1970; 0 for none, or if a wrong clock has put it in ' +
      'the future.',
    () => Math.round(lastBackup.timeMs / 1000),
  );
  const { backup } = sources;
  if (backup !== null) {
    const help = 'Interval of scheduled backups; 0 with --backup-to off, and absent without --backup-to.';
    metrics.gauge('kvorum_backup_interval_seconds', help, () => (backup === false ? 0 : backup.everyMs / 1000));
  }
  const kv = () => replica.machine.kv;
  const coordinator = () => replica.machine.coordinator;
  gauge('kvorum_kv_bytes', 'Bytes of keys, values and history that count towards the quota.', () => kv().bytes);
  gauge('kvorum_kv_live_bytes', 'Bytes of keys and values without history.', () => kv().liveBytes);
  gauge('kvorum_kv_old_versions', 'Old versions of keys that are kept.', () => kv().supersededVersions);
  gauge('kvorum_kv_quota_bytes', 'Quota of the store, 0 for none.', () => kv().settings.quotaBytes);
  gauge('kvorum_state_heap_bytes', 'Heap that the state takes without history.', () => kv().heap.liveBytes);
  gauge(
    'kvorum_state_heap_limit_bytes',
    'Heap of the state from which new keys are refused, 0 for none. Below feature level 9: what suits this member.',
    () => sources.heap.newKeysBytes,
  );
  metrics.gauges(
    'kvorum_state_limiting_heap_bytes',
    'Heap of each member that sets the limit of the state; 0 if this node does not know its size.',
    ['group', 'member'],
    (report) => {
      for (const { name, heapBytes } of sources.heap.limitingMembers) report({ group, member: name }, heapBytes ?? 0);
    },
  );
  gauge('kvorum_kv_compacted_revision', 'The oldest revision that can be read.', () => kv().compactedRevision);
  gauge('kvorum_leases', 'Leases that have not expired.', () => coordinator().leaseCount);
  metrics.gauges(
    'kvorum_table_used_ratio',
    'Used part of the limit of leases, counters, locks, idempotency keys or shard spaces. At 1, some caller is refused.',
    ['group', 'table'],
    (report) => {
      const { clock, loading, machine, trust } = replica;
      if (loading || trust.mark !== null) return;
      for (const [table, used] of Object.entries(tableUsage(machine, clock.now()))) report({ group, table }, used);
    },
  );
  gauge(
    'kvorum_lock_waits',
    'Callers that wait on this node for a lock, an election or a barrier.',
    () => services.lockWaits,
  );
  gauge('kvorum_watches', 'Watches open on this node.', () => services.watches.count);
  gauge('kvorum_once_keys', 'Idempotency keys remembered.', () => coordinator().once.keyCount);
  gauge('kvorum_once_sessions', 'Sessions with remembered writes.', () => coordinator().once.sessionCount);
  gauge(
    'kvorum_once_bytes',
    'Bytes of the results that are remembered for idempotency keys and sessions.',
    () => coordinator().once.bytes,
  );
  gauge('kvorum_clients', 'Clients connected to the peer port.', () => remote.size);
  gauge(
    'kvorum_secrets',
    'Secrets that this node accepts: 2 or more while the secret is changed.',
    () => sources.credentials.secrets.length,
  );
  metrics.gauges(
    'kvorum_secret_fingerprint',
    'Short number made from each secret, to compare the nodes. The secret at position 1 signs new tokens.',
    ['position'],
    (report) => {
      for (const [at, secret] of sources.credentials.secrets.entries()) {
        report({ position: at + 1 }, secretFingerprint(secret));
      }
    },
  );
  gauge(
    'kvorum_secret_replacement_refused',
    '1 while the node ignores its secret file, which is unreadable or has none of its present secrets.',
    () => Number(sources.credentials.isReplacementRefused),
  );
  metrics.gauges(
    'kvorum_secret_mismatch',
    '1 for each member to which this node cannot connect, because the two share no secret.',
    ['member'],
    (report) => {
      for (const member of sources.members.connections.withOtherSecret) report({ member }, 1);
    },
  );
  gauge('kvorum_client_streams', 'Watches and observations of the clients on the peer port.', () => remote.streams);
  const { budget } = replica;
  gauge('kvorum_budget_capacity_bytes', 'Part of the memory budget that callers can occupy.', () => budget.capacity);
  gauge(
    'kvorum_budget_used_bytes',
    'Bytes of the memory budget that callers occupy. At the capacity, large answers wait.',
    () => budget.usedBytes,
  );
  gauge('kvorum_log_bytes', 'Bytes of log entries kept.', () => store.log.bytes);
  gauge('kvorum_overlay_bytes', 'Bytes applied and not yet flushed to disk.', () => store.state.overlayBytes);

  registerShardMetrics(registry, () => coordinator().shards.table, kv);

  metrics.total(
    'kvorum_replica_repairs_total',
    'Repairs of the state in the life of this member; a restart keeps the count.',
    () => replica.trust.repairs,
  );
  metrics.total(
    'kvorum_raft_handovers_total',
    'Times that this member was sick, and handed its leadership to a better voter.',
    () => sources.hosts.handovers,
  );
  metrics.total(
    'kvorum_store_batches_total',
    'Batches written to the log and to LevelDB.',
    () => store.stats().batches,
  );
  metrics.total(
    'kvorum_store_synced_batches_total',
    'Batches written with an fsync.',
    () => store.stats().syncedBatches,
  );
  metrics.total(
    'kvorum_store_written_bytes_total',
    'Bytes written to the log and to LevelDB.',
    () => store.stats().bytesWritten,
  );
  metrics.gauge(
    'kvorum_store_last_sync_seconds',
    'Duration of the last synced batch.',
    () => store.stats().lastSyncMs / 1000,
  );
  metrics.gauge(
    'kvorum_store_usual_sync_seconds',
    'Median duration of a synced batch in the last two minutes; 0 if fewer than three seconds had one.',
    () => sources.inspector.stats.usualSyncMs / 1000,
  );
  metrics.gauge(
    'kvorum_store_pending_write_seconds',
    'Age of the oldest write that the disk has not finished, 0 for none.',
    () => store.stats().pendingWriteMs / 1000,
  );
  metrics.total(
    'kvorum_peer_malformed_total',
    "Connections closed because their bytes were not Kvorum's protocol.",
    () => transport.stats().malformed,
  );
  metrics.totals('kvorum_peer_refused_total', 'Handshakes refused, by error code.', ['code'], (report) => {
    const counts = { ...NO_REFUSALS, ...transport.stats().refused };
    for (const [code, count] of Object.entries(counts)) report({ code }, count);
  });
  metrics.totals(
    'kvorum_callers_limited_total',
    'Requests and connections above the limits of their principal, by reason: rate, requests, connections, ' +
      'streams. After 1,000 names the principal is (others); full access is (none).',
    ['principal', 'reason'],
    (report) => {
      for (const { principal, reason, count } of services.access.limits?.limited ?? []) {
        report({ principal, reason }, count);
      }
    },
  );
  const perPeer = (
    name: string,
    help: string,
    pick: (peer: ReturnType<Transport['stats']>['peers'][number]) => number,
  ) => {
    metrics.totals(name, help, ['peer'], (report) => {
      for (const peer of transport.stats().peers) report({ peer: peer.id }, pick(peer));
    });
  };
  perPeer('kvorum_peer_frames_sent_total', 'Frames sent.', (peer) => peer.framesSent);
  perPeer('kvorum_peer_frames_received_total', 'Frames received.', (peer) => peer.framesReceived);
  perPeer('kvorum_peer_sent_bytes_total', 'Bytes sent.', (peer) => peer.bytesSent);
  perPeer('kvorum_peer_received_bytes_total', 'Bytes received.', (peer) => peer.bytesReceived);
  perPeer('kvorum_peer_frames_dropped_total', 'Frames dropped because a queue was full.', (peer) => peer.framesDropped);
  metrics.gauges('kvorum_peer_queued_bytes', 'Bytes queued for a peer.', ['peer'], (report) => {
    for (const peer of transport.stats().peers) report({ peer: peer.id }, peer.queuedBytes);
  });
}
