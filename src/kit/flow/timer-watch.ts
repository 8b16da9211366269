/**
 * Watch for the timers of all shards of a service. Each instance has one, because a watch for each
 * shard would need 256 connections. The nodes encode a batch once for all instances.
 */
import { followPrefix } from '../follow-prefix.ts';
import type { IsMissing, PrefixWatch } from '../follow-prefix.ts';
import { JointReader } from '../joint-reader.ts';
import { endOf } from '../keys.ts';
import type { KitContext } from '../types.ts';
import type { ShardRuns } from './shard-runs.ts';

/**
 * Timers that an instance reads at a time to check its watch. If there are more, each read
 * continues after the previous one. While the watch is silent, due timers accumulate everywhere.
 */
const PAGE = 1000;

export class TimerWatch {
  /** The watch has delivered a timer, or has had a gap. */
  mayHaveTimers = false;
  /** Reads the timers from before the watch. */
  readonly reader: JointReader;
  readonly #context: KitContext;
  readonly #shards: ReadonlyMap<number, ShardRuns>;
  readonly #watch: PrefixWatch;
  #hasStarted = false;
  /** Key at which the next read begins. Null for the first timer. */
  #next: string | null = null;

  constructor(context: KitContext, shards: ReadonlyMap<number, ShardRuns>) {
    this.#context = context;
    this.#shards = shards;
    this.reader = new JointReader(context, context.keys.allTimers);
    this.#watch = followPrefix(context, {
      prefix: context.keys.allTimers,
      part: 'watch of timers',
      onPut: ({ key, modRevision }) => this.#deliver(key, modRevision),
      onGap: () => this.#scan(),
      check: (isMissing, signal) => this.#read(isMissing, signal),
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

  stop(): Promise<void> {
    return this.#watch.stop();
  }

  /** Timers may have been written before the watch started again. */
  #scan(): void {
    this.mayHaveTimers ||= this.#hasStarted;
    this.#hasStarted = true;
    for (const shard of this.#shards.values()) void shard.scan();
  }

  /** Reads the next timers, and delivers those that the watch has not delivered. */
  async #read(isMissing: IsMissing, signal: AbortSignal): Promise<void> {
    if (this.#shards.size === 0) return;
    const { client, keys } = this.#context;
    const end = endOf(keys.allTimers);
    const start = this.#next ?? keys.allTimers;
    const { entries, nextCursor } = await client.keys({ start, end, limit: PAGE, signal });
    this.#next = nextCursor === null ? null : `${entries.at(-1)!.key}\0`;
    const missed = entries.filter(({ modRevision }) => isMissing(modRevision));
    if (missed.length > 0) for (const shard of this.#shards.values()) shard.scans++;
    for (const { key, modRevision } of missed) this.#deliver(key, modRevision);
  }

  #deliver(key: string, revision: number): void {
    this.mayHaveTimers = true;
    const shard = Number.parseInt(key.slice(this.#context.keys.allTimers.length), 10);
    this.#shards.get(shard)?.timer(key, revision);
  }
}
