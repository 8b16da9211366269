/**
 * RollCall decides whether a change of the voters keeps a majority. The leader proposes such a
 * change only after a majority of the new voters has answered a heartbeat that was sent for it.
 *
 * A configuration is in force as soon as it is appended. If its voters have no majority, nothing
 * commits any more, so no further change can undo it. Earlier answers do not count: a voter may
 * have died a moment ago, and a new leader has not heard from every voter yet.
 */
import { KvorumError } from '../../errors.ts';
import { parseMembers } from '../../machine/members.ts';
import { isJoint, nextConfiguration } from '../../raft/change.ts';
import type { ConfigurationChange, NodeId, RaftStatus } from '../../raft/types.ts';
import type { Standing } from '../replica/repair/state-trust.ts';

const RANKS: Readonly<Record<Standing, number>> = { withdrawn: 0, degraded: 1, trusted: 2 };

export interface RollCallOptions {
  readonly status: () => RaftStatus;
  readonly now: () => number;
  /** Time that the voters have to answer. */
  readonly electionTimeoutMs: number;
  readonly standingOf: (id: NodeId) => Standing;
}

/** Reason why a change cannot be proposed now. */
export interface Shortfall {
  /** ERR_VOTERS_UNREACHABLE with the voters that have not answered, or ERR_MEMBERSHIP_BUSY. */
  readonly error: KvorumError;
  /** False while the missing answers may still arrive. */
  readonly isFinal: boolean;
}

export class RollCall {
  readonly #options: RollCallOptions;
  /** Term and configuration that `#starts` belongs to. */
  #scope = '';
  /** For each set of new voters: the last heartbeat round before its first check, and the time. */
  readonly #starts = new Map<string, { readonly round: number; readonly atMs: number }>();

  constructor(options: RollCallOptions) {
    this.#options = options;
  }

  /**
   * Returns null if the change may be proposed. The first check of a change begins the roll call,
   * so call it again until the result is null or final. The configuration must not be joint.
   */
  check(change: ConfigurationChange): Shortfall | null {
    const status = this.#options.status();
    const next = nextConfiguration(status.configuration, change);
    // Raft refuses an invalid change by itself, and a change that is not joint keeps the voters.
    if (typeof next === 'string' || !isJoint(next)) return null;
    const { voters } = next;
    // No change may take away the best state that the voters have.
    const bestOf = (ids: readonly NodeId[]): number =>
      Math.max(...ids.map((id) => RANKS[this.#options.standingOf(id)]));
    const isActive = (id: NodeId): boolean => status.progress.find((one) => one.id === id)?.active !== false;
    if (bestOf(voters) < bestOf(status.configuration.voters.filter(isActive)))
      return { isFinal: false, error: onlyDamaged() };
    const { round, atMs } = this.#startOf(status, voters);
    const others = status.progress.filter(({ id }) => voters.includes(id));
    const missing = others.filter(({ active, ackedRound }) => !active || ackedRound <= round);
    const isTooMany = (absent: readonly unknown[]): boolean => 2 * absent.length >= voters.length;
    if (!isTooMany(missing)) return null;
    const waitedMs = this.#options.now() - atMs;
    // A voter that sends other messages is only slow.
    const silent = missing.filter(({ active }) => !active);
    const isFinal = waitedMs >= this.#options.electionTimeoutMs && isTooMany(silent);
    const { members } = parseMembers(status.configuration.context);
    const nameOf = (id: NodeId): string => members.find((member) => member.id === id)?.name ?? id;
    const unreachable = (isFinal ? silent : missing).map(({ id }) => nameOf(id));
    return { isFinal, error: votersUnreachable(voters.map(nameOf), unreachable, isFinal) };
  }

  #startOf(status: RaftStatus, voters: readonly NodeId[]): { readonly round: number; readonly atMs: number } {
    const scope = `${status.term} ${status.configurationIndex}`;
    if (scope !== this.#scope) this.#starts.clear();
    this.#scope = scope;
    const start = this.#starts.get(voters.join()) ?? { round: status.round, atMs: this.#options.now() };
    this.#starts.set(voters.join(), start);
    return start;
  }
}

function onlyDamaged(): KvorumError {
  return new KvorumError(
    'ERR_MEMBERSHIP_BUSY',
    'nothing was changed, because the states of all new voters are damaged: try again after their repair',
  );
}

function votersUnreachable(voters: readonly string[], unreachable: readonly string[], isFinal: boolean): KvorumError {
  const names = unreachable.join(', ');
  const reason = isFinal
    ? `the leader cannot reach ${names}. Start, remove or replace ${names} first`
    : `${names} did not answer the leader in time. Try again with a longer timeout`;
  return new KvorumError(
    'ERR_VOTERS_UNREACHABLE',
    `nothing was changed, because the new voters (${voters.join(', ')}) would have no majority: ${reason}`,
    { details: { unreachable } },
  );
}
