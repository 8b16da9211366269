/**
 * StateFlusher decides when the applied state is written to disk.
 *
 * Applied writes first gather in memory, in the "overlay". They are safe there, because a restart
 * applies them again from the log. Waiting saves disk writes: a key that is put 100 times before a
 * flush may be written only once. But it costs memory, and time at the next start. So a flush is
 * due by size or by age:
 *
 * - In data format 2, the state shares its engine with the log, and can delay it. A flush joins a
 *   log write once 512 KiB have gathered, goes alone at 1 MiB, and is due after 50 ms in any case.
 * - If the state has an engine of its own (`isApart`), a flush is due at 1 MiB or after 1 s.
 */
import type { StateStore } from '../../storage/types.ts';

/** Overlay sizes above which a flush joins a log write, and above which it is written alone. */
const FLUSH_BESIDE_BYTES = 512 * 1024;
const FLUSH_ALONE_BYTES = 1024 * 1024;
/**
 * A flush writes whole units: the writes of some entries, which reach the disk atomically. New
 * writes join the last unit while it is below this size, so that the values that they overwrite
 * leave the memory at once. The size is small compared with a flush.
 */
export const MERGE_BELOW_BYTES = 256 * 1024;
/** Longest time that applied state waits for a log write. */
const FLUSH_AFTER_MS = 50;
/**
 * Longest time until a flush if the state has an engine of its own. The next start applies the
 * entries since then again.
 */
const FLUSH_APART_AFTER_MS = 1000;

export class StateFlusher {
  readonly #state: StateStore;
  /** A flush of this size is due at once. Below the size at which the leader refuses proposals. */
  readonly #flushBytes: number;
  /** Time from which the age of the overlay counts: its first write, or the last flush. */
  #unflushedSince: number | null = null;

  constructor(state: StateStore, maxOverlayBytes: number) {
    this.#state = state;
    this.#flushBytes = Math.min(FLUSH_ALONE_BYTES, maxOverlayBytes / 4);
  }

  /** No flush is due soon, so the loop may sleep. */
  get isQuiet(): boolean {
    const { overlayBytes, isApart } = this.#state;
    return overlayBytes === 0 || (isApart && overlayBytes <= this.#flushBytes);
  }

  /** Call it before entries are applied. If all is flushed, the age starts anew with them. */
  beforeApply(): void {
    if (this.#state.overlayBytes === 0) this.#unflushedSince = null;
  }

  applied(now: number): void {
    this.#unflushedSince ??= now;
  }

  /** A snapshot replaces the state. */
  reset(): void {
    this.#unflushedSince = null;
  }

  /**
   * Stages a flush if it is due. `preparing`: the flush is too large for one turn, and needs
   * another one. `isSyncing`: the log is written in this turn.
   */
  stage(now: number, isSyncing: boolean): 'staged' | 'preparing' | 'none' {
    if (this.#state.prepareFlush(this.#flushBytes / 2)) return 'preparing';
    return this.#stageIfDue(now, isSyncing) ? 'staged' : 'none';
  }

  #stageIfDue(now: number, isSyncing: boolean): boolean {
    const { overlayBytes, isApart, isFlushing } = this.#state;
    if (overlayBytes === 0) return false;
    const afterMs = isApart ? FLUSH_APART_AFTER_MS : FLUSH_AFTER_MS;
    const isDue = this.#unflushedSince !== null && now - this.#unflushedSince >= afterMs;
    if (isSyncing && !isApart) {
      return (isDue || overlayBytes > FLUSH_BESIDE_BYTES) && this.#flush(now, FLUSH_BESIDE_BYTES);
    }
    return !isFlushing && (isDue || overlayBytes > this.#flushBytes) && this.#flush(now, FLUSH_ALONE_BYTES);
  }

  #flush(now: number, maxBytes: number): boolean {
    if (this.#state.stageFlush(maxBytes) === 0) return false;
    this.#unflushedSince = now;
    return true;
  }
}
