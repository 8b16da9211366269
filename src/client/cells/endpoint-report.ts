/** Asks an endpoint which cluster and which cell it belongs to. */
import { KvorumError } from '../../errors.ts';
import type { EndpointReport } from './cell-checks.ts';
import { parseCellRecord } from './cell-record.ts';
import type { ClusterInfo } from '../transport/api.ts';

/** Calls that a report needs. */
export interface ReportCalls {
  cluster(): Promise<ClusterInfo>;
  /** Reads the value of the cell record; null if there is none. */
  record(consistency: 'stale' | 'linearizable'): Promise<string | null>;
}

/** A cell answers without a quorum. Only a cluster that is no cell needs one. */
export async function reportOf(endpoint: string, calls: ReportCalls): Promise<EndpointReport> {
  let cluster = await calls.cluster();
  if (cluster.clusterId === '') throw new KvorumError('ERR_UNAVAILABLE', `${endpoint} has not joined its cluster yet`);
  let value = await calls.record('stale');
  if (value === null) {
    // The member may lag behind the upgrade or behind `init`.
    value = await calls.record('linearizable');
    cluster = await calls.cluster();
  }
  const record = value === null ? null : parseCellRecord(value, endpoint);
  return { endpoint, clusterId: cluster.clusterId, featureLevel: cluster.featureLevel ?? 0, cluster, record };
}

/** Returns an error whose message names the endpoint. */
export function withEndpoint(endpoint: string, error: unknown): unknown {
  if (!KvorumError.is(error) || error.message.includes(endpoint)) return error;
  const { code, message, outcome, details } = error;
  return new KvorumError(code, `${endpoint}: ${message}`, { outcome, cause: error, details: { ...details, endpoint } });
}
