/**
 * Plans which members vote in a cluster with the option `voters` (ADR 0071). Pure.
 *
 * A platform stops instances for good, and a vote that nobody casts makes the next loss fatal: of
 * five voters, the third that stops ends the majority. So the votes go to fit members that stay,
 * spread over the zones. A voter that is lost keeps its vote only as one of the last three.
 *
 * A bad release crashes soon after its start, in all its instances. So a newcomer, which has not
 * run for 30 s yet, only fills up to three voters: beside two old voters, its crash stops nothing.
 */
import type { MemberMap } from '../../../machine/members.ts';
import type { MemberRecord } from '../../../machine/types.ts';
import type { ConfigurationChange, MemberChange } from '../../../raft/types.ts';
import { contextOf } from '../change-plan.ts';
import type { Presence } from './attendance.ts';
import type { VoteOptions } from './vote-frames.ts';

/** Silence after which a member is lost. It outlasts a restart, and a long pause of a process. */
export const LOST_AFTER_MS = 30_000;
/** With fewer voters, a plain restart of one would stop all writes. */
export const MIN_VOTERS = 3;
/** Lag from which a closing voter cannot count on another one. */
const STUCK_AFTER_MS = 5000;
/** Limit on the probation, which is four times as long after each loss of a vote. */
const MAX_PROBATION_MS = 600_000;

/** A member as the leader sees it. */
export interface MemberFacts extends Presence {
  readonly record: MemberRecord;
  readonly isVoter: boolean;
  readonly isLeader: boolean;
  /** It keeps up with the log, and has none of the flaws of voter-fitness.ts. */
  readonly isFit: boolean;
  /** Its last process has said goodbye. */
  readonly isClosing: boolean;
  /** Its process has not reported yet that it has run for 30 s since it became ready. */
  readonly isNewcomer: boolean;
  /** Null while it is not linked. */
  readonly options: VoteOptions | null;
  /** Null if it has none, or if gossip has not told it yet. */
  readonly zone: string | null;
}

export interface PlannedChange extends ConfigurationChange {
  readonly context: MemberMap & { readonly reason: string };
}

type Members = readonly MemberFacts[];

/** Plans to store the option `voters`, or its absence, once all members that stay agree on it. */
export function planWanted(map: MemberMap, members: Members): PlannedChange | null {
  const wishes = new Set(present(members).map(({ options }) => options?.voters));
  const [wanted] = wishes;
  if (wishes.size > 1 || wanted === undefined || wanted === (map.wantedVoters ?? null)) return null;
  const { wantedVoters: _, ...rest } = contextOf(map, map.members, [], null);
  if (wanted !== null)
    return { changes: [], context: { ...rest, wantedVoters: wanted, reason: `all members want ${wanted} voters` } };
  const records = map.members.map(({ removeAtMs: __, lapses: ___, ...record }) => record);
  return { changes: [], context: { ...rest, members: records, reason: 'no member has the option voters' } };
}

/**
 * Plans the next change of the voters. The leader keeps its own vote, and hands over first if it
 * closes. `isLost`: marks further voters as lost, to foresee a change.
 */
export function planVotes(
  map: MemberMap,
  all: Members,
  isLost: (member: MemberFacts) => boolean = () => false,
): PlannedChange | null {
  // The founding command counts for nothing, and removes itself.
  const members = all.filter(({ options }) => options?.isFounder !== true);
  // Until the members have agreed, each gets a vote, as without the option.
  const wanted = map.wantedVoters ?? Infinity;
  const voters = members.filter(({ isVoter }) => isVoter);
  // At a founding or a resumption, there are no older voters to protect.
  const isResuming = voters.some(({ isNewcomer, options }) => isNewcomer && options?.hasResumed === true);
  const hasProbation = members.length === all.length && map.wantedVoters !== undefined && !isResuming;
  const goal = { wanted, isNew: (member: MemberFacts) => hasProbation && member.isNewcomer };
  let next = chooseVoters(members, goal, (member) => hasLeft(member) || isLost(member));
  // If a closing voter would take the majority with it, the silent ones cannot have their 30 s.
  const remaining = next.filter(isReliable);
  if (2 * remaining.length <= next.length && voters.some(({ isAnswering, isClosing }) => isAnswering && isClosing))
    next = chooseVoters(members, goal, (member) => !isReliable(member));
  const lost = voters.filter((voter) => !next.includes(voter));
  if (lost.length > 0) return changeTo(map, members, next, lost.map(describeLoss).join(', '));
  const count = `the cluster has ${voters.length} voters, and wants ${map.wantedVoters ?? 'all members'}`;
  if (next.length > voters.length) return changeTo(map, members, next, count);

  // The remaining changes can wait for a calm moment.
  if (voters.some((voter) => !voter.isAnswering || hasLeft(voter))) return null;
  if (voters.length > wanted) {
    while (next.length > wanted) next = without(next, leastNeeded(next));
    return changeTo(map, members, next, count);
  }
  const spread = isAgreed(members) ? spreadOverZones(voters, members) : null;
  return spread === null ? null : changeTo(map, members, spread, 'the votes are spread over the zones');
}

