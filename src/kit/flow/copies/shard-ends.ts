/**
 * ShardEnds tells whether a run that the cluster lacks has ended, or was lost in a restore.
 *
 * In both cases the database may have a copy of the run's journal. A missing row in kit_runs does
 * not tell the cases apart, since the database can lose its last commits too.
 *
 * So the last commit of each run stores an "end number" in the cluster, and all later version
 * stamps of the shard are larger, whatever the clocks say. Suppose that the last
 * end number in the cluster is 1500. The run of a copy with the stamp 1200 existed before that end,
 * so the cluster has had the run, and has deleted it. The run of a copy with the stamp 1700 may be
 * newer than the snapshot, and comes back unless a store has its end.
 *
 * Invariant: a run with a stamp <= `last` was started before an end that the cluster has. If the
 * cluster lacks such a run, the run has ended. For the exception, see `isInDoubt`. A new
 * cluster also stores an end number for the runs that have ended before it: see `putBackEnded`.
 */
import { put, type Entry, type Operation } from '../../../client/index.ts';
import type { KitContext } from '../../types.ts';
import type { VersionStamp } from '../stored/version-stamp.ts';

/** Time by which the numbers of a busy shard may be ahead of a right clock. */
const MAX_LEAD_MS = 1000;

export class ShardEnds {
  readonly #context: Pick<KitContext, 'environment' | 'keys'>;
  readonly #shard: number;
  /** Ends that are under way use different keys, since their commits may overtake each other. */
  readonly #usedKeys = new Set<number>();
  #last = 0;
  /** The service has or had copies, so runs without a stamp store end numbers too. */
  #isKept = false;

  constructor(context: Pick<KitContext, 'environment' | 'keys'>, shard: number) {
    this.#context = context;
    this.#shard = shard;
  }

  /** Largest end number of the shard; 0 if it has none. */
  get last(): number {
    return this.#last;
  }

  /**
   * The last end number is in the future, so a clock has gone back, and the number proves nothing.
   * Runs that were started after the restore of an older snapshot may have smaller stamps, although
   * this cluster has never had them.
   */
  get isInDoubt(): boolean {
    return this.#last > this.#context.environment.wallNow() + MAX_LEAD_MS;
  }

  /**
   * `entries`: the keys of end numbers, and perhaps the pulse (database-losses.ts). A service that
   * never had copies has neither.
   */
  load(entries: readonly Entry[]): void {
    const prefix = `${this.#context.keys.ends}${this.#shard}/`;
    this.#isKept = entries.length > 0;
    for (const { key, value } of entries) if (key.startsWith(prefix)) this.#last = Math.max(this.#last, Number(value));
  }

  /** Returns the time for the next stamp. */
  now(): number {
    return Math.max(Math.floor(this.#context.environment.wallNow()), this.#last + 1);
  }

  /** Calls `commit` with the operations for the last commit of a run with this stamp. */
  async end<T>(
    stamp: Pick<VersionStamp, 'number'> | null,
    commit: (operations: readonly Operation[]) => Promise<T>,
  ): Promise<T> {
    if (stamp === null && !this.#isKept) return await commit([]);
    let index = 0;
    while (this.#usedKeys.has(index)) index++;
    this.#usedKeys.add(index);
    this.#last = Math.max(this.now(), stamp?.number ?? 0);
    try {
      return await commit([put(`${this.#context.keys.ends}${this.#shard}/${index}`, String(this.#last))]);
    } finally {
      this.#usedKeys.delete(index);
    }
  }
}
