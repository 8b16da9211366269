/**
 * Changes that the leader makes by itself: it gives a learner that has caught up its requested
 * role, and records a member's new address. A change is proposed until it is made. Raft permits one
 * change at a time. With the option `voters`, the folder votes/ decides who gets a vote.
 */
import { KvorumError } from '../../errors.ts';
import type { ConfigurationChange, NodeId } from '../../raft/types.ts';
import { awaitsPromotion, findMember, planAddress, planKept } from './change-plan.ts';
import type { MemberChangeHandler } from './member-change-handler.ts';
import type { RollCall, Shortfall } from './roll-call.ts';
import type { VoteKeeper } from './votes/vote-keeper.ts';

export interface MemberReconcilerOptions {
  readonly membership: MemberChangeHandler;
  readonly votes: VoteKeeper;
  readonly ownId: NodeId;
  /** Address at which others reach this node. */
  readonly ownAddress: () => string;
  /** Address that a connected peer advertises; null while it is not connected. */
  readonly addressOf: (id: NodeId) => string | null;
  readonly now: () => number;
  /** Called once for each reason why a change waits. */
  readonly postponed: (error: KvorumError) => void;
}

/**
 * Minimum interval between address changes, so that a member with a new address at each start does
 * not fill the log.
 */
const ADDRESS_EVERY_MS = 10_000;
/** Wait of a change that is worth a warning. Healthy members report their links once a second. */
const REPORT_AFTER_MS = 5000;

export class MemberReconciler {
  readonly #options: MemberReconcilerOptions;
  #addressMs = -Infinity;
  #rollCall: RollCall;
  /** Messages that `postponed` has got since the last change. */
  readonly #reported = new Set<string>();

  constructor(options: MemberReconcilerOptions) {
    this.#options = options;
    this.#rollCall = options.membership.rollCall();
  }

  /**
   * `leaderTerm`: the term in which this node leads and has applied all that was committed before;
   * null otherwise.
   */
  tick(leaderTerm: number | null): void {
    const { membership, votes } = this.#options;
    votes.observe(leaderTerm);
    if (leaderTerm === null) return;
    const { state } = membership;
    if (state.configuration.votersOutgoing.length > 0 || state.map.clusterId === null) return;
    const shortfalls: Shortfall[] = [];
    const isSafe = (planned: ConfigurationChange, leaving: readonly NodeId[] = []): boolean =>
      this.#isSafe(planned, leaving, shortfalls);
    // With `voters`, a learner that replaces no certain member is a spare.
    const isDue = (id: NodeId): boolean =>
      (!votes.isOn || findMember(state, id)?.replaces !== undefined) && membership.caughtUp(id);
    const change = planKept(state, isDue, isSafe);
    if (change === null) votes.reconcile(isSafe);
    if (membership.state !== state) return this.#reported.clear();
    // Answers to a roll call that has failed are too old for the next attempt.
    if (shortfalls.some(({ isFinal }) => isFinal)) this.#rollCall = membership.rollCall();
    for (const { error, isFinal, waitedMs } of shortfalls) {
      if (isFinal || waitedMs >= REPORT_AFTER_MS) this.#report(error);
    }
    for (const record of state.map.members) if (awaitsPromotion(state, record)) this.#report(notPromoted(record.name));
    if (change === null) this.#addresses(state);
    else if (membership.propose(change)) this.#reported.clear();
  }

  /** Adds the reason to `shortfalls` if the roll call has not passed. */
  #isSafe(change: ConfigurationChange, leaving: readonly NodeId[], shortfalls: Shortfall[]): boolean {
    const shortfall = this.#rollCall.check(change, leaving);
    if (shortfall !== null) shortfalls.push(shortfall);
    return shortfall === null;
  }

  #report(error: KvorumError): void {
    if (!this.#reported.has(error.message)) this.#options.postponed(error);
    this.#reported.add(error.message);
  }

  #addresses(state: MemberChangeHandler['state']): void {
    const { membership, ownId, ownAddress, addressOf, now } = this.#options;
    if (now() - this.#addressMs < ADDRESS_EVERY_MS) return;
    for (const { id } of state.map.members) {
      const address = id === ownId ? ownAddress() : addressOf(id);
      if (address === null || address === '') continue;
      const plan = planAddress(state, id, address);
      if (plan.type !== 'change') continue;
      if (membership.propose(plan.change)) this.#addressMs = now();
      return;
    }
  }
}

function notPromoted(name: string): KvorumError {
  const message = `the learner ${name} replaces a voter only when it gets a vote: run \`kvorum member promote ${name}\``;
  return new KvorumError('ERR_INVALID_ARGUMENT', message);
}
