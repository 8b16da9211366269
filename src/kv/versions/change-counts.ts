/**
 * ChangeCounts has the number of writes of each revision with more than one. A store that is filled
 * by transactions has millions of them, and a map would take three times the heap of two arrays.
 */
import { bisect } from '../../base/bisect.ts';

/** Minimum number of revisions at which the compacted ones are removed. */
const PRUNE_FROM = 1024;

export class ChangeCounts {
  #revisions: number[] = [];
  #counts: number[] = [];
  #pruneAt = PRUNE_FROM;

  /** Exact above the compacted revision. */
  of(revision: number): number {
    const at = this.#firstFrom(revision);
    return this.#revisions[at] === revision ? this.#counts[at]! : 1;
  }

  /** `revision` is the newest one. */
  set(revision: number, count: number, compactedRevision: number): void {
    if (this.#revisions.at(-1) === revision) {
      this.#counts[this.#counts.length - 1] = count;
      return;
    }
    if (this.#revisions.length >= this.#pruneAt) {
      const first = this.#firstFrom(compactedRevision + 1);
      if (first > 0) [this.#revisions, this.#counts] = [this.#revisions.slice(first), this.#counts.slice(first)];
      this.#pruneAt = Math.max(PRUNE_FROM, 2 * this.#revisions.length);
    }
    this.#revisions.push(revision);
    this.#counts.push(count);
  }

  #firstFrom(revision: number): number {
    const revisions = this.#revisions;
    return bisect(0, revisions.length, (at) => revisions[at]! < revision);
  }
}
