/**
 * Plans the removal of learners that are gone, in a cluster with the option `voters`. Pure.
 *
 * With daily deploys, no leader may last for the hour that a silent learner gets. So the time of
 * its removal is stored in the member map. Such removals are not listed in `MemberMap.removed`,
 * where they would push out those by a person. forgotten-members.ts tells a node that returns.
 */
import { KvorumError } from '../../../errors.ts';
import type { MemberMap } from '../../../machine/members.ts';
import type { MemberRecord } from '../../../machine/types.ts';
import type { MemberChange } from '../../../raft/types.ts';
import { MAX_MEMBERS } from '../../records/cluster-map.ts';
import { contextOf, planAdd, type MembershipState, type Newcomer, type Plan } from '../change-plan.ts';
import { LOST_AFTER_MS, type MemberFacts, type PlannedChange } from './vote-plan.ts';

/** Time for which a silent learner may return as it is, without a new copy of the data. */
const KEEP_SILENT_MS = 3_600_000;
/** The same after a goodbye. It outlasts a restart. */
const KEEP_CLOSED_MS = 120_000;
/** Silence that the leading node must have seen before a removal, whatever the clock says. */
const OWN_SILENCE_MS = 5000;
/** Time without trouble after which earlier losses no longer prolong a probation. */
const PARDON_AFTER_MS = 1_800_000;

/** Marks learners as gone or as back, and removes those that are due. `wallMs`: cluster time. */
export function planLearners(map: MemberMap, members: readonly MemberFacts[], wallMs: number): PlannedChange | null {
  if (map.wantedVoters === undefined) return null;
  const changes: MemberChange[] = [];
  const reasons: string[] = [];
  const records = members.flatMap((member): MemberRecord[] => {
    const { isAnswering, isClosing, isVoter, silentMs } = member;
    const { removeAtMs, ...record } = member.record;
    if (record.lapses !== undefined && member.steadyMs >= PARDON_AFTER_MS) {
      const { lapses: _, ...pardoned } = record;
      reasons.push(`${record.name} has been steady for long`);
      return [pardoned];
    }
    if (removeAtMs === undefined) {
      if (isVoter || !isGone(member)) return [member.record];
      reasons.push(`${record.name} is gone`);
      return [{ ...record, removeAtMs: Math.round(wallMs + (isClosing ? KEEP_CLOSED_MS : KEEP_SILENT_MS)) }];
    }
    if (isVoter || (isAnswering && !isClosing)) {
      reasons.push(`${record.name} is back`);
      return [record];
    }
    if (silentMs < (wallMs >= removeAtMs ? OWN_SILENCE_MS : LOST_AFTER_MS + KEEP_SILENT_MS)) return [member.record];
    reasons.push(`${record.name} has not returned`);
    changes.push({ id: record.id, to: 'removed' });
    return [];
  });
  if (reasons.length === 0) return null;
  return { changes, context: { ...contextOf(map, records, [], null), reason: reasons.join(', ') } };
}

/** As `planAdd`, but the newcomer takes the name, or the last place, of a member that is gone. */
export function planAddOver(state: MembershipState, newcomer: Newcomer, members: readonly MemberFacts[]): Plan {
  const { map } = state;
  const isNew = newcomer.replaces === null && map.members.every(({ id }) => id !== newcomer.id);
  const named = members.find(({ record }) => record.name === newcomer.name);
  const isFull = map.members.length >= MAX_MEMBERS;
  const former = named ?? (isFull ? members.find((member) => !member.isVoter && isGone(member)) : undefined);
  if (isNew && isFull && former === undefined && map.wantedVoters !== undefined)
    throw new KvorumError(
      'ERR_MEMBERSHIP_BUSY',
      `a cluster has at most ${MAX_MEMBERS} members: waiting until one is gone`,
    );
  if (!isNew || former === undefined || !isGone(former) || (former.isVoter && newcomer.role === 'learner'))
    return planAdd(state, newcomer);
  const { id, name } = former.record;
  const plan = planAdd({ ...state, map: { ...map, members: map.members.filter((one) => one.id !== id) } }, newcomer);
  if (plan.type !== 'change') return plan;
  const context = { ...(plan.change.context as MemberMap), reason: `${name} is gone, and a new node needs its place` };
  return { ...plan, change: { changes: [{ id, to: 'removed' }, ...plan.change.changes], context } };
}

export function isGone({ isAnswering, isClosing, record, silentMs }: MemberFacts): boolean {
  return !isAnswering && (isClosing || silentMs >= LOST_AFTER_MS || record.removeAtMs !== undefined);
}
