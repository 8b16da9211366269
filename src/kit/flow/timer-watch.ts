/**
 * Watch for the timers of all shards of a service. Each instance has one, because a watch for each
 * shard would need 256 connections. The nodes encode a batch once for all instances.
 */
import { Backoff } from '../../client/calls/backoff.ts';
import { pause } from '../../client/environment.ts';
import type { KitContext } from '../types.ts';
import type { ShardRuns } from './shard-runs.ts';
import { SilentWatch } from './silent-watch.ts';

/**
 * Timers that an instance reads at a time to check its watch. If there are more, each read
 * continues after the previous one. While the watch is silent, due timers accumulate everywhere.
 */
const PAGE = 1000;

export class TimerWatch {
  /** The watch has delivered a timer, or has had a gap. */
  mayHaveTimers = false;
  readonly #context: KitContext;
  readonly #shards: ReadonlyMap<number, ShardRuns>;
  readonly #ended = new AbortController();
  #running: Promise<void> | null = null;
  /** Settled by the next attempt to start the watch. */
  #started: PromiseWithResolvers<void> | null = null;
  #hasStarted = false;
  /** Key at which the next read begins. Null for the first timer. */
  #next: string | null = null;

  constructor(context: KitContext, shards: ReadonlyMap<number, ShardRuns>) {
    this.#context = context;
    this.#shards = shards;
  }

  /**
   * Resolves when the watch has started. A shard that is read after that misses no timer. Rejects
   * if the next attempt fails. Further attempts follow until `stop`, and `start` may be called
   * again.
   */
  async start(): Promise<void> {
    if (this.#hasStarted) return;
    this.#started ??= Promise.withResolvers();
    this.#running ??= this.#run();
    await this.#started.promise;
  }

  async stop(): Promise<void> {
    this.#ended.abort();
    await this.#running;
  }

  async #run(): Promise<void> {
    const { environment } = this.#context;
    const { signal } = this.#ended;
    const backoff = new Backoff(environment);
    while (!signal.aborted) {
      try {
        if (!(await this.#follow())) break;
      } catch (error) {
        if (!signal.aborted) this.#context.report(error, { part: 'watch of timers' });
        this.#started?.reject(error);
        this.#started = null;
      }
      await pause(environment, backoff.next(), signal);
    }
    this.#started?.resolve();
  }

  /** Resolves with true if the watch has to be opened again. */
  async #follow(): Promise<boolean> {
    const { client, environment, keys } = this.#context;
    const prefix = keys.allTimers;
    const watch = client.watch({ prefix, filter: 'put', signal: this.#ended.signal });
    await watch.ready();
    this.mayHaveTimers ||= this.#hasStarted;
    this.#hasStarted = true;
    this.#started?.resolve();
    this.#started = null;
    // Timers may have been written before the watch started again.
    for (const shard of this.#shards.values()) void shard.scan();
    const silent = new SilentWatch(environment);
    return await silent.follow(
      watch,
      ({ events }) => {
        for (const { key, modRevision } of events) this.#deliver(key, modRevision);
      },
      (signal) => this.#read(silent, signal),
    );
  }

  /** Reads the next timers, and delivers those that the watch has not delivered. */
  async #read(silent: SilentWatch, signal: AbortSignal): Promise<void> {
    if (this.#shards.size === 0) return;
    const { client, keys } = this.#context;
    // The character after the last slash of the prefix.
    const end = `${keys.allTimers.slice(0, -1)}0`;
    const start = this.#next ?? keys.allTimers;
    const { entries, nextCursor } = await client.keys({ start, end, limit: PAGE, signal });
    this.#next = nextCursor === null ? null : `${entries.at(-1)!.key}\0`;
    for (const { key, modRevision } of entries) if (silent.isMissing(modRevision)) this.#deliver(key, modRevision);
  }

  #deliver(key: string, revision: number): void {
    this.mayHaveTimers = true;
    const shard = Number.parseInt(key.slice(this.#context.keys.allTimers.length), 10);
    this.#shards.get(shard)?.timer(key, revision);
  }
}