/** True for a learner that may get a vote, now or when it is fit. */
export function isSpare({ isClosing, isVoter, options, record }: MemberFacts): boolean {
  return !isVoter && !isClosing && record.wants === 'voter' && options?.neverVotes !== true;
}

/** True for a member that closes, and could never cast a vote again. */
export function leavesForGood({ isClosing, options }: MemberFacts): boolean {
  return isClosing && options?.isEphemeral === true;
}

interface Goal {
  readonly wanted: number;
  readonly isNew: (member: MemberFacts) => boolean;
}

function chooseVoters(members: Members, { wanted, isNew }: Goal, isLost: (member: MemberFacts) => boolean): Members {
  const voters = members.filter(({ isVoter }) => isVoter);
  const next = voters.filter((voter) => voter.isLeader || !isLost(voter));
  const fill = (count: number, candidates: Members): void => {
    for (let left: Members = candidates.filter((one) => !next.includes(one)); next.length < count && left.length > 0;) {
      const best = mostNeeded(next, left);
      next.push(best);
      left = without(left, best);
    }
  };
  const candidates = next.length < wanted ? members.filter(isCandidate) : [];
  fill(
    wanted,
    candidates.filter((one) => isSteady(one) && !isNew(one)),
  );
  fill(
    MIN_VOTERS,
    candidates.filter((one) => !isNew(one)),
  );
  const mayShrink = voters.some(leavesForGood);
  const sole = mayShrink || voters.length === 1 ? soleVoterOf(next, isNew) : null;
  if (sole !== null) return next.filter((one) => one === sole || one.isLeader);
  fill(MIN_VOTERS, candidates);
  // Beside a single voter that stays, the vote of a lost one would end the majority.
  if (mayShrink && next.filter(isReliable).length < 2) return next;
  const lost = voters.filter((voter) => !next.includes(voter) && !leavesForGood(voter));
  // A voter that is only late is more likely to return than one that closes.
  lost.sort((a, b) => Number(hasLeft(a)) - Number(hasLeft(b)) || a.silentMs - b.silentMs || a.lagMs - b.lagMs);
  return [...next, ...lost.slice(0, Math.max(0, MIN_VOTERS - next.length))];
}

/**
 * Returns the only voter that stays and can be trusted, or null. It must not depend on newcomers,
 * not even on those that vote already. A leader that stays keeps its vote in any case.
 */
function soleVoterOf(voters: Members, isNew: Goal['isNew']): MemberFacts | null {
  const staying = voters.filter(({ isClosing }) => !isClosing);
  const [sole, ...others] = staying.filter((one) => !isNew(one) || one.isLeader);
  if (sole === undefined || others.length > 0 || !isReliable(sole)) return null;
  return isNew(sole) && staying.length > 1 ? null : sole;
}

/** Returns the voters after one vote has moved to an emptier zone; null if none can. */
function spreadOverZones(voters: Members, members: Members): Members | null {
  if (voters.length < MIN_VOTERS || voters.some(({ zone }) => zone === null)) return null;
  const from = leastNeeded(voters);
  const emptier = members.filter(
    (one) => one.zone !== null && votesInZone(voters, one) + 1 < votesInZone(voters, from),
  );
  const candidates = emptier.filter((one) => isCandidate(one) && isSteady(one) && !one.isNewcomer);
  return candidates.length === 0 ? null : [...without(voters, from), mostNeeded(voters, candidates)];
}

