/**
 * Starvation tells a leader that hardly runs to whom it should hand over. A survey takes six
 * seconds, and a starved leader under load commits so little meanwhile that leases run out. Even
 * one more pause is costly: requests pile up, until a turn of the event loop spans several pauses.
 */
import type { NodeId } from '../../../raft/types.ts';
import { MAX_SLEEP_MS } from '../ticker.ts';
import { TIMES_AS_FAST } from './leader-choice.ts';

/** Delay that a healthy member may have. */
export const JITTER_MS = 50;
/** Shortest pause that counts. Even a follower that was asleep measures more than jitter. */
const LONG_PAUSE_MS = MAX_SLEEP_MS + JITTER_MS;
/** Pauses are in a row if no more lies between them than the sleep until the next heartbeat. */
const MAX_GAP_MS = 150;
/**
 * After this time without a pause, two pauses in a row mean starvation. A host that pauses more
 * often needs three, because two of its pauses would meet by chance a few times a day.
 */
const CALM_MS = 10 * 60_000;

/** Pauses in a row. */
interface Row {
  readonly neededPauses: number;
  pauses: number;
  shortestMs: number;
  /** End of the second pause. A pause of all hosts has reached the others by then. */
  suspectedMs: number;
  /** Voters that have answered a probe since then → the delay that each has named. */
  readonly delays: Map<NodeId, number>;
}

export class Starvation {
  #row: Row | null = null;
  #pauseEndMs = -Infinity;

  /** A timer has fired. Before, the process has stood still for `stillMs` although it had work. */
  woke(stillMs: number, nowMs: number): void {
    const gapMs = nowMs - stillMs - this.#pauseEndMs;
    if (gapMs > MAX_GAP_MS) this.#row = null;
    if (stillMs < LONG_PAUSE_MS) return;
    const neededPauses = gapMs < CALM_MS ? 3 : 2;
    this.#row ??= { neededPauses, pauses: 0, shortestMs: stillMs, suspectedMs: Infinity, delays: new Map() };
    const row = this.#row;
    this.#pauseEndMs = nowMs;
    row.shortestMs = Math.min(row.shortestMs, stillMs);
    if (++row.pauses === 2) row.suspectedMs = nowMs;
  }

  /** The other voters should be probed. */
  get isSuspected(): boolean {
    return this.#row !== null && this.#row.pauses >= 2;
  }

  answered(id: NodeId, sentMs: number, delayMs: number): void {
    if (this.#row !== null && sentMs >= this.#row.suspectedMs) this.#row.delays.set(id, delayMs);
  }

  /** The row, with only those voters that are too fast to share its pauses. Null unless starved. */
  get verdict(): Readonly<Row> | null {
    const row = this.#row;
    if (row === null || row.pauses < row.neededPauses) return null;
    const limitMs = Math.min(row.shortestMs - MAX_SLEEP_MS, row.shortestMs / TIMES_AS_FAST);
    return { ...row, delays: new Map([...row.delays].filter(([, delayMs]) => delayMs < limitMs)) };
  }
}
