/** Watch for the timers of the shards that this instance owns. */
import { followPrefix, type IsMissing, type PrefixWatch } from '../follow-prefix.ts';
import { JointReader } from '../joint-reader.ts';
import { endOf, SHARDS } from '../keys.ts';
import type { KitContext } from '../types.ts';
import type { ShardRuns } from './shard-runs.ts';

/**
 * Timers that all instances together read at a time to check their watches. Each instance reads the
 * share of its shards. If there are more, each read continues after the previous one. While a watch
 * is silent, due timers accumulate everywhere.
 */
const PAGE = 1000;

/** A walk through the timers of the owned shards, one page for each check. */
interface Pass {
  /** Key at which the next read begins, or in the first owned shard after it. */
  next: string;
  /** Revisions at which the present walk, and the last complete one, have begun. */
  began: number;
  covered: number;
}

export class TimerWatch {
  /** The watch has delivered a timer, or has had a gap. */
  mayHaveTimers = false;
  /** Reads the timers from before the watch. */
  readonly reader: JointReader;
  readonly #context: KitContext;
  readonly #shards: ReadonlyMap<number, ShardRuns>;
  readonly #watch: PrefixWatch;
  #hasStarted = false;
  readonly #usual: Pass = { next: '', began: 0, covered: 0 };
  /** Has whole pages, and runs only while the watch may be silent. */
  readonly #wide: Pass = { next: '', began: 0, covered: 0 };
  /** Revision that the watch had delivered at the last check. */
  #checked = 0;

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
      check: (isMissing, signal) => this.#check(isMissing, signal),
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

  async #check(isMissing: IsMissing, signal: AbortSignal): Promise<void> {
    if (this.#shards.size === 0) return;
    const { delivered } = this.#watch;
    const hasMoved = delivered !== this.#checked;
    this.#checked = delivered;
    const share = Math.ceil((PAGE * this.#shards.size * (this.#context.cell?.count ?? 1)) / SHARDS);
    const revision = await this.#read(this.#usual, share, isMissing, signal);
    // The store has changed, and the watch has said nothing. It may be silent, so look further.
    if (hasMoved || revision <= Math.max(delivered, this.#usual.covered, this.#wide.covered)) return;
    await this.#read(this.#wide, PAGE, isMissing, signal);
  }

  /** Reads the next timers, and delivers those that the watch has not. Returns their revision. */
  async #read(pass: Pass, limit: number, isMissing: IsMissing, signal: AbortSignal): Promise<number> {
    const { client, keys } = this.#context;
    const prefixes = [...this.#shards.keys()].map((shard) => keys.timers(shard)).toSorted();
    if (prefixes.length === 0) return 0;
    // The read begins in an owned shard, whose due timers come first.
    const prefix = prefixes.find((each) => endOf(each) > pass.next);
    const start = prefix === undefined ? prefixes[0]! : prefix > pass.next ? prefix : pass.next;
    const { entries, nextCursor, revision } = await client.keys({ start, end: endOf(prefixes.at(-1)!), limit, signal });
    if (start === prefixes[0]) pass.began = revision;
    if (nextCursor === null) pass.covered = pass.began;
    pass.next = nextCursor === null ? '' : `${entries.at(-1)!.key}\0`;
    const missed = entries.filter(({ key, modRevision }) => isMissing(modRevision) && this.#ownerOf(key) !== undefined);
    if (missed.length > 0) for (const shard of this.#shards.values()) shard.scans++;
    for (const { key, modRevision } of missed) this.#deliver(key, modRevision);
    return revision;
  }

  #deliver(key: string, revision: number): void {
    this.mayHaveTimers = true;
    this.#ownerOf(key)?.timer(key, revision);
  }

  #ownerOf(key: string): ShardRuns | undefined {
    return this.#shards.get(Number.parseInt(key.slice(this.#context.keys.allTimers.length), 10));
  }
}