/** Returns the oldest candidate of the emptiest zone: the newest may be of a bad release. */
function mostNeeded(voters: Members, candidates: Members): MemberFacts {
  return candidates.reduce((best, one) => (votesInZone(voters, one) < votesInZone(voters, best) ? one : best));
}

/** Returns the oldest follower of the fullest zone; an unfit one of that zone comes first. */
function leastNeeded(voters: Members): MemberFacts {
  const rank = (voter: MemberFacts): number => 2 * votesInZone(voters, voter) + Number(!voter.isFit);
  return voters.filter(({ isLeader }) => !isLeader).reduce((worst, one) => (rank(one) > rank(worst) ? one : worst));
}

function votesInZone(voters: Members, { zone }: MemberFacts): number {
  return voters.filter((voter) => voter.zone === zone).length;
}

/** A voter whose disk hangs still answers heartbeats, but casts no vote either. */
function hasLeft({ isClosing, lagMs, silentMs }: MemberFacts): boolean {
  return isClosing || silentMs >= LOST_AFTER_MS || lagMs >= LOST_AFTER_MS;
}

function isReliable({ isAnswering, isClosing, lagMs }: MemberFacts): boolean {
  return isAnswering && !isClosing && lagMs < STUCK_AFTER_MS;
}

/** A learner that is to replace a certain member gets its vote from `planKept`. */
function isCandidate(member: MemberFacts): boolean {
  return isSpare(member) && member.isFit && member.record.replaces === undefined;
}

/** False during the probation of a member that was lost before. Its link may flap. */
function isSteady({ record: { lapses = 0 }, steadyMs }: MemberFacts): boolean {
  return lapses === 0 || steadyMs >= Math.min(MAX_PROBATION_MS, LOST_AFTER_MS * 4 ** (lapses - 1));
}

/** Returns the members whose options count. */
function present(members: Members): Members {
  return members.filter(
    ({ isClosing, options, record, silentMs }) =>
      !isClosing && silentMs < LOST_AFTER_MS && record.removeAtMs === undefined && options?.isFounder !== true,
  );
}

/** False during a deploy that changes `voters` or the release. */
function isAgreed(members: Members): boolean {
  return new Set(present(members).map(({ options }) => `${options?.voters} ${options?.version}`)).size === 1;
}

function describeLoss({ isAnswering, isClosing, record: { name }, lagMs, silentMs }: MemberFacts): string {
  if (isClosing) return `${name} has said goodbye`;
  const seconds = Math.round(Math.max(silentMs, lagMs) / 1000);
  if (seconds === 0)
    return `${name} ${isAnswering ? 'is too new to vote beside a sole voter' : 'has not answered yet'}`;
  return isAnswering ? `${name} lags by ${seconds} s` : `${name} has been silent for ${seconds} s`;
}

function changeTo(map: MemberMap, members: Members, voters: Members, reason: string): PlannedChange {
  const moved = members.filter((member) => member.isVoter !== voters.includes(member));
  const changes = moved.map(({ isVoter, record }): MemberChange => ({
    id: record.id,
    to: isVoter ? 'learner' : 'voter',
  }));
  const changed = new Map(moved.map((member) => [member.record.id, recordAfterMove(member)]));
  const records = map.members.map((record) => changed.get(record.id) ?? record);
  return { changes, context: { ...contextOf(map, records, [], null), reason } };
}

function recordAfterMove(member: MemberFacts): MemberRecord {
  const { wants: _, removeAtMs: __, lapses: before = 0, ...record } = member.record;
  const lapses = member.isClosing ? 0 : before + Number(member.isVoter && hasLeft(member));
  return { ...record, ...(member.isVoter && { wants: 'voter' }), ...(lapses > 0 && { lapses }) };
}

function without(members: Members, member: MemberFacts): Members {
  return members.filter((one) => one !== member);
}
