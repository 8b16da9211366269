/** Vitals are the metrics of a member by which its health is judged. */
import type { Registry } from 'prom-client';
import type { Metrics } from './metrics-text.ts';

/** The checks can read no other metric, and members send each other no other. */
const VITALS = [
  'kvorum_backup_failed',
  'kvorum_backup_interval_seconds',
  'kvorum_backup_on_data_disk',
  'kvorum_backup_running',
  'kvorum_clock_seconds',
  'kvorum_credential_idle_seconds',
  'kvorum_credential_not_after_seconds',
  'kvorum_credential_warn_after_seconds',
  'kvorum_disk_free_bytes',
  'kvorum_disk_in_memory',
  'kvorum_disk_size_bytes',
  'kvorum_http_open_to_anonymous',
  'kvorum_kv_live_bytes',
  'kvorum_kv_quota_bytes',
  'kvorum_last_backup_seconds',
  'kvorum_log_damaged',
  'kvorum_max_open_files',
  'kvorum_other_clusters',
  'kvorum_raft_applied_index',
  'kvorum_raft_commit_index',
  'kvorum_raft_has_leader',
  'kvorum_replica_diverged',
  'kvorum_replica_recent_repairs',
  'kvorum_replica_sick',
  'kvorum_replica_stalled',
  'kvorum_replica_untrusted',
  'kvorum_secret_fingerprint',
  'kvorum_secret_idle_seconds',
  'kvorum_secret_mismatch',
  'kvorum_secret_replacement_refused',
  'kvorum_state_heap_bytes',
  'kvorum_state_heap_limit_bytes',
  'kvorum_state_limiting_heap_bytes',
  'kvorum_store_pending_write_seconds',
  'kvorum_store_usual_sync_seconds',
  'kvorum_table_used_ratio',
  'kvorum_tls_not_after_seconds',
  'kvorum_tls_replacement_refused',
] as const;

export type Vital = (typeof VITALS)[number];

export interface MemberVitals {
  readonly name: string;
  /** Null if the member did not send them. */
  readonly metrics: Metrics<Vital> | null;
  /** Lead of the member's clock over that of the judge, in seconds; null if unknown. */
  readonly clockOffset: number | null;
  /** Names of the members that this member does not see alive. Absent if it does not tell. */
  readonly unreached?: readonly string[] | undefined;
}

/** Returns the samples of the vitals that this node has, in the text format of Prometheus. */
export async function readVitals(registry: Registry): Promise<string> {
  const present = VITALS.filter((name) => registry.getSingleMetric(name) !== undefined);
  const texts = await Promise.all(present.map((name) => registry.getSingleMetricAsString(name)));
  return texts.join('\n').replaceAll(/^#.*\n?/gmu, '');
}
