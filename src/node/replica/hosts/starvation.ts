/**
 * Starvation tells a leader that hardly runs to whom it should hand over. A survey takes six
 * seconds, and a starved leader under load commits so little meanwhile that leases run out. Even
 * one more pause is costly: requests pile up, until a turn of the event loop spans several pauses.
 */
import type { NodeId } from '../../../raft/types.ts';
import { TIMES_AS_FAST } from './leader-choice.ts';

/** A follower sleeps for up to this time, and notices only the rest of a pause. */
const SLEEP_MS = 200;
/** Shortest pause that counts. Its rest stands out from the jitter of a follower. */
const LONG_PAUSE_MS = SLEEP_MS + 50;
/** Pauses are in a row if no more lies between them than the sleep until the next heartbeat. */
const MAX_GAP_MS = 150;
/**
 * After this time without a pause, two pauses in a row mean starvation. A host that pauses more
 * often needs three, because two of its pauses would meet by chance a few times a day.
 */
const CALM_MS = 10 * 60_000;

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

  /** The voters that have had no such pause, and are much faster. Null unless starved. */
  get verdict(): { readonly shortestMs: number; readonly running: readonly NodeId[] } | null {
    if (this.#row === null || this.#row.pauses < this.#row.neededPauses) return null;
    const { shortestMs, delays } = this.#row;
    const limitMs = Math.min(shortestMs - SLEEP_MS, shortestMs / TIMES_AS_FAST);
    return { shortestMs, running: [...delays].filter(([, delay]) => delay < limitMs).map(([id]) => id) };
  }
}
