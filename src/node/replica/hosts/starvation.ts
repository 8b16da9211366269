/**
 * Starvation detects that this process hardly gets to run, and finds the voters that do, so that a
 * starved leader can hand over at once (ADR 0049).
 *
 * The usual comparison of the voters (a survey, host-monitor.ts) needs six seconds of samples. A
 * leader under load that is frozen for 400 ms at a time commits so little meanwhile that leases
 * expire. Even one more pause is costly: requests pile up, until one turn of the event loop spans
 * several pauses.
 *
 * So after two pauses in a row of 250 ms or more, the leader probes the other voters, and each
 * replies with its own delay. After pauses of 400 ms, a voter that reports 5 ms may take over. A
 * voter that reports 300 ms may not: it may share the pauses, as on one overloaded machine. If the
 * streak began within ten minutes of an earlier pause, the verdict waits for a third pause.
 */
import type { NodeId } from '../../../raft/types.ts';
import { MAX_SLEEP_MS } from '../ticker.ts';
import { TIMES_AS_FAST } from './leader-choice.ts';

/** Delay that a healthy member may have. */
export const JITTER_MS = 50;
/**
 * Shortest pause that counts. A follower that sleeps between ticks misses up to `MAX_SLEEP_MS` of a
 * pause. If it shares a pause of this length, it still measures more than jitter.
 */
const LONG_PAUSE_MS = MAX_SLEEP_MS + JITTER_MS;
/** Longest gap between two pauses of a streak: it covers the sleep until the next heartbeat. */
const MAX_GAP_MS = 150;
/**
 * After this time without a pause, two pauses in a row mean starvation. A host that pauses more
 * often needs three, because two of its pauses would meet by chance a few times a day.
 */
const CALM_MS = 10 * 60_000;

/** A streak of pauses. */
interface Streak {
  readonly neededPauses: number;
  pauses: number;
  shortestMs: number;
  /**
   * End of the second pause. Only probes sent since then count: if all hosts have paused, the other
   * voters have measured it by that time.
   */
  suspectedMs: number;
  /** For each voter that has answered such a probe: the delay that it has reported. */
  readonly delays: Map<NodeId, number>;
}

export class Starvation {
  #streak: Streak | null = null;
  #pauseEndMs = -Infinity;

  /** A timer has fired. Before, the process has stood still for `stillMs` although it had work. */
  woke(stillMs: number, nowMs: number): void {
    const gapMs = nowMs - stillMs - this.#pauseEndMs;
    if (gapMs > MAX_GAP_MS) this.#streak = null;
    if (stillMs < LONG_PAUSE_MS) return;
    const neededPauses = gapMs < CALM_MS ? 3 : 2;
    this.#streak ??= { neededPauses, pauses: 0, shortestMs: stillMs, suspectedMs: Infinity, delays: new Map() };
    const streak = this.#streak;
    this.#pauseEndMs = nowMs;
    streak.shortestMs = Math.min(streak.shortestMs, stillMs);
    if (++streak.pauses === 2) streak.suspectedMs = nowMs;
  }

  /** True after two pauses in a row: the leader should probe the other voters. */
  get isSuspected(): boolean {
    return this.#streak !== null && this.#streak.pauses >= 2;
  }

  answered(id: NodeId, sentMs: number, delayMs: number): void {
    if (this.#streak !== null && sentMs >= this.#streak.suspectedMs) this.#streak.delays.set(id, delayMs);
  }

  /**
   * Null unless this process is starved. Else the streak, in which `delays` has only the voters
   * whose delay is too short for them to share the pauses.
   */
  get verdict(): Readonly<Streak> | null {
    const streak = this.#streak;
    if (streak === null || streak.pauses < streak.neededPauses) return null;
    const limitMs = Math.min(streak.shortestMs - MAX_SLEEP_MS, streak.shortestMs / TIMES_AS_FAST);
    return { ...streak, delays: new Map([...streak.delays].filter(([, delayMs]) => delayMs < limitMs)) };
  }
}
