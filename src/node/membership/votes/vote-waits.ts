/**
 * Says whether a member that starts or closes must wait for a vote to move. Pure.
 *
 * A rolling deploy stops the next instance as soon as the new one is ready. So a new member waits
 * for each change that the leader has planned, or will plan if the silent voters stay silent.
 */
import type { MemberMap } from '../../../machine/members.ts';
import { isGone } from './learner-plan.ts';
import type { Phase } from './vote-frames.ts';
import { isSpare, leavesForGood, planVotes, type MemberFacts } from './vote-plan.ts';

export interface WaitFacts {
  readonly map: MemberMap;
  readonly members: readonly MemberFacts[];
  /** The roll call has refused the planned change for so long that it may never be made. */
  readonly isBlocked: boolean;
  /** True if a voter has not answered since the member began to wait. It may just have died. */
  readonly isUnheard: (voter: MemberFacts) => boolean;
}

/** Returns the reason to wait, or null. */
export function reasonToWait(member: MemberFacts, phase: Phase, facts: WaitFacts): string | null {
  const { map, members, isBlocked, isUnheard } = facts;
  if (phase === 'closing') {
    if (!member.isVoter) return null;
    // A voter that will keep its vote is needed to commit the demotion of the others.
    if (planVotes(map, members) !== null) return 'the leader moves the votes';
    const spare = members.find((one) => isSpare(one) && !isGone(one));
    if (spare !== undefined) return `${spare.record.name} cannot take the vote yet`;
    // final-backup.ts ends this wait for the last voter.
    return leavesForGood(member) ? 'no other member can take the vote' : null;
  }
  if (members.some(({ isVoter, options }) => isVoter && options?.isFounder === true))
    return '`kvorum found` still has a vote';
  if (isSpare(member) && !member.isFit) return 'this node could not take a vote yet: it lags, or lacks links to voters';
  if (isBlocked || (!member.isVoter && !isSpare(member))) return null;
  if (phase === 'restarting') {
    const isDue = planVotes(map, members)?.changes.some(({ id, to }) => id === member.record.id && to === 'voter');
    return isDue === true ? 'this node is about to get a vote' : null;
  }
  const change = planVotes(map, members, (voter) => !voter.isAnswering || isUnheard(voter));
  return change === null ? null : `the votes are about to move: ${change.context.reason}`;
}
