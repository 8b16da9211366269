/**
 * Chooses the voter that can serve best, from what each voter has measured (ADR 0049).
 *
 * All doubt favours the member that leads. It is judged by its good seconds, a rival by its bad
 * ones. A time that is unknown counts as 0 for the leader, and as endless for the rival.
 */
import type { Sickness } from '../../../api/members.ts';
import type { NodeId } from '../../../raft/types.ts';
import { NOTICEABLE_MS, type Spread } from './worst-times.ts';

/** Measurements of a voter. */
export interface HostReport {
  /** Time of a synced write. */
  readonly disk: Spread;
  /** Time for which the process stands still although it has work. */
  readonly pause: Spread;
  /** Delay that the work of the process explains. It would slow any leader. */
  readonly load: Spread;
  /** Round trips through both event loops. Null: the voter does not answer. Absent: unknown. */
  readonly links: ReadonlyMap<NodeId, Spread | null>;
}

export interface Hosts {
  readonly voters: readonly NodeId[];
  readonly reports: ReadonlyMap<NodeId, HostReport>;
}

/** Time that a leader needs for a commit, and the largest share of that time. */
export interface Service {
  readonly ms: number;
  readonly cause: Sickness;
}

export interface Choice {
  readonly to: NodeId;
  readonly cause: Sickness;
  /** Times of a commit with the leader, and with `to`. */
  readonly ownMs: number;
  readonly rivalMs: number;
  /** Voters that `to` reaches and the leader does not, if that is the reason. */
  readonly unreached: readonly NodeId[];
}

/** A rival must be this many times as fast. Hosts of one kind differ by less. */
export const TIMES_AS_FAST = 3;

/** Returns the rival that would serve much better than `leader`; null if there is none. */
export function chooseLeader(hosts: Hosts, leader: NodeId, rivals: readonly NodeId[]): Choice | null {
  const own = hosts.reports.get(leader);
  if (own === undefined) return null;
  const { ms: ownMs, cause } = serviceOf(hosts, leader, 'low');
  const choices = rivals.flatMap((to): Choice[] => {
    const rival = hosts.reports.get(to);
    // The link to a sick leader may be silent now and then.
    if (rival === undefined || to === leader || !hosts.voters.includes(to) || !rival.links.get(leader)) return [];
    const rivalMs = serviceOf(hosts, to, 'high').ms + Math.max(own.load.high, rival.load.low);
    if (!Number.isFinite(rivalMs)) return [];
    if (isMuchSlower(ownMs, rivalMs)) return [{ to, cause, ownMs, rivalMs, unreached: [] }];
    // A rival that is much slower would hand the lead back.
    if (isMuchSlower(serviceOf(hosts, to, 'low').ms, ownMs)) return [];
    const others = hosts.voters.filter((id) => id !== leader && id !== to);
    const unreached = others.filter((id) => own.links.get(id) === null && reaches(rival, id));
    const lost = others.filter((id) => own.links.get(id) !== null && !reaches(rival, id));
    return unreached.length > lost.length ? [{ to, cause: 'network', ownMs, rivalMs, unreached }] : [];
  });
  const reach = ({ to }: Choice): number => hosts.voters.filter((id) => reaches(hosts.reports.get(to)!, id)).length;
  const fastestMs = Math.min(...choices.map(({ rivalMs }) => rivalMs));
  const fast = choices.filter(({ rivalMs }) => !isMuchSlower(rivalMs, fastestMs));
  return fast.toSorted((a, b) => reach(b) - reach(a) || a.rivalMs - b.rivalMs)[0] ?? null;
}

/** True if a rival is much faster in its good seconds. Its bad seconds may be over. */
export function hasPromisingRival(hosts: Hosts, leader: NodeId): boolean {
  const { ms } = serviceOf(hosts, leader, 'low');
  return Array.from(hosts.reports.keys()).some((id) => isMuchSlower(ms, serviceOf(hosts, id, 'low').ms));
}

/** A commit waits for the leader's own disk, and for the disks of the nearest quorum. */
export function serviceOf({ voters, reports }: Hosts, leader: NodeId, bound: keyof Spread): Service {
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
  // A pause lengthens the other two times as well.
  return { ms, cause: 2 * pause[bound] >= ms ? 'processor' : 2 * disk[bound] >= ms ? 'disk' : 'network' };
}

function isMuchSlower(ms: number, thanMs: number): boolean {
  return ms >= TIMES_AS_FAST * thanMs && ms - thanMs >= NOTICEABLE_MS;
}

function reaches({ links }: HostReport, id: NodeId): boolean {
  return Number.isFinite(links.get(id)?.high);
}
