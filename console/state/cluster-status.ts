/** Whether the cluster works, and how many failures it tolerates. */
import type { Cluster, Member } from './types.ts';

export type Tone = 'live' | 'warn' | 'bad';

export interface Quorum {
  readonly voters: number;
  readonly reachable: number;
  readonly needed: number;
}

export interface ClusterStatus {
  readonly tone: Tone;
  readonly heading: string;
  readonly hasLeader: boolean;
  /** Members that the second sentence links to. */
  readonly unreachable: readonly string[];
  /** Learners that are not yet up to date. */
  readonly catchingUp: readonly string[];
  readonly quorum: Quorum;
}

/** `catchingUp`: learners that are behind the leader. */
export function statusOf(cluster: Cluster, catchingUp: readonly string[] = []): ClusterStatus {
  const quorum = quorumOf(cluster.members);
  const unreachable = cluster.members
    .filter(({ role, health, isGone }) => role !== 'agent' && !isGone && health === 'unreachable')
    .map(({ name }) => name);
  const common = { unreachable, catchingUp, quorum };
  if (cluster.leader === null || quorum.reachable < quorum.needed) {
    const heading = `No leader: ${quorum.reachable} of ${quorum.voters} voters reachable`;
    return { ...common, tone: 'bad', heading, hasLeader: false };
  }
  const sick = cluster.members.flatMap(({ name, sickness }) => (sickness ? [`${name} has a slow ${sickness}`] : []));
  if (unreachable.length === 0 && sick.length > 0) {
    return { ...common, tone: 'warn', heading: sick.join(', '), hasLeader: true };
  }
  if (unreachable.length === 0) return { ...common, tone: 'live', heading: 'Cluster healthy', hasLeader: true };
  const heading =
    unreachable.length === 1 ? `${unreachable[0]} unreachable` : `${unreachable.length} members unreachable`;
  return { ...common, tone: 'warn', heading, hasLeader: true };
}

export function quorumOf(members: readonly Pick<Member, 'role' | 'health'>[]): Quorum {
  const voters = members.filter(({ role }) => role === 'voter');
  const reachable = voters.filter(({ health }) => health !== 'unreachable').length;
  return { voters: voters.length, reachable, needed: Math.floor(voters.length / 2) + 1 };
}

/** `Tolerates 2 failures`, `Quorum lost` */
export function toleranceOf({ reachable, needed }: Quorum): string {
  const spare = reachable - needed;
  if (spare < 0) return 'Quorum lost';
  return spare === 0 ? 'Tolerates no failure' : `Tolerates ${spare} ${spare === 1 ? 'failure' : 'failures'}`;
}

/** The quorum bar for screen readers. */
export function quorumText(quorum: Quorum): string {
  const tolerance = toleranceOf(quorum);
  const end = tolerance.charAt(0).toLowerCase() + tolerance.slice(1);
  return `${quorum.reachable} of ${quorum.voters} voters reachable, quorum of ${quorum.needed}, ${end}`;
}

/** Members in the order of the table: leader, voters, learners, the rest; `n2` before `n10`. */
export function inOrder(members: readonly Member[], leader: string | null): readonly Member[] {
  const rank = ({ name, role, isGone }: Member): number =>
    name === leader ? 0 : role === 'voter' ? 1 : role === 'learner' && !isGone ? 2 : 3;
  return members.toSorted((a, b) => rank(a) - rank(b) || byName(a.name, b.name));
}

const collator = new Intl.Collator('en', { numeric: true });

export function byName(a: string, b: string): number {
  return collator.compare(a, b);
}
