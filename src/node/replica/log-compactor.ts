/**
 * LogCompactor keeps the log near its size limit. It deletes the oldest entries whose
 * effects are on disk, unless a follower needs them after a snapshot.
 *
 * It also limits the number of configurations in the log. Raft holds all of them in memory, each
 * change stores the whole list again, and a new member replays them. A cluster with few writes and
 * many deploys would gather thousands before its log is full.
 */
import type { RaftCore } from '../../raft/types.ts';
import type { ReplicaStore } from '../../storage/types.ts';
import type { Snapshots } from './snapshots.ts';

/** Cost of an entry besides its data, in memory and on disk, if it was appended alone. */
const ENTRY_OVERHEAD_BYTES = 200;
/** Configurations that stay. A member that has missed more changes catches up by a snapshot. */
const KEPT_CONFIGURATIONS = 16;
/** Up to this number, a leader keeps further configurations for followers that are catching up. */
const MAX_CONFIGURATIONS = 64;

export class LogCompactor {
  readonly #store: ReplicaStore;
  readonly #core: RaftCore;
  readonly #snapshots: Snapshots;
  readonly #keepBytes: number;

  constructor(store: ReplicaStore, core: RaftCore, snapshots: Snapshots, keepBytes: number) {
    this.#store = store;
    this.#core = core;
    this.#snapshots = snapshots;
    this.#keepBytes = keepBytes;
  }

  /** Stages a compaction if the log is too large. Returns true if something was staged. */
  stage(): boolean {
    const { state, log } = this.#store;
    const first = log.firstIndex();
    const surplus = Math.max(this.#surplusBySize(), this.#surplusByConfigurations());
    if (surplus <= 0) return false;
    const wanted = Math.min(first - 1 + surplus, state.flushed.index);
    if (this.#snapshots.delivered) {
      const { progress } = this.#core.status();
      this.#snapshots.caughtUp(wanted, (id) => progress.find((follower) => follower.id === id)?.match);
    }
    const cut = Math.min(wanted, this.#snapshots.oldestIndex);
    if (cut < first) return false;
    log.compact(cut);
    this.#core.compacted(cut);
    return true;
  }

  /** Returns the number of the oldest entries by which the log exceeds its size. */
  #surplusBySize(): number {
    const { log } = this.#store;
    const count = log.lastIndex() - log.firstIndex() + 1;
    const logBytes = log.bytes + count * ENTRY_OVERHEAD_BYTES;
    return logBytes <= this.#keepBytes * 1.25 ? 0 : Math.floor(count * (1 - this.#keepBytes / logBytes));
  }

  /** Returns the number of the entries up to the oldest configuration that stays. */
  #surplusByConfigurations(): number {
    const { log } = this.#store;
    const { configurations } = log;
    if (configurations.length <= KEPT_CONFIGURATIONS) return 0;
    const compacted = log.firstIndex() - 1;
    let cut = configurations.at(-KEPT_CONFIGURATIONS)!.index;
    if (configurations.length <= MAX_CONFIGURATIONS) {
      for (const { active, match } of this.#core.status().progress)
        if (active && match >= compacted) cut = Math.min(cut, match);
    }
    return cut - compacted;
  }
}
