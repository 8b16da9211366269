/** Attendance measures, for one leader term, how long each follower has been silent or behind. */
import type { NodeId, RaftStatus } from '../../../raft/types.ts';

export interface Presence {
  readonly isAnswering: boolean;
  /** Time since it has stopped answering; 0 while it answers. */
  readonly silentMs: number;
  /** Time for which it has lacked a committed entry, while it answers. */
  readonly lagMs: number;
  /** Time for which it has answered and kept up without a break; 0 if it does not now. */
  readonly steadyMs: number;
}

/** Limit on the time of one step. A pause of the leader is no silence of its followers. */
export const MAX_STEP_MS = 1000;
const UNSEEN = { isAnswering: false, silentMs: 0, lagMs: 0, steadyMs: 0 } as const;

export class Attendance {
  readonly #maxLagMs: number;
  /** `goal`: the commit index at the time at which the follower has reached the goal before. */
  #followers = new Map<NodeId, Presence & { readonly goal: number }>();
  #lastMs: number;
  #ageMs = 0;

  /**
   * `maxLagMs`: time within which a follower that keeps up stores a committed entry. `silent`:
   * follower → its silence before this term.
   */
  constructor(nowMs: number, maxLagMs: number, silent: ReadonlyMap<NodeId, number>) {
    for (const [id, silentMs] of silent) this.#followers.set(id, { ...UNSEEN, silentMs, goal: 1 });
    this.#lastMs = nowMs;
    this.#maxLagMs = maxLagMs;
  }

  /** Time for which the followers have been observed. */
  get ageMs(): number {
    return this.#ageMs;
  }

  of(id: NodeId): Presence {
    return this.#followers.get(id) ?? UNSEEN;
  }

  observe(nowMs: number, { commit, progress }: RaftStatus, isLinked: (id: NodeId) => boolean): void {
    const stepMs = Math.min(MAX_STEP_MS, nowMs - this.#lastMs);
    this.#lastMs = nowMs;
    this.#ageMs += stepMs;
    const before = this.#followers;
    this.#followers = new Map();
    for (const { id, ackedRound, active, match } of progress) {
      const last = before.get(id) ?? { ...UNSEEN, goal: commit };
      // A follower counts as active from the begin of a term, before any answer.
      if (!active || (ackedRound === 0 && match === 0) || !isLinked(id)) {
        this.#followers.set(id, { ...UNSEEN, silentMs: last.silentMs + stepMs, goal: commit });
        continue;
      }
      const hasReached = match >= last.goal;
      const keepsUp = last.lagMs < this.#maxLagMs && (hasReached || last.steadyMs > 0);
      this.#followers.set(id, {
        isAnswering: true,
        silentMs: 0,
        lagMs: hasReached ? 0 : last.lagMs + stepMs,
        steadyMs: keepsUp ? last.steadyMs + stepMs : 0,
        goal: hasReached ? commit : last.goal,
      });
    }
  }
}
