/**
 * Starvation tells a leader that hardly runs to whom it should hand over. A survey takes six
 * seconds, and a starved leader under load commits so little meanwhile that leases run out.
 */
import type { NodeId } from '../../../raft/types.ts';

/** Shortest pause that counts. A follower sleeps for up to 200 ms, and could miss a shorter one. */
const LONG_PAUSE_MS = 250;
/** Delay below which a follower cannot have had such a pause. */
const RUNNING_MS = 50;
/** Pauses are in a row if no more lies between them than the sleep until the next heartbeat. */
const MAX_GAP_MS = 150;
/** Pauses in a row from which a process is starved. Single pauses seldom meet like this. */
const STARVED_PAUSES = 3;

export class Starvation {
  #row = { pauses: 0, ms: 0, endMs: -Infinity };
  /** End of the second pause of the row. A pause of all hosts has reached the others by then. */
  #suspectedMs = Infinity;
  /** Voters that have answered a probe since then → the delay that each has named. */
  readonly #delays = new Map<NodeId, number>();

  /** The process has stood still for `ms`, although it had work. */
  paused(ms: number, nowMs: number): void {
    if (ms < LONG_PAUSE_MS) return;
    if (nowMs - ms - this.#row.endMs > MAX_GAP_MS) {
      this.#row = { pauses: 0, ms: 0, endMs: nowMs };
      this.#suspectedMs = Infinity;
      this.#delays.clear();
    }
    this.#row = { pauses: this.#row.pauses + 1, ms: this.#row.ms + ms, endMs: nowMs };
    if (this.#row.pauses === 2) this.#suspectedMs = nowMs;
  }

  /** Returns true if the other voters should be probed. */
  isSuspected(nowMs: number): boolean {
    return this.#row.pauses >= 2 && nowMs - this.#row.endMs <= MAX_GAP_MS;
  }

  answered(id: NodeId, sentMs: number, delayMs: number): void {
    if (sentMs >= this.#suspectedMs) this.#delays.set(id, delayMs);
  }

  /** Returns the voters that run, and how long this process has not. Null unless it is starved. */
  verdict(nowMs: number): { readonly stillMs: number; readonly running: readonly NodeId[] } | null {
    const { pauses, ms } = this.#row;
    if (!this.isSuspected(nowMs) || pauses < STARVED_PAUSES) return null;
    return { stillMs: ms, running: [...this.#delays].filter(([, delay]) => delay < RUNNING_MS).map(([id]) => id) };
  }
}
