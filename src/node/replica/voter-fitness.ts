/**
 * Says which voters are fit, and in which order they should lead (ADR 0049). Changes of the
 * members, transfers, handovers and `kvorum doctor` all ask here.
 *
 * An answered heartbeat proves little. A voter whose disk hangs answers it, and so does a voter
 * behind a NAT that reaches only the leader. Neither keeps the cluster writing if another one goes.
 */
import type { TrustLevel } from './repair/state-trust.ts';

/** The reasons why a voter is not fit, worst first, in the words of messages. */
export const FLAWS = {
  silent: 'does not answer',
  withdrawn: 'awaits the repair of its state',
  degraded: 'has a damaged state',
  behind: 'has not stored the latest entries',
  sick: 'is sick',
  unlinked: 'lacks links to other voters',
} as const;

export type Flaw = keyof typeof FLAWS;

const WORST_FIRST = Object.keys(FLAWS) as Flaw[];

/** Facts about voters, by id or by name. */
export interface VoterFacts {
  readonly isSilent: (id: string) => boolean;
  readonly isBehind: (id: string) => boolean;
  readonly areLinked: (id: string, other: string) => boolean;
  /** A judge that only counts votes needs none of the following. */
  readonly trustLevelOf?: (id: string) => TrustLevel;
  readonly isSick?: (id: string) => boolean;
  readonly distanceMs?: (id: string) => number;
}

export interface JudgedVoter {
  readonly id: string;
  /** Worst first. A fit voter has none. */
  readonly flaws: readonly Flaw[];
}

/** Returns the fit voters, nearest first, and then the others by their worst flaw. */
export function judgeVoters(voters: readonly string[], facts: VoterFacts): JudgedVoter[] {
  const answering = voters.filter((id) => !facts.isSilent(id));
  const flawsOf = (id: string): Flaw[] => {
    if (!answering.includes(id)) return ['silent'];
    const level = facts.trustLevelOf?.(id);
    const others = answering.filter((other) => other !== id);
    const missing = others.filter((other) => !facts.areLinked(id, other)).length;
    const has: Record<Flaw, boolean> = {
      silent: false,
      withdrawn: level === 'withdrawn',
      degraded: level === 'degraded',
      behind: facts.isBehind(id),
      sick: facts.isSick?.(id) === true,
      // With more than half of its links, a voter does not depend on a single other one.
      unlinked: missing > 0 && 2 * missing >= others.length,
    };
    return WORST_FIRST.filter((flaw) => has[flaw]);
  };
  const rank = ({ flaws: [worst] }: JudgedVoter): number =>
    worst === undefined ? WORST_FIRST.length : WORST_FIRST.indexOf(worst);
  const distanceMs = ({ id }: JudgedVoter): number => Math.min(facts.distanceMs?.(id) ?? 0, Number.MAX_VALUE);
  return voters
    .map((id) => ({ id, flaws: flawsOf(id) }))
    .toSorted((a, b) => rank(b) - rank(a) || distanceMs(a) - distanceMs(b));
}

export function isFit({ flaws }: JudgedVoter): boolean {
  return flaws.length === 0;
}

/** The voter answers and stores entries, so it counts for a commit, fit or not. */
export function isStoring({ flaws }: JudgedVoter): boolean {
  return !flaws.includes('silent') && !flaws.includes('behind');
}
