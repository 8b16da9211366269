/** HostMeter measures the disk, the process and the links of this member, second by second. */
import type { NodeId } from '../../../raft/types.ts';
import type { Store } from '../../../storage/types.ts';
import type { Environment } from '../../platform/env.ts';
import type { HostReport } from './leader-choice.ts';
import { Starvation } from './starvation.ts';
import { NOTICEABLE_MS, RECENT_SECONDS, WorstTimes, type Spread } from './worst-times.ts';

/** Seconds in a row with an answer, or without one, from which a voter counts as such. */
const LINK_SECONDS = 4;
/** A timer is late by this much without a reason that is worth a look at the processor's time. */
const LATE_MS = 5;
/** A process that has run for this share of a delay was busy. A starved process has run less. */
const BUSY_SHARE = 0.2;
/**
 * Delay that is allowed for each MiB written in a second. Probes wait behind the leader's entries
 * in a full link, and the links between followers are empty.
 */
const MS_A_MIB = 20;

interface Link {
  readonly times: WorstTimes;
  /** Shortest round trip in the life of this process: the distance. */
  shortestMs: number;
  /** Positive: seconds in a row with an answer. Negative: seconds in a row without one. */
  streak: number;
  /** Seconds in a row in which the voter was asked, whether it has answered or not. */
  askedSeconds: number;
  /** A heartbeat or a probe was due in this second. */
  isAsked: boolean;
  /** The heartbeat that is being timed. */
  heartbeat: { readonly round: number; readonly sentMs: number } | null;
}

export class HostMeter {
  readonly starvation = new Starvation();
  /** Duration of the last synced write before the last sample. */
  syncMs = 0;
  readonly #env: Pick<Environment, 'now' | 'cpuMs'>;
  readonly #store: Pick<Store, 'stats'>;
  readonly #disk = new WorstTimes();
  readonly #pause = new WorstTimes();
  readonly #load = new WorstTimes();
  /** All late timers. A sleeping member sees only the end of a pause, and may take it for load. */
  readonly #late = new WorstTimes();
  readonly #links = new Map<NodeId, Link>();
  #cpuMs: number;
  #syncs: number;
  #writtenBytes: number;

