/**
 * HostMeter measures what would slow this member as a leader: its synced writes, the pauses of its
 * process, and its round trips to the other voters (ADR 0049). It sends nothing itself. Each
 * latency is kept second by second in a `WorstTimes`.
 *
 * The difficulty is to tell a bad host from a busy one, because the workload moves with the
 * leadership and a transfer would not help. Say a timer fires 100 ms late. If the process has used
 * 90 ms of CPU time meanwhile, it was working, and the delay counts as `load`. If it has used 2 ms,
 * it was kept from running, as by a CPU limit or swapping, and the delay counts as `pause`. Heavy
 * writing and snapshot transfers count as load too.
 *
 * `endSecond` tells HostMonitor when a latency has jumped, and `report` gives the figures by which
 * the voters are compared (leader-choice.ts).
 */
import type { NodeId } from '../../../raft/types.ts';
import type { Store } from '../../../storage/types.ts';
import type { Environment } from '../../platform/env.ts';
import type { HostReport } from './leader-choice.ts';
import { Starvation } from './starvation.ts';
import { NOTICEABLE_MS, RECENT_SECONDS, WorstTimes, type Spread } from './worst-times.ts';

/** A link counts as working, or as silent, after this many such seconds in a row. */
const LINK_SECONDS = 4;
/** A timer that is less late is normal, and not worth reading the CPU time. */
const LATE_MS = 5;
/** A delay is load if the process has used CPU time for this share of it; else it is a pause. */
const BUSY_SHARE = 0.2;
/**
 * Load that is assumed for each MiB written in a second. The leader's probes queue behind its
 * entries, while the links between followers are idle and would look faster.
 */
const MS_A_MIB = 20;

interface Link {
  readonly times: WorstTimes;
  /** Shortest round trip in the life of this process: the distance. */
  shortestMs: number;
  /** Shortest round trips of the last second, and of this one. */
  recentShortestMs: readonly [number, number];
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
  /** Pauses that the timer of the probes has met. */
  readonly #probePause = new WorstTimes();
  readonly #load = new WorstTimes();
  /**
   * Lateness of all timers, whether load or pause. A member that sleeps between ticks sees only the
   * end of a pause, and may mistake it for load.
   */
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

  /**
   * Returns a function that records pauses of the process if a timer calls it every `intervalMs`. A
   * follower sleeps for 200 ms, and can miss each pause of a regular rhythm. Without a faster
   * timer, it would look fitter than a leader that has the same pauses.
   */
  pauseWatcher(intervalMs: number): () => void {
    const read = (): readonly [ms: number, cpuMs: number] => [this.#env.now(), this.#env.cpuMs?.() ?? 0];
    let last = read();
    return () => {
      const [lastMs, lastCpuMs] = last;
      const [ms, cpuMs] = (last = read());
      const lateMs = ms - lastMs - intervalMs;
      if (lateMs >= LATE_MS && cpuMs - lastCpuMs < BUSY_SHARE * lateMs) this.#probePause.record(lateMs);
    };
  }

  /**
   * Samples the latest synced write. All members must call it equally often, because the maximum of
   * more samples is higher.
   */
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
    link.recentShortestMs = [link.recentShortestMs[0], Math.min(link.recentShortestMs[1], ms)];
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
   * Ends a second. Returns the highest latency that has jumped (`WorstTimes.riseMs`), 0 if none
   * has, and Infinity if a voter has just been silent for two seconds. `isCopying`: a snapshot is
   * being transferred, which may explain any delay of a link or a disk.
   */
  endSecond(others: readonly NodeId[], isCopying: boolean): number {
    const { bytesWritten } = this.#store.stats();
    this.#load.record(isCopying ? Infinity : ((bytesWritten - this.#writtenBytes) / 2 ** 20) * MS_A_MIB);
    this.#writtenBytes = bytesWritten;
    this.#load.endSecond();
    this.#late.endSecond();
    this.#probePause.record(0);
    this.#probePause.endSecond();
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
          recentShortestMs: [Infinity, Infinity],
          streak: 0,
          askedSeconds: 0,
          isAsked: false,
          heartbeat: null,
        });
      else riseMs = Math.max(riseMs, endLinkSecond(link));
    }
    return riseMs;
  }

  /** True if the disk, the process or a link is steadily slow, or a voter is silent. */
  get isSlow(): boolean {
    const { disk, pause, links } = this.report();
    return [disk, pause, ...links.values()].some((spread) => spread === null || spread.low >= NOTICEABLE_MS);
  }

  /**
   * Pessimistic delay of a write by this member's disk and process, including a stall of the last
   * seconds. Replies to probes carry it, so that a starved leader can pick a successor.
   */
  get delayMs(): number {
    return Math.max(this.#disk.spread.high, this.#pause.spread.high, this.#late.latestHigh);
  }

  /** The highest `earlierHigh` of the disk, the pauses and the links: the jitter before a jump. */
  get earlierHighMs(): number {
    const all = [this.#disk, this.#pause, ...Array.from(this.#links.values(), ({ times }) => times)];
    return Math.max(...all.map(({ earlierHigh }) => earlierHigh));
  }

  /** Median jitter of the links: by how much `earlierHigh` exceeds the shortest round trip. */
  get earlierJitterMs(): number {
    const jitters = Array.from(this.#links.values(), ({ times, shortestMs }) => times.earlierHigh - shortestMs);
    return jitters.toSorted((a, b) => a - b)[jitters.length >> 1] ?? 0;
  }

  /** False for a new leader, and usually for a follower, which measures only in a survey. */
  get hasLinkHistory(): boolean {
    return this.#links.values().every(({ times }) => !times.isShort);
  }

  /** Time in which a quorum has answered at best in the last second. Jitter does not raise it. */
  get steadyQuorumMs(): number {
    const times = Array.from(this.#links.values(), ({ recentShortestMs }) => Math.min(...recentShortestMs));
    return times.toSorted((a, b) => a - b)[(times.length - 1) >> 1] ?? Infinity;
  }

  report(): HostReport {
    const links = new Map<NodeId, Spread | null>();
    for (const [id, { times, streak, askedSeconds }] of this.#links) {
      if (Math.abs(streak) >= LINK_SECONDS) links.set(id, streak < 0 ? null : times.spread);
      // The link has answered only on and off. Its lower bound still holds, but it has no upper
      // bound, since the voter may be gone.
      else if (askedSeconds >= RECENT_SECONDS) links.set(id, { low: times.spread.low, high: Infinity });
    }
    // Only recent load can explain a present delay, so `high` covers six seconds, not 60.
    const load = { low: this.#load.spread.low, high: this.#load.recentHigh };
    // Only frequent pauses are added. The loop's own timer meets the others by chance.
    const { low, high } = this.#pause.spread;
    const pause = { low, high: Math.max(high, this.#probePause.recentUsual) };
    return { disk: this.#disk.spread, pause, load, links };
  }
}

/** Ends a second of one link. Returns its jump in latency, as `HostMeter.endSecond` does. */
function endLinkSecond(link: Link): number {
  const { isAsked, streak, times } = link;
  link.isAsked = false;
  link.recentShortestMs = [link.recentShortestMs[1], Infinity];
  link.askedSeconds = isAsked ? link.askedSeconds + 1 : 0;
  if (times.endSecond()) {
    link.streak = Math.max(streak, 0) + 1;
    return times.riseMs;
  }
  // A second without a sample still ages the history, or an unused link would keep old values.
  times.forgetOldest();
  link.streak = isAsked ? Math.min(streak, 0) - 1 : 0;
  return link.streak === -2 ? Infinity : 0;
}
