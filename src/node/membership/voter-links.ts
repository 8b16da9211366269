/**
 * VoterLinks delays the first readiness of a member until it has a link to every voter that the
 * leader can reach (ADR 0084).
 *
 * A rolling update stops the next member as soon as the previous one is ready. Suppose that n3 and
 * n2 have restarted at new IP addresses, and a DNS cache still has their old ones. Both reach the
 * leader n1, but not each other. If both were ready, n1 would stop, and no majority would be left.
 *
 * The wait ends once and never begins again, so a later failure makes no other member unready.
 */
import type { Logger } from '../../api/kvorum-node.ts';
import type { NodeId } from '../../raft/types.ts';
import type { MemberPart } from '../types/member-part.ts';

/**
 * Longest wait for the links. It covers a DNS cache of 30 s, a dial that times out, and the
 * back-off after it. It is below the 50 s after which a usual liveness probe ends a service that
 * listens only after its start.
 */
export const LINKS_WAIT_MS = 40_000;

interface Voter {
  readonly id: NodeId;
  readonly name: string;
}

export interface VoterLinksOptions {
  /** Name of this node. */
  readonly name: string;
  readonly logger: Logger;
  /** True if the member has caught up, and waits for no vote. */
  readonly isDue: () => boolean;
  /** Returns the other voters to which this member has no link. */
  readonly unlinked: () => readonly Voter[];
  /** Called at each tick of the wait. It makes the leader report its links for some seconds. */
  readonly waiting: () => void;
  /** True if the leader can reach the voter, or has not reported yet. */
  readonly mayLeaderReach: (id: NodeId) => boolean;
}

export class VoterLinks implements MemberPart {
  readonly #options: VoterLinksOptions;
  /** Start of the wait; null until a link is all that the member lacks. */
  #sinceMs: number | null = null;
  #isOver = false;

  constructor(options: VoterLinksOptions) {
    this.#options = options;
  }

  /** Why the member is not ready yet; null if it need not wait for a link. */
  get reason(): string | null {
    const names = this.#missing();
    return names === '' ? null : `no link to ${names} yet, which the leader may reach`;
  }

  tick(nowMs: number): void {
    const { isDue, logger, name: node, waiting } = this.#options;
    const names = this.#missing();
    if (names === '' || !isDue()) return;
    this.#sinceMs ??= nowMs;
    if (nowMs - this.#sinceMs < LINKS_WAIT_MS) return waiting();
    this.#isOver = true;
    logger.warn(
      { node },
      `became ready without a link to ${names} after ${LINKS_WAIT_MS / 1000} s: writes may pause if the leader ` +
        'stops. Check the DNS names and firewalls between the members',
    );
  }

  /** Returns the names of the awaited voters. Ends the wait if the member is ready without them. */
  #missing(): string {
    if (this.#isOver) return '';
    const { isDue, mayLeaderReach, unlinked } = this.#options;
    const missing = unlinked().filter(({ id }) => mayLeaderReach(id));
    this.#isOver = missing.length === 0 && isDue();
    return missing.map(({ name }) => name).join(', ');
  }
}
