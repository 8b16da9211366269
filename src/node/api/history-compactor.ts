/**
 * Compacts the store while this node leads, so that at most `keepVersions` old versions remain,
 * and none beyond the quota or the heap. Writes drop such versions too, but a store may get none.
 *
 * The replicated state has no such limit: every member applies the `compact` commands of its
 * leader.
 *
 * A revision can only be compacted as a whole. So the limit would drop a deletion of a million keys
 * at once, before anybody can undo it: see UNDO_MS.
 */
import { KvorumError } from '../../errors.ts';
import { JOB_TIMEOUT_MS, type RequestHandler } from './request-handler.ts';

export const DEFAULT_KEEP_VERSIONS = 500_000;

/**
 * Maximum number of versions dropped with one command. Every member drops them while it applies the
 * command, at about 4 µs each.
 */
const MAX_DROPS = 4000;
/**
 * Part of `keepVersions` that is dropped in addition, so that not every write near the limit needs
 * a compaction of its own.
 */
const SLACK = 1 / 256;
/** Minimum age of a revision that is compacted. Watches read its changes in this time. */
const MIN_AGE_MS = 1000;
/** A large revision is kept longer, because watches read it in steps: 30 s for a million keys. */
const AGE_MS_OF_CHANGE = 0.03;
/** Limit on that age, in units of MIN_AGE_MS. */
const MAX_MARKS = 60;
/**
 * Time in which a person can notice and undo a large deletion. The deletion is kept that long if
 * the later versions alone are within the limit, and the index fits the memory budget.
 */
const UNDO_MS = 3_600_000;

export class HistoryCompactor {
  readonly #calls: RequestHandler;
  readonly #keepVersions: number;
  readonly #failed: (error: unknown) => void;
  #proposing = false;
  /** Revisions that were current at `#markedAt` and every MIN_AGE_MS before it, newest first. */
  readonly #marks: number[] = [];
  #markedAt: number;
  /** The last large revision that was due, and the end of its UNDO_MS. */
  #spared = { revision: 0, untilMs: 0 };

  constructor(calls: RequestHandler, keepVersions: number | undefined, failed: (error: unknown) => void) {
    this.#calls = calls;
    this.#keepVersions = keepVersions ?? DEFAULT_KEEP_VERSIONS;
    this.#failed = failed;
    this.#markedAt = calls.env.now();
  }

  /** Called periodically. `leaderTerm`: the term in which this node leads, null if it does not. */
  tick(leaderTerm: number | null): void {
    const { kv } = this.#calls.machine;
    const now = this.#calls.env.now();
    if (now - this.#markedAt >= MIN_AGE_MS) {
      if (this.#marks.unshift(kv.revision) > MAX_MARKS + 1) this.#marks.pop();
      this.#markedAt = now;
    }
    if (leaderTerm === null || this.#proposing) return;
    const isOverLimit = kv.exceedsQuota || kv.heap.isExceeded;
    const forLimit = isOverLimit ? Math.min(kv.supersededVersions, MAX_DROPS) : 0;
    const excess = Math.max(kv.supersededVersions - this.#keepVersions, forLimit);
    if (excess <= 0) return;
    const drops = Math.min(excess + Math.floor(this.#keepVersions * SLACK), MAX_DROPS, kv.supersededVersions);
    let revision = Math.min(kv.supersededAt(drops), this.#marks[1] ?? 0);
    // A revision that needs more time has more than MAX_DROPS changes, so it is the last one.
    const age = Math.min(MAX_MARKS, Math.ceil((AGE_MS_OF_CHANGE * kv.changeCount(revision)) / MIN_AGE_MS));
    const isYoung = revision > (this.#marks[age] ?? 0);
    if (revision > kv.compactedRevision && (this.#spares(revision, excess, now) || isYoung)) revision--;
    if (revision < kv.supersededAt(1)) return;
    this.#proposing = true;
    this.#calls
      // Versions below the compacted revision may still be stored. A repeated compaction drops more
      // of them.
      .propose({ type: 'compact', revision: Math.max(revision, kv.compactedRevision) }, { timeoutMs: JOB_TIMEOUT_MS })
      .catch((error: unknown) => {
        // Another limit has compacted a later revision in the meantime.
        if (!KvorumError.is(error, 'ERR_COMPACTED')) this.#failed(error);
      })
      .finally(() => {
        this.#proposing = false;
      });
  }

  /** Returns whether a due revision stays for an undo. `excess`: versions beyond the limit. */
  #spares(revision: number, excess: number, now: number): boolean {
    const { machine, budget } = this.#calls;
    const { exceedsQuota, heap } = machine.kv;
    if (machine.kv.changeCount(revision) <= MAX_DROPS) return false;
    // Below feature level 10, history beyond the quota makes puts fail.
    if (heap.isExceeded || (exceedsQuota && !heap.hasShares())) return false;
    if (this.#spared.revision !== revision) this.#spared = { revision, untilMs: now + UNDO_MS };
    return now < this.#spared.untilMs && machine.kv.supersededAt(excess) <= revision && !budget.isOutgrown;
  }
}
