/** Messages by which members exchange the loads of shards. */
import { isCount } from '../../base/count.ts';
import { FRAME, malformedFrame, packFrame, unpackBody } from '../peers/frame-kinds.ts';

/** Units of work per second by shard number. */
export type LoadsOfInstance = ReadonlyMap<number, number>;

export interface LoadReport {
  /** Lease of the instance. */
  readonly lease: number;
  /** Time since the instance has reported. */
  readonly ageMs: number;
  readonly loads: LoadsOfInstance;
}

export type LoadMessage =
  | { readonly type: 'ask'; readonly space: string }
  | { readonly type: 'reports'; readonly space: string; readonly reports: readonly LoadReport[] };

const ASK = 0;
const REPORTS = 1;

export function encodeLoads(message: LoadMessage): Uint8Array[] {
  if (message.type === 'ask') return packFrame(FRAME.shardLoads, [ASK, message.space]);
  const reports = message.reports.map(({ lease, ageMs, loads }) => [lease, ageMs, [...loads].flat()]);
  return packFrame(FRAME.shardLoads, [REPORTS, message.space, reports]);
}

/** Throws ERR_INVALID_ARGUMENT for a malformed message. */
export function decodeLoads(bytes: Uint8Array): LoadMessage {
  const [type, space, reports] = unpackBody(bytes, 'load');
  if (typeof space !== 'string') throw malformedFrame('load');
  if (type === ASK) return { type: 'ask', space };
  if (type !== REPORTS || !Array.isArray(reports)) throw malformedFrame('load');
  return { type: 'reports', space, reports: (reports as unknown[]).map(reportOf) };
}

function reportOf(value: unknown): LoadReport {
  const [lease, ageMs, flat] = Array.isArray(value) ? (value as unknown[]) : [];
  if (!isCount(lease) || !isLoad(ageMs) || !Array.isArray(flat) || flat.length % 2 !== 0) throw malformedFrame('load');
  const loads = new Map<number, number>();
  for (let at = 0; at < flat.length; at += 2) {
    const [shard, load] = (flat as unknown[]).slice(at, at + 2);
    if (!isCount(shard) || !isLoad(load)) throw malformedFrame('load');
    loads.set(shard, load);
  }
  return { lease, ageMs, loads };
}

function isLoad(value: unknown): value is number {
  return typeof value === 'number' && Number.isFinite(value) && value >= 0;
}