  constructor(env: Pick<Environment, 'now' | 'cpuMs'>, store: Pick<Store, 'stats'>) {
    this.#env = env;
    this.#store = store;
    this.#cpuMs = env.cpuMs?.() ?? 0;
    ({ syncedBatches: this.#syncs, bytesWritten: this.#writtenBytes } = store.stats());
  }

  /** A timer of the loop has fired `lateMs` after its time. */
  woke(lateMs: number): void {
    this.#late.record(lateMs);
    if (lateMs < LATE_MS) return this.starvation.woke(0, this.#env.now());
    const isBusy = this.#takeCpuMs() >= BUSY_SHARE * lateMs;
    (isBusy ? this.#load : this.#pause).record(lateMs);
    this.starvation.woke(isBusy ? 0 : lateMs, this.#env.now());
  }

  /** Call it equally often on all members, because the longest of more samples is longer. */
  sample(): void {
    this.#takeCpuMs();
    const { syncedBatches, lastSyncMs } = this.#store.stats();
    if (syncedBatches !== this.#syncs) this.#disk.record(lastSyncMs);
    this.#syncs = syncedBatches;
    this.syncMs = lastSyncMs;
  }

  #takeCpuMs(): number {
    const before = this.#cpuMs;
    this.#cpuMs = this.#env.cpuMs?.() ?? 0;
    return this.#cpuMs - before;
  }

  asked(id: NodeId): void {
    const link = this.#links.get(id);
    if (link !== undefined) link.isAsked = true;
  }

  answered(id: NodeId, sentMs: number): void {
    const link = this.#links.get(id);
    if (link === undefined) return;
    const ms = this.#env.now() - sentMs;
    link.times.record(ms);
    link.shortestMs = Math.min(link.shortestMs, ms);
  }

  /** Returns the shortest round trip to a voter; Infinity before the first one. */
  distanceMs(id: NodeId): number {
    return this.#links.get(id)?.shortestMs ?? Infinity;
  }

  heartbeatSent(to: NodeId, round: number): void {
    const link = this.#links.get(to);
    if (link === undefined) return;
    link.isAsked = true;
    link.heartbeat ??= { round, sentMs: this.#env.now() };
  }

  heartbeatAnswered(from: NodeId, round: number): void {
    const link = this.#links.get(from);
    const heartbeat = link?.heartbeat ?? null;
    if (heartbeat === null || round < heartbeat.round) return;
    link!.heartbeat = null;
    // If the timed heartbeat was dropped, its age says nothing about this link.
    if (round === heartbeat.round) this.answered(from, heartbeat.sentMs);
  }

  /**
   * Ends a second. Returns the longest time that has risen, 0 for none, and Infinity if a voter has
   * fallen silent. `isCopying`: a snapshot is on its way, which fills a link and a disk.
   */
  endSecond(others: readonly NodeId[], isCopying: boolean): number {
    const { bytesWritten } = this.#store.stats();
    this.#load.record(isCopying ? Infinity : ((bytesWritten - this.#writtenBytes) / 2 ** 20) * MS_A_MIB);
    this.#writtenBytes = bytesWritten;
    this.#load.endSecond();
    this.#late.endSecond();
    this.#pause.record(0);
    let riseMs = 0;
    for (const times of [this.#disk, this.#pause]) if (times.endSecond()) riseMs = Math.max(riseMs, times.riseMs);
    for (const id of this.#links.keys()) if (!others.includes(id)) this.#links.delete(id);
    for (const id of others) {
      const link = this.#links.get(id);
      if (link === undefined)
        this.#links.set(id, {
          times: new WorstTimes(),
          shortestMs: Infinity,
          streak: 0,
          askedSeconds: 0,
          isAsked: false,
          heartbeat: null,
        });
      else riseMs = Math.max(riseMs, endLinkSecond(link));
    }
    return riseMs;
  }

  /** Something is slow or silent, be it for a long time. */
  get isSlow(): boolean {
    const { disk, pause, links } = this.report();
    return [disk, pause, ...links.values()].some((spread) => spread === null || spread.low >= NOTICEABLE_MS);
  }

  /** Time by which the disk and the pauses of this member delay a write, now or often. */
  get delayMs(): number {
    return Math.max(this.#disk.spread.high, this.#pause.spread.high, this.#late.latestHigh);
  }

  /** Time that the disk, a pause or a link has taken at times in the last minute. */
  get earlierHighMs(): number {
    const all = [this.#disk, this.#pause, ...Array.from(this.#links.values(), ({ times }) => times)];
    return Math.max(...all.map(({ earlierHigh }) => earlierHigh));
  }

  /** Delay beyond the distance that half of the links have had at times in the last minute. */
  get earlierJitterMs(): number {
    const jitters = Array.from(this.#links.values(), ({ times, shortestMs }) => times.earlierHigh - shortestMs);
    return jitters.toSorted((a, b) => a - b)[jitters.length >> 1] ?? 0;
  }

  report(): HostReport {
    const links = new Map<NodeId, Spread | null>();
    for (const [id, { times, streak, askedSeconds }] of this.#links) {
      if (Math.abs(streak) >= LINK_SECONDS) links.set(id, streak < 0 ? null : times.spread);
      // A silent second does not make a slow link fast, but the voter may be gone.
      else if (askedSeconds >= RECENT_SECONDS) links.set(id, { low: times.spread.low, high: Infinity });
    }
    // The load of a minute ago explains nothing.
    const load = { low: this.#load.spread.low, high: this.#load.recentHigh };
    return { disk: this.#disk.spread, pause: this.#pause.spread, load, links };
  }
}

/** Returns the rise of the link: see `HostMeter.endSecond`. */
function endLinkSecond(link: Link): number {
  const { isAsked, streak, times } = link;
  link.isAsked = false;
  link.askedSeconds = isAsked ? link.askedSeconds + 1 : 0;
  if (times.endSecond()) {
    link.streak = Math.max(streak, 0) + 1;
    return times.riseMs;
  }
  // Between surveys, the times of a link get old.
  times.forgetOldest();
  link.streak = isAsked ? Math.min(streak, 0) - 1 : 0;
  return link.streak === -2 ? Infinity : 0;
}
