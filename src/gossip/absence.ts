/**
 * Absence keeps a node that was away from spreading old news. For example, an agent is suspended
 * for an hour, while all other agents are replaced. Its table lists the old agents as alive, and no
 * other node remembers that they are gone.
 *
 * So after a long silence each entry of the table is *stale*, and is not passed on until the member
 * itself or another node confirms it. The first period after the silence confirms nothing: its
 * messages may have waited in the sockets all the time.
 */
import type { GossipSettings } from './types.ts';

/** Periods without any message after which this node was away. The slowest prober needs eight. */
const SILENT_PERIODS = 12;

export class Absence {
  readonly #periodMs: number;
  readonly #silenceMs: number;
  /** Slots of the stale entries, in the order in which they are probed. */
  readonly #stale = new Set<number>();
  #receivedMs = Infinity;
  /** End of the first period after a silence; null once a later message has arrived. */
  #returningUntilMs: number | null = null;
  #probeMs = Infinity;

  constructor({ probeIntervalMs, stallMs }: GossipSettings) {
    this.#periodMs = probeIntervalMs;
    this.#silenceMs = Math.max(SILENT_PERIODS * probeIntervalMs, stallMs);
  }

  /** True while the messages that arrive may be old. A node that was alone has no old messages. */
  get isReturning(): boolean {
    return this.#returningUntilMs !== null && this.hasStale;
  }

  get hasStale(): boolean {
    return this.#stale.size > 0;
  }

  isAway(nowMs: number): boolean {
    return nowMs - this.#receivedMs > this.#silenceMs;
  }

  /** Adds a time to the silence that the clock has not counted. */
  onSleep(ms: number): void {
    this.#receivedMs -= ms;
  }

  /** Notes a message. `returning`: it ends a silence. `returned`: it is the first fresh one. */
  onMessage(nowMs: number): 'returning' | 'returned' | null {
    const wasAway = this.isAway(nowMs);
    this.#receivedMs = nowMs;
    if (wasAway) {
      this.#returningUntilMs = nowMs + this.#periodMs;
      this.#probeMs = Infinity;
      return 'returning';
    }
    if (this.#returningUntilMs === null || nowMs < this.#returningUntilMs) return null;
    this.#returningUntilMs = null;
    // A push/pull confirms most entries before then.
    this.#probeMs = nowMs + this.#periodMs;
    return 'returned';
  }

  isStale(slot: number): boolean {
    return this.#stale.has(slot);
  }

  markStale(slot: number): void {
    this.#stale.add(slot);
  }

  /** Returns true if this ends the staleness of the entry. */
  confirm(slot: number): boolean {
    return !this.isReturning && this.#stale.delete(slot);
  }

  /** Removes the entry of a member that is gone. */
  delete(slot: number): void {
    this.#stale.delete(slot);
  }

  /**
   * Returns the stale entries to probe now, in turn. Only two in a period: after an outage of the
   * whole network all nodes return at once, and each probe may cost a connection.
   */
  takeDue(nowMs: number): number[] {
    if (this.#stale.size === 0 || nowMs < this.#probeMs) return [];
    this.#probeMs = nowMs + this.#periodMs;
    const [first, second] = this.#stale;
    const due = [first, second].filter((slot) => slot !== undefined);
    for (const slot of due) if (this.#stale.delete(slot)) this.#stale.add(slot);
    return due;
  }
}
