/** Options of a node's Raft core. */
import type { Limits, Timing } from '../../api/kvorum-node.ts';

export function raftOptions(timing: Timing, limits: Limits) {
  const ticks = (ms: number): number => Math.max(1, Math.round(ms / timing.tickMs));
  return {
    electionTicks: ticks(timing.electionTimeoutMs),
    heartbeatTicks: ticks(timing.heartbeatMs),
    crashHintTicks: Math.round(timing.crashHintMs / timing.tickMs),
    maxAppendBytes: 1024 * 1024,
    maxInflightMessages: 256,
    // A lagging follower is served from the disk, synchronously and in one turn, up to this amount.
    maxInflightBytes: 4 * 1024 * 1024,
    maxUncommittedBytes: limits.maxUncommittedBytes,
    maxApplyBytes: 4 * 1024 * 1024,
    // Twice the bytes in flight to a follower. Only a follower that lags is served from the disk.
    maxCachedBytes: 8 * 1024 * 1024,
  };
}
