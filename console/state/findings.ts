/** The problems that the members have found, as the overview shows them. */
import type { Finding } from '../../src/api/findings.ts';
import type { ClusterStatus, Tone } from './cluster-status.ts';
import { counted } from './format.ts';

/** Failures come first, and advice last. */
export function problemsIn(findings: readonly Finding[]): readonly Finding[] {
  const rank = (finding: Finding): number => ['Failure', 'Warning', 'Advice'].indexOf(kindOf(finding));
  return merged(findings.filter(({ level }) => level !== 'ok')).toSorted((a, b) => rank(a) - rank(b));
}

/** Name of the member at the start of a message. */
const MEMBER = /^\S+(?=: )/u;

/** Lists a problem once if several members report it, such as the end of a token. */
function merged(problems: readonly Finding[]): readonly Finding[] {
  const byText = new Map<string, Finding>();
  for (const problem of problems) {
    const text = problem.message.replace(MEMBER, '');
    const key = JSON.stringify({ ...problem, message: text });
    const before = byText.get(key)?.message.slice(0, -text.length);
    byText.set(key, before ? { ...problem, message: `${before}, ${problem.message}` } : problem);
  }
  return [...byText.values()];
}

export function kindOf({ level, alert }: Finding): 'Failure' | 'Warning' | 'Advice' {
  if (level === 'fail') return 'Failure';
  return alert === undefined ? 'Advice' : 'Warning';
}

/** Heading of the overview. It never calls a cluster just healthy while an alert is due. */
export function findingsHeading(
  { heading, tone }: Pick<ClusterStatus, 'heading' | 'tone'>,
  problems: readonly Finding[],
): { readonly text: string; readonly tone: Tone } {
  const count = (kind: string): number => problems.filter((problem) => kindOf(problem) === kind).length;
  if (tone !== 'live') return { text: heading, tone };
  if (count('Failure') > 0) return { text: `Cluster has ${counted(count('Failure'), 'failure')}`, tone: 'bad' };
  if (count('Warning') > 0) return { text: `${heading}, ${counted(count('Warning'), 'warning')}`, tone: 'warn' };
  return { text: heading, tone };
}
