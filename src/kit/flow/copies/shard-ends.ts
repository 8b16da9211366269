/**
 * ShardEnds proves to an owner whether the cluster can know a run. The database may have a copy of
 * a run that the cluster lacks for two reasons: a restore has lost the run, or the run has ended
 * and the database has lost that end. A missing row in kit_runs cannot tell these apart.
 *
 * So the last commit of each run stores a number, and all later stamps of the shard are larger,
 * whatever the clocks say. Invariant: a run with a stamp <= `last` was started before an end that
 * the cluster has. If the cluster lacks such a run, the run has ended.
 */
import { put } from '../../../client/index.ts';
import type { Entry, Operation } from '../../../client/index.ts';
import type { KitContext } from '../../types.ts';
import type { Stamp } from './stamp.ts';

/** Time by which the numbers of a busy shard may be ahead of a right clock. */
const MAX_LEAD_MS = 1000;

export class ShardEnds {
  readonly #context: Pick<KitContext, 'environment' | 'keys'>;
  readonly #shard: number;
  /** Ends that are under way use different keys, since their commits may overtake each other. */
  readonly #usedKeys = new Set<number>();
  #last = 0;
  #isKept = false;

  constructor(context: Pick<KitContext, 'environment' | 'keys'>, shard: number) {
    this.#context = context;
    this.#shard = shard;
  }

  get last(): number {
    return this.#last;
  }

  /**
   * The last end is in the future. Runs that were started after the restore of an older snapshot
   * then have smaller stamps, although this cluster has never had them.
   */
  get isInDoubt(): boolean {
    return this.#last > this.#context.environment.wallNow() + MAX_LEAD_MS;
  }

  /** `entries`: the ends, and perhaps the pulse. A service that never had copies has none. */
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
  async end<T>(stamp: Stamp | null, commit: (operations: readonly Operation[]) => Promise<T>): Promise<T> {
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
