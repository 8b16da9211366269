/** Asks an endpoint which cluster and which cell it belongs to. */
import { KvorumError } from '../../errors.ts';
import type { EndpointReport } from './cell-checks.ts';
import { CELLS_FEATURE_LEVEL, parseCellRecord } from './cell-record.ts';
import type { ClusterInfo } from '../transport/api.ts';

/** Feature level of the first release, whose nodes do not report one. */
const FIRST_FEATURE_LEVEL = 2;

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
  let value = levelOf(cluster) < CELLS_FEATURE_LEVEL ? null : await calls.record('stale');
  if (value === null) {
    // The member may lag behind the upgrade or behind `init`.
    value = await calls.record('linearizable').catch((error: unknown) => {
      // An older version does not let every caller read the record.
      if (KvorumError.is(error, 'ERR_FORBIDDEN') && levelOf(cluster) < CELLS_FEATURE_LEVEL) return null;
      throw error;
    });
    cluster = await calls.cluster();
  }
  const record = value === null ? null : parseCellRecord(value, endpoint);
  return { endpoint, clusterId: cluster.clusterId, featureLevel: levelOf(cluster), cluster, record };
}

/** Returns an error whose message names the endpoint. */
export function withEndpoint(endpoint: string, error: unknown): unknown {
  if (!KvorumError.is(error) || error.message.includes(endpoint)) return error;
  const { code, message, outcome, details } = error;
  return new KvorumError(code, `${endpoint}: ${message}`, { outcome, cause: error, details: { ...details, endpoint } });
}

function levelOf({ featureLevel = FIRST_FEATURE_LEVEL }: ClusterInfo): number {
  return featureLevel;
}
