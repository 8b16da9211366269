/** CommitLag measures how long an entry on the leader's disk waits for the disks of a quorum. */

/** A lag is long beyond this many round trips, plus a time for the work of busy members. */
const ROUND_TRIPS = 1.5;
const SLACK_MS = 2;

export class CommitLag {
  /** Oldest write of the leader that is not committed; 0 for none. */
  #index = 0;
  #storedAtMs = 0;
  #lastMs = 0;

  /** The leader has the uncommitted entry at `index` on its disk. */
  stored(index: number, nowMs: number): void {
    if (this.#index > 0) return;
    this.#index = index;
    this.#storedAtMs = nowMs;
  }

  committed(index: number, nowMs: number): void {
    if (index < this.#index) return;
    this.#lastMs = this.#waitedMs(nowMs);
    this.#index = this.#storedAtMs = 0;
  }

  /** Whether the last write or the current one has waited for more than the distance. */
  isLong(roundTripMs: number, nowMs: number): boolean {
    return Math.max(this.#lastMs, this.#waitedMs(nowMs)) > ROUND_TRIPS * roundTripMs + SLACK_MS;
  }

  #waitedMs(nowMs: number): number {
    return this.#index === 0 ? 0 : nowMs - this.#storedAtMs;
  }
}
