/**
 * RollCall decides whether a change of the voters is safe. The leader proposes such a change only
 * after a majority of the new voters has stored an entry that was appended for it.
 *
 * A configuration is in force as soon as it is appended. If its voters have no majority, nothing
 * commits any more, so no further change can undo it. Earlier entries do not count: a voter may
 * have died a moment ago, and the disk of an idle voter may hang.
 *
 * The fit voters must be a majority too, unless the change leaves them no further from it than they
 * are. So an unfit voter can always be removed or replaced.
 */
import { KvorumError } from '../../errors.ts';
import { parseMembers } from '../../machine/members.ts';
import { isJoint, nextConfiguration } from '../../raft/change.ts';
import type { ConfigurationChange, NodeId, RaftStatus } from '../../raft/types.ts';
import { FLAWS, isFit, isStoring, type JudgedVoter } from '../replica/voter-fitness.ts';
import type { VoterView } from '../replica/voter-view.ts';

export interface RollCallOptions {
  readonly status: () => RaftStatus;
  readonly now: () => number;
  /** Time that the voters have to answer. */
  readonly electionTimeoutMs: number;
  readonly voters: Pick<VoterView, 'judge'>;
  /** Appends an empty entry, and returns its index; null if that is not possible now. */
  readonly appendNoop: () => number | null;
}

/** Reason why a change cannot be proposed now. */
export interface Shortfall {
  /** ERR_VOTERS_UNREACHABLE with the voters that are not fit, or ERR_MEMBERSHIP_BUSY. */
  readonly error: KvorumError;
  /** Too many voters are silent. Other flaws may pass while the caller waits. */
  readonly isFinal: boolean;
  /** Time since the roll call has begun. */
  readonly waitedMs: number;
}

interface Call {
  readonly atMs: number;
  /** Index that the voters must store. */
  index: number;
  /** The entry at `index` was appended for this call. */
  isOwnEntry: boolean;
}

export class RollCall {
  readonly #options: RollCallOptions;
  /** Term and configuration that `#calls` belongs to. */
  #scope = '';
  /** By the set of new voters. */
  readonly #calls = new Map<string, Call>();

  constructor(options: RollCallOptions) {
    this.#options = options;
  }

  /**
   * Returns null if the change may be proposed. The first check of a change begins the roll call,
   * so call it again until the result is null or final. The configuration must not be joint.
   * `leaving`: voters that stop for good, with or without the change. They count as unfit.
   */
  check(change: ConfigurationChange, leaving: readonly NodeId[] = []): Shortfall | null {
    const { appendNoop, electionTimeoutMs, now, voters: view } = this.#options;
    const status = this.#options.status();
    const next = nextConfiguration(status.configuration, change);
    // Raft refuses an invalid change by itself, and a change that is not joint keeps the voters.
    if (typeof next === 'string' || !isJoint(next)) return null;
    const call = this.#callOf(status, next.voters);
    const waitedMs = now() - call.atMs;
    const isOverdue = waitedMs >= electionTimeoutMs;
    // A voter that leaves is not taken for unfit only because its answer is on its way.
    const before = view.judge(status.configuration.voters, isOverdue ? call.index : 0);
    const after = view.judge(next.voters, call.index, true);
    const silent = after.filter(({ flaws }) => flaws.includes('silent'));
    if (isOverdue && !isMajority(after.length - silent.length, after))
      return { error: votersSilent(status, next.voters, silent), isFinal: true, waitedMs };
    const error = refusalOf(status, before, after, leaving);
    if (error !== null) {
      // The entry would be old when the other flaws have passed.
      if (!after.some(({ flaws }) => flaws.includes('behind'))) call.isOwnEntry = false;
      return { error, isFinal: false, waitedMs };
    }
    if (call.isOwnEntry) return null;
    // The entry comes last, so that a change that waits does not fill the log.
    const index = appendNoop();
    if (index !== null) Object.assign(call, { index, isOwnEntry: true });
    return { error: votersUnfit(status, view.judge(next.voters, Infinity)), isFinal: false, waitedMs: 0 };
  }

