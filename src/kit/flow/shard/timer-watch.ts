/** Watch for the timers of the shards that this instance owns. */
import { followPrefix, type PrefixWatch } from '../../follow-prefix.ts';
import { JointReader } from '../../joint-reader.ts';
import type { KitContext } from '../../types.ts';
import type { ShardRuns } from './shard-runs.ts';

export class TimerWatch {
  /** The watch has delivered a timer, or has had a gap. */
  mayHaveTimers = false;
  /** Reads the timers from before the watch. */
  readonly reader: JointReader;
  readonly #context: KitContext;
  readonly #shards: ReadonlyMap<number, ShardRuns>;
  readonly #watch: PrefixWatch;
  #hasStarted = false;

  constructor(context: KitContext, shards: ReadonlyMap<number, ShardRuns>) {
    this.#context = context;
    this.#shards = shards;
    this.reader = new JointReader(context, context.keys.allTimers);
    this.#watch = followPrefix(context, {
      prefix: context.keys.allTimers,
      part: 'watch of timers',
      shards,
      onPut: ({ key, modRevision }) => this.#deliver(key, modRevision),
      onGap: () => this.#scan(),
    });
  }

  /**
   * Resolves when the watch has started. A shard that is read after that misses no timer. Rejects
   * if the next attempt fails. Further attempts follow until `stop`, and `start` may be called
   * again.
   */
  start(): Promise<void> {
    return this.#watch.start();
  }

  /** Call it before the first read of a shard. */
  addShard(shard: number): void {
    this.#watch.addShard(shard);
  }

  stop(): Promise<void> {
    return this.#watch.stop();
  }

  /** Timers may have been written before the watch started again. */
  #scan(): void {
    this.mayHaveTimers ||= this.#hasStarted;
    this.#hasStarted = true;
    for (const shard of this.#shards.values()) void shard.scan();
  }

  #deliver(key: string, revision: number): void {
    this.mayHaveTimers = true;
    this.#shards.get(Number.parseInt(key.slice(this.#context.keys.allTimers.length), 10))?.timer(key, revision);
  }
}
