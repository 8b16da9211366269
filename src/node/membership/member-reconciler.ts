/**
 * Changes that the leader makes by itself: it gives a learner that has caught up its requested
 * role, and records a member's new address. A change is proposed until it is made. Raft permits one
 * change at a time.
 */
import type { KvorumError } from '../../errors.ts';
import type { ConfigurationChange, NodeId } from '../../raft/types.ts';
import { planAddress, planKept } from './change-plan.ts';
import type { MemberChangeHandler } from './member-change-handler.ts';
import type { RollCall } from './roll-call.ts';

export interface MemberReconcilerOptions {
  readonly membership: MemberChangeHandler;
  readonly ownId: NodeId;
  /** Address at which others reach this node. */
  readonly ownAddress: () => string;
  /** Address that a connected peer advertises; null while it is not connected. */
  readonly addressOf: (id: NodeId) => string | null;
  readonly now: () => number;
  /** Called once for each reason why a change waits for unreachable voters. */
  readonly postponed: (error: KvorumError) => void;
}

/**
 * Minimum interval between address changes, so that a member with a new address at each start does
 * not fill the log.
 */
const ADDRESS_EVERY_MS = 10_000;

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
    if (leaderTerm === null) return;
    const { membership } = this.#options;
    const { state } = membership;
    if (state.configuration.votersOutgoing.length > 0 || state.map.clusterId === null) return;
    const refusals: KvorumError[] = [];
    const change = planKept(
      state,
      (id) => membership.caughtUp(id),
      (planned) => this.#keepsMajority(planned, refusals),
    );
    // Answers to a roll call that has failed are too old for the next attempt.
    if (refusals.length > 0) this.#rollCall = membership.rollCall();
    for (const error of refusals) {
      if (!this.#reported.has(error.message)) this.#options.postponed(error);
      this.#reported.add(error.message);
    }
    if (change === null) this.#addresses(state);
    else if (membership.propose(change)) this.#reported.clear();
  }

  /** Adds the error to `refusals` if the roll call has failed. */
  #keepsMajority(change: ConfigurationChange, refusals: KvorumError[]): boolean {
    const shortfall = this.#rollCall.check(change);
    if (shortfall?.isFinal === true) refusals.push(shortfall.error);
    return shortfall === null;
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
