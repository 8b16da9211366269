/**
 * Measures the load of this node: rates and latencies of calls, disk and event loop. The calls only
 * increment counters; everything else happens once a second.
 */
import { Latencies } from './latencies.ts';
import { Series, valuesOf, type Row } from './series.ts';

/** Values that are read once a second. */
export interface Levels {
  readonly bytes: number;
  readonly keys: number;
  readonly locks: number;
  readonly leases: number;
}

export interface NodeStatsOptions {
  /** Interval of `tick`. */
  readonly tickMs: number;
  /** Milliseconds since the epoch. */
  wallTime(): number;
  levels(): Levels;
  /** Number of synced batches, and the duration of the last one. */
  syncs(): { readonly syncedBatches: number; readonly lastSyncMs: number };
}

const SECOND_MS = 1000;
const SECONDS_A_MINUTE = 60;
const SECONDS_KEPT = 300;
const MINUTES_KEPT = 360;
/** Seconds that `usualSyncMs` looks at, and how many need a sync: one slow sync is no sign. */
const USUAL_SECONDS = 120;
const MIN_SYNCS = 3;

/** Mean of some samples. */
class Mean {
  #sum = 0;
  #count = 0;

  add(value: number): void {
    this.#sum += value;
    this.#count++;
  }

  /** Returns the mean, NaN without samples, and starts again. */
  take(): number {
    const mean = this.#sum / this.#count;
    this.#sum = 0;
    this.#count = 0;
    return mean;
  }
}

export function createSeries(): { readonly seconds: Series; readonly minutes: Series } {
  return {
    seconds: new Series(SECONDS_KEPT, SECOND_MS),
    minutes: new Series(MINUTES_KEPT, SECOND_MS * SECONDS_A_MINUTE),
  };
}

export class NodeStats {
  readonly seconds: Series;
  readonly minutes: Series;
  readonly #options: NodeStatsOptions;
  readonly #writes = new Latencies();
  readonly #reads = new Latencies();
  readonly #minuteWrites = new Latencies();
  readonly #minuteReads = new Latencies();
  readonly #syncs = new Mean();
  readonly #minuteSyncs = new Mean();
  #loopDelayMs = 0;
  #minuteLoopDelayMs = 0;
  #secondsOfMinute = 0;
  #syncedBatches = 0;
  #lastTick: number | null = null;
  #secondBegan = 0;
  #secondEnds = 0;

  constructor(options: NodeStatsOptions) {
    this.#options = options;
    ({ seconds: this.seconds, minutes: this.minutes } = createSeries());
  }

  /** Median duration of the recent syncs; 0 if there were too few. */
  get usualSyncMs(): number {
    const recent = this.seconds.rows().slice(-USUAL_SECONDS);
    const syncs = recent.flatMap((row) => valuesOf(row).syncMs ?? []).toSorted((a, b) => a - b);
    return syncs.length < MIN_SYNCS ? 0 : syncs[(syncs.length - 1) >> 1]!;
  }

  /** Records the duration of a write. */
  wrote(ms: number): void {
    this.#writes.record(ms);
  }

  /** Records the duration of a read. */
  read(ms: number): void {
    this.#reads.record(ms);
  }

  /**
   * Called every `tickMs`. Returns the row of the second that has ended, and that of the minute if
   * it has ended too; null within a second.
   */
  tick(now: number): { readonly second: Row; readonly minute: Row | null } | null {
    if (this.#lastTick === null) {
      this.#secondBegan = now;
      this.#secondEnds = now + SECOND_MS;
    } else this.#loopDelayMs = Math.max(this.#loopDelayMs, now - this.#lastTick - this.#options.tickMs);
    this.#lastTick = now;
    const { syncedBatches, lastSyncMs } = this.#options.syncs();
    if (syncedBatches !== this.#syncedBatches) this.#syncs.add(lastSyncMs);
    this.#syncedBatches = syncedBatches;
    // A tick may come early, so the nearest one ends the second.
    if (now + this.#options.tickMs / 2 < this.#secondEnds) return null;
    const seconds = (now - this.#secondBegan) / SECOND_MS;
    this.#secondBegan = now;
    this.#secondEnds = now + SECOND_MS - ((now - this.#secondEnds) % SECOND_MS);
    return this.#endSecond(seconds);
  }

  #endSecond(length: number): { readonly second: Row; readonly minute: Row | null } {
    const { bytes, keys, locks, leases } = this.#options.levels();
    const levels = [bytes, keys, locks, leases];
    const syncMs = this.#syncs.take();
    if (!Number.isNaN(syncMs)) this.#minuteSyncs.add(syncMs);
    this.#minuteLoopDelayMs = Math.max(this.#minuteLoopDelayMs, this.#loopDelayMs);
    const second = [
      ...calls(this.#writes, length),
      ...calls(this.#reads, length),
      rounded(syncMs),
      rounded(this.#loopDelayMs),
      ...levels,
    ];
    this.#minuteWrites.add(this.#writes);
    this.#minuteReads.add(this.#reads);
    this.#writes.clear();
    this.#reads.clear();
    this.#loopDelayMs = 0;
    const endMs = Math.round(this.#options.wallTime());
    this.seconds.push(second, endMs);
    if (++this.#secondsOfMinute < SECONDS_A_MINUTE) return { second, minute: null };
    const minute = [
      ...calls(this.#minuteWrites, SECONDS_A_MINUTE),
      ...calls(this.#minuteReads, SECONDS_A_MINUTE),
      rounded(this.#minuteSyncs.take()),
      rounded(this.#minuteLoopDelayMs),
      ...levels,
    ];
    this.#minuteWrites.clear();
    this.#minuteReads.clear();
    this.#minuteLoopDelayMs = 0;
    this.#secondsOfMinute = 0;
    this.minutes.push(minute, endMs);
    return { second, minute };
  }
}

/** Rate, median and 99th percentile. */
function calls(latencies: Latencies, seconds: number): number[] {
  const rate = latencies.count / seconds;
  return [Math.round(rate * 10) / 10, rounded(latencies.quantile(0.5)), rounded(latencies.quantile(0.99))];
}

/** Rounds to microseconds. */
function rounded(ms: number): number {
  return Math.round(ms * 1000) / 1000;
}
