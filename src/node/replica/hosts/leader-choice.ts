/**
 * Decides whether another voter would be a much better leader, from the measurements that the
 * voters report (ADR 0049). Pure.
 *
 * Raft replaces a silent leader, but not a slow one. If the leader's disk takes 400 ms, so does
 * each write, although two healthy followers could commit in 5 ms. Yet a needless transfer pauses
 * all writes. So the leader's best commit latency of the last six seconds (`Spread.low`) is
 * compared with the candidate's worst of the last minute (`Spread.high`), both without outliers. An
 * unknown time counts as 0 for the leader, and as infinite for the candidate. A candidate qualifies
 * in one of two ways:
 *
 * - It is much faster: it commits at least three times as fast, and at least 20 ms faster.
 * - It is not much slower, and reaches more voters than the leader.
 *
 * Of those that qualify and are not much slower than the fastest, the candidate that reaches the
 * most voters wins, and then the faster one.
 */
import type { Sickness } from '../../../api/sicknesses.ts';
import type { NodeId } from '../../../raft/types.ts';
import { NOTICEABLE_MS, type Spread } from './worst-times.ts';

/** Measurements of a voter. */
export interface HostReport {
  /** Time of a synced write. */
  readonly disk: Spread;
  /** Time for which the process stands still although it has work. */
  readonly pause: Spread;
  /**
   * Delay that the voter's own workload explains. The leader's workload moves with the leadership,
   * so it is added to a candidate's latency.
   */
  readonly load: Spread;
  /** Round trips through both event loops. Null: the voter does not answer. Absent: unknown. */
  readonly links: ReadonlyMap<NodeId, Spread | null>;
}

export interface Hosts {
  readonly voters: readonly NodeId[];
  readonly reports: ReadonlyMap<NodeId, HostReport>;
}

/** Estimated commit latency with a given leader, and the main cause of it. */
export interface CommitLatency {
  readonly ms: number;
  readonly cause: Sickness;
}

export interface Choice {
  readonly to: NodeId;
  readonly cause: Sickness;
  /** Commit latencies: the best with the leader, and the worst with `to`. */
  readonly ownMs: number;
  readonly candidateMs: number;
  /** Voters that `to` reaches and the leader does not, if that is the reason. */
  readonly unreached: readonly NodeId[];
}

/** A candidate must be this many times as fast. Hosts of one kind differ by less. */
export const TIMES_AS_FAST = 3;

/** Returns the candidate that would lead much better than `leader`; null if there is none. */
export function chooseLeader(hosts: Hosts, leader: NodeId, candidates: readonly NodeId[]): Choice | null {
  const own = hosts.reports.get(leader);
  if (own === undefined) return null;
  const { ms: ownMs, cause } = commitLatencyOf(hosts, leader, 'low');
  const choices = candidates.flatMap((to): Choice[] => {
    const candidate = hosts.reports.get(to);
    // The link to the leader must be measured and not silent. It may have gaps (an infinite
    // `high`), because a sick leader misses some probes.
    if (candidate === undefined || to === leader || !hosts.voters.includes(to) || !candidate.links.get(leader))
      return [];
    const candidateMs = commitLatencyOf(hosts, to, 'high').ms + Math.max(own.load.high, candidate.load.low);
    if (!Number.isFinite(candidateMs)) return [];
    if (isMuchSlower(ownMs, candidateMs)) return [{ to, cause, ownMs, candidateMs, unreached: [] }];
    // The candidate can still win by reaching more voters, unless it is so slow that it would hand
    // the leadership back.
    if (isMuchSlower(commitLatencyOf(hosts, to, 'low').ms, ownMs)) return [];
    const others = hosts.voters.filter((id) => id !== leader && id !== to);
    const unreached = others.filter((id) => own.links.get(id) === null && reaches(candidate, id));
    const lost = others.filter((id) => own.links.get(id) !== null && !reaches(candidate, id));
    return unreached.length > lost.length ? [{ to, cause: 'network', ownMs, candidateMs, unreached }] : [];
  });
  const reach = ({ to }: Choice): number => hosts.voters.filter((id) => reaches(hosts.reports.get(to)!, id)).length;
  const fastestMs = Math.min(...choices.map(({ candidateMs }) => candidateMs));
  const fast = choices.filter(({ candidateMs }) => !isMuchSlower(candidateMs, fastestMs));
  return fast.toSorted((a, b) => reach(b) - reach(a) || a.candidateMs - b.candidateMs)[0] ?? null;
}

/**
 * True if a candidate's best latency is much lower than the leader's best. It may qualify once its
 * slow seconds have left the history, so measuring should go on.
 */
export function hasPromisingCandidate(hosts: Hosts, leader: NodeId): boolean {
  const { ms } = commitLatencyOf(hosts, leader, 'low');
  return Array.from(hosts.reports.keys()).some((id) => isMuchSlower(ms, commitLatencyOf(hosts, id, 'low').ms));
}

/**
 * Estimates the commit latency if `leader` led: the longest of its own synced write, its pauses,
 * and the acknowledgement that completes a quorum (round trip plus that follower's write).
 */
export function commitLatencyOf({ voters, reports }: Hosts, leader: NodeId, bound: keyof Spread): CommitLatency {
  const unknownMs = bound === 'low' ? 0 : Infinity;
  const { disk, pause, links } = reports.get(leader)!;
  const acknowledgements = voters
    .filter((id) => id !== leader)
    .map((id) => {
      const link = links.get(id);
      return link === null ? Infinity : (link?.[bound] ?? unknownMs) + (reports.get(id)?.disk[bound] ?? unknownMs);
    })
    .toSorted((a, b) => a - b);
  const quorumMs = voters.length < 2 ? 0 : acknowledgements[(voters.length >> 1) - 1]!;
  const ms = Math.max(disk[bound], pause[bound], quorumMs);
  // A pause also lengthens the measured writes and round trips, so it is blamed first.
  return { ms, cause: 2 * pause[bound] >= ms ? 'processor' : 2 * disk[bound] >= ms ? 'disk' : 'network' };
}

function isMuchSlower(ms: number, thanMs: number): boolean {
  return ms >= TIMES_AS_FAST * thanMs && ms - thanMs >= NOTICEABLE_MS;
}

function reaches({ links }: HostReport, id: NodeId): boolean {
  return Number.isFinite(links.get(id)?.high);
}