  #callOf(status: RaftStatus, voters: readonly NodeId[]): Call {
    const scope = `${status.term} ${status.configurationIndex}`;
    if (scope !== this.#scope) this.#calls.clear();
    this.#scope = scope;
    const key = voters.join();
    return this.#calls.getOrInsertComputed(key, () => ({
      atMs: this.#options.now(),
      index: status.lastIndex,
      isOwnEntry: false,
    }));
  }
}

/** Returns why the voters `after` must not take the place of the voters `before`; else null. */
function refusalOf(
  status: RaftStatus,
  before: readonly JudgedVoter[],
  after: readonly JudgedVoter[],
  leaving: readonly NodeId[],
): KvorumError | null {
  // Without this leader, the voters have only their links to each other.
  const staysLeader = after.some(({ id }) => id === status.id);
  const working = after.filter((voter) => isStoring(voter) && (staysLeader || !voter.flaws.includes('unlinked')));
  if (!isMajority(working.length, after)) return votersUnfit(status, after);
  if (bestStateOf(after) < bestStateOf(before)) return onlyDamaged();
  const newcomers = after.filter(({ id }) => !status.configuration.voters.includes(id));
  const isSafe = newcomers.every(isFit) && marginOf(after) >= Math.min(1, marginOf(before, leaving));
  return isSafe ? null : votersUnfit(status, after);
}

function isMajority(count: number, voters: readonly unknown[]): boolean {
  return 2 * count > voters.length;
}

/** Returns the number of fit voters minus that of the others. */
function marginOf(voters: readonly JudgedVoter[], leaving: readonly NodeId[] = []): number {
  return 2 * voters.filter((voter) => isFit(voter) && !leaving.includes(voter.id)).length - voters.length;
}

/** Ranks the best state among the voters. The state of a silent voter is unknown. */
function bestStateOf(voters: readonly JudgedVoter[]): number {
  const rankOf = ({ flaws: [worst] }: JudgedVoter): number =>
    worst === 'silent' || worst === 'withdrawn' ? 0 : worst === 'degraded' ? 1 : 2;
  return Math.max(...voters.map(rankOf));
}

function onlyDamaged(): KvorumError {
  return new KvorumError(
    'ERR_MEMBERSHIP_BUSY',
    'nothing was changed, because the states of all new voters that answer are damaged: try again after their repair',
  );
}

function votersSilent(status: RaftStatus, voters: readonly NodeId[], silent: readonly JudgedVoter[]): KvorumError {
  const unreachable = silent.map(({ id }) => nameOf(status, id));
  const [all, names] = [voters.map((id) => nameOf(status, id)).join(', '), unreachable.join(', ')];
  return new KvorumError(
    'ERR_VOTERS_UNREACHABLE',
    `nothing was changed, because the new voters (${all}) would have no majority: the leader cannot reach ${names}. ` +
      `Start, remove or replace ${names} first`,
    { details: { unreachable } },
  );
}

function votersUnfit(status: RaftStatus, voters: readonly JudgedVoter[]): KvorumError {
  const unfit = voters.filter((voter) => !isFit(voter)).toSorted((a, b) => (a.id < b.id ? -1 : 1));
  const reasons = unfit.map(({ id, flaws }) => `${nameOf(status, id)} ${FLAWS[flaws[0]!]}`);
  return new KvorumError(
    'ERR_VOTERS_UNREACHABLE',
    `nothing was changed, because too few of the new voters are fit: ${reasons.join(', ')}. ` +
      'Try again with a longer timeout, or mend, remove or replace them first',
    { details: { unreachable: unfit.map(({ id }) => nameOf(status, id)) } },
  );
}

function nameOf({ configuration }: RaftStatus, id: NodeId): string {
  return parseMembers(configuration.context).members.find((member) => member.id === id)?.name ?? id;
}
