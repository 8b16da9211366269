/** Health of a member, as it reports itself and as the other members see it. */
import type { MemberStats } from './stats.ts';
import type { Cluster, Member } from './types.ts';

export const HEALTH = { alive: 'Alive', suspect: 'Suspect', unreachable: 'Unreachable' } as const;

export interface HealthReport {
  readonly health: Member['health'];
  /** Names of the members that report it. */
  readonly by: readonly string[];
}

/**
 * Reports of the other members about `member`, one for each state, the worst first. The view of the
 * connected member is in `cluster`.
 */
export function reportsAbout(
  member: Pick<Member, 'name' | 'health'>,
  cluster: Pick<Cluster, 'name'>,
  stats: readonly MemberStats[],
): readonly HealthReport[] {
  const seen = new Map<string, Member['health']>();
  if (cluster.name !== member.name) seen.set(cluster.name, member.health);
  for (const { name, status } of stats) {
    // The view of the connected member is newer.
    if (name === member.name || seen.has(name) || status === null || status === undefined) continue;
    seen.set(name, status.unhealthy[member.name] ?? 'alive');
  }
  return (['unreachable', 'suspect', 'alive'] as const)
    .map((health) => ({ health, by: [...seen.keys()].filter((name) => seen.get(name) === health).toSorted() }))
    .filter(({ by }) => by.length > 0);
}

/** `Follows n2, term 8`; null if the member has not reported. */
export function ownReport({ name, status }: MemberStats): string | null {
  if (status === null || status === undefined) return null;
  if (status.leader === null) return `Knows no leader, term ${status.term}`;
  return `${status.leader === name ? 'Leads' : `Follows ${status.leader}`}, term ${status.term}`;
}

/** `3 writes, 40 entries to apply`; `Empty` */
export function queuesText({ writes, reads, entries }: NonNullable<MemberStats['status']>['queues']): string {
  const parts = [
    [writes, writes === 1 ? 'write' : 'writes'],
    [reads, reads === 1 ? 'read' : 'reads'],
    [entries, `${entries === 1 ? 'entry' : 'entries'} to apply`],
  ] as const;
  const filled = parts.filter(([size]) => size > 0).map(([size, name]) => `${size} ${name}`);
  return filled.length === 0 ? 'Empty' : filled.join(', ');
}
