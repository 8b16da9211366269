/** The terms in which the checks of health are written. */
import type { Finding } from '../../api/findings.ts';
import type { Sickness } from '../../api/sicknesses.ts';
import type { MemberVitals } from './vitals.ts';

/** Member as one node sees it. */
export interface MemberView {
  readonly name: string;
  readonly role: string;
  readonly health: string;
  readonly version?: string | null;
  readonly featureLevel?: number | null;
  /** Null if gossip does not know the member. */
  readonly incarnation?: number | null;
  readonly sickness?: Sickness | undefined;
  readonly isSpare?: true;
  readonly isGone?: true;
}

export interface ClusterView {
  readonly leader: string | null;
  readonly term: number;
  readonly members: readonly MemberView[];
  readonly featureLevel?: number | undefined;
  readonly wantedVoters?: number | undefined;
}

export interface Facts {
  readonly cluster: ClusterView;
  /** The nodes that have answered. */
  readonly nodes: readonly MemberVitals[];
  /** Time of the judge, for a node that does not report its own. */
  readonly nowMs: number;
  /** Returns the words that point to a section of a page of the manual. */
  readonly manual: (section: string, page: string) => string;
}

export interface Problem extends Omit<Finding, 'check' | 'level'> {
  readonly level: 'warn' | 'fail';
  /** The node whose vitals show the problem. Absent for a problem of the cluster. */
  readonly node?: string;
  /** Names of the members or credentials that it concerns. Each gets an alert of its own. */
  readonly subjects?: readonly string[];
}

/** A check returns its problems, or the text of an `ok`. Null: there is nothing to check. */
export type Verdict = readonly Problem[] | string | null;
export type Check = (facts: Facts) => Verdict;

/** Finding with the fields from which a member makes its metric. */
export type Judgement = Finding & Pick<Problem, 'node' | 'subjects'>;

export function judgementsOf(check: string, verdict: Verdict): readonly Judgement[] {
  if (verdict === null) return [];
  if (typeof verdict === 'string') return [{ check, level: 'ok', message: verdict, help: null }];
  return verdict.map((problem) => ({ check, ...problem }));
}

export function findingOf({ check, level, message, help, alert }: Judgement): Finding {
  return { check, level, message, help, ...(alert !== undefined && { alert }) };
}

/** Looks at each node. Returns null if there is none. */
export function each<T extends Pick<MemberVitals, 'name'>>(
  nodes: readonly T[],
  ok: string,
  ...problemsOf: readonly ((node: T) => Problem | readonly Problem[] | null)[]
): Verdict {
  if (nodes.length === 0) return null;
  const problems = nodes.flatMap((node) =>
    problemsOf
      .flatMap((problemOf) => problemOf(node) ?? [])
      .map((problem) => ({ ...problem, node: node.name, message: `${node.name}: ${problem.message}` })),
  );
  return problems.length > 0 ? problems : ok;
}

/**
 * Limits an `ok` to the nodes that were `checked`: it names the other members, and without any node
 * there is no verdict. The check `answers` says why a member is missing.
 */
export function limitedTo(
  checked: readonly { readonly name: string }[],
  cluster: ClusterView,
  verdict: Verdict,
): Verdict {
  if (typeof verdict !== 'string') return verdict;
  if (checked.length === 0) return null;
  const others = membersOf(cluster).filter((member) => checked.every(({ name }) => name !== member.name));
  return others.length === 0 ? verdict : `${verdict} (not checked: ${names(others)})`;
}

/** Without `alert`, the problem is advice: it may be intended, or last as long as a change does. */
export function warn(message: string, help: string, alert?: string): Problem {
  return { level: 'warn', message, help, ...(alert !== undefined && { alert }) };
}

export function fail(message: string, help: string, alert?: string): Problem {
  return { ...warn(message, help, alert), level: 'fail' };
}

/**
 * Returns the voters and learners: those of the configuration, whatever gossip remembers. A learner
 * that is gone does not count, because every deploy leaves such learners behind.
 */
export function membersOf<T extends MemberView>({ members }: { readonly members: readonly T[] }): readonly T[] {
  return members.filter(({ role, isGone }) => role !== 'agent' && isGone !== true);
}

/** Returns the names of the members that the node with this view does not see alive. */
export function unreachedOf(view: Pick<ClusterView, 'members'>): string[] {
  return membersOf(view).flatMap(({ name, health }) => (health === 'alive' ? [] : [name]));
}

export function names(members: readonly { readonly name: string }[]): string {
  return members.map(({ name }) => name).join(', ');
}

/** Returns the time of a node in seconds, so that no age depends on the clock of the judge. */
export function secondsOf({ metrics }: MemberVitals, { nowMs }: Facts): number {
  return metrics?.max('kvorum_clock_seconds') ?? nowMs / 1000;
}
