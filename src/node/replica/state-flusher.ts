/** StateFlusher decides when the applied state of a group is written to disk. */
import type { StateStore } from '../../storage/types.ts';

/**
 * State is flushed together with a log write once this much has gathered, in a batch of its own. A
 * smaller amount waits: values that are overwritten or deleted meanwhile are never written.
 */
const FLUSH_BESIDE_BYTES = 512 * 1024;
const FLUSH_ALONE_BYTES = 1024 * 1024;
/**
 * Applied batches form one unit up to this size, so that overwritten values leave the memory early.
 * Small beside a flush, which takes whole units.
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

  /** Call it before entries are applied to the state. */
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
