/**
 * Succession decides when an agent gives up its cluster for one that was restored from it.
 *
 * The successor may be a drill or a mistake. So it must serve for a while in which no member of the
 * agent's cluster answers, not even a member without a leader.
 *
 * If both clusters have worked at once, the agent cannot tell an outage from the choice of an
 * operator. The same holds if it finds a predecessor or an unrelated cluster. Then it never moves,
 * but fails after a minute without any of its members.
 */
import type { Hello } from '../../transport/types.ts';
import { fieldsOf, isAgent, mayHaveLeader } from '../peers/hello-fields.ts';
import type { ClusterMap } from '../records/cluster-map.ts';
import { relationOf } from '../startup/other-clusters.ts';

/** Longer than an election, and than the usual restart of a member. */
const PATIENCE_MS = 10_000;
const PATIENCE_IN_DOUBT_MS = 60_000;
/** Time for which a member may still report a leader that is gone. */
const STALE_LEADER_MS = 4000;
/** A successor that was not met for this long is new again. It is dialled every 5 s at most. */
const GAP_MS = 15_000;
const MAX_SUCCESSORS = 16;

export interface SuccessionOptions {
  readonly map: ClusterMap;
  readonly now: () => number;
  /** Returns the last time at which a member has reported a leader. */
  readonly leaderMs: () => number;
  /** Returns the last time at which a member has answered. */
  readonly memberMs: () => number;
  /** Returns the clusters beside which the members have worked. A successor may not know that. */
  readonly tolerated: () => readonly string[];
}

export interface Successor {
  readonly map: ClusterMap;
  /** False: it may be the wrong cluster, so the agent must stop instead of moving there. */
  readonly isCertain: boolean;
}

/** The latest series of handshakes with the members of a cluster. */
interface Meetings {
  readonly firstMs: number;
  readonly lastMs: number;
  readonly isDoubtful: boolean;
}

export class Succession {
  readonly #options: SuccessionOptions;
  /** By cluster id. */
  readonly #met = new Map<string, Meetings>();

  constructor(options: SuccessionOptions) {
    this.#options = options;
  }

  /** Takes the Hello of a peer of another cluster. Returns null while the agent stays. */
  met(hello: Hello): Successor | null {
    const { leaderMs, map: own, memberMs, now, tolerated } = this.#options;
    const { firstStart, map, tolerates } = fieldsOf(hello);
    if (map === undefined || isAgent(hello) || firstStart || !mayHaveLeader(hello)) return null;
    const isLater = ['successor', 'sibling'].includes(relationOf(hello, own));
    const [nowMs, before] = [now(), this.#met.get(map.clusterId)];
    const firstMs = before !== undefined && nowMs - before.lastMs < GAP_MS ? before.firstMs : nowMs;
    const isTolerated = tolerates.includes(own.clusterId) || tolerated().includes(map.clusterId);
    const haveBothWorked = isTolerated || leaderMs() > firstMs + STALE_LEADER_MS;
    const isDoubtful = before?.isDoubtful === true || !isLater || haveBothWorked;
    this.#met.set(map.clusterId, { firstMs, lastMs: nowMs, isDoubtful });
    if (this.#met.size > MAX_SUCCESSORS) this.#met.delete(this.#met.keys().next().value!);
    if (nowMs - Math.max(firstMs, memberMs()) < (isDoubtful ? PATIENCE_IN_DOUBT_MS : PATIENCE_MS)) return null;
    return { map, isCertain: !isDoubtful };
  }
}
