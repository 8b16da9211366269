/** RangeSet is the union of ranges of keys. */
import { bisect } from '../../base/bisect.ts';
import type { ByteKey, KeyRange } from '../../kv/types.ts';

export class RangeSet {
  /** Sorted, with gaps between them: `ranges[i].end < ranges[i + 1].start`. */
  readonly #ranges: readonly KeyRange[];

  constructor(ranges: readonly KeyRange[]) {
    const merged: KeyRange[] = [];
    const filled = ranges.filter(({ start, end }) => end === null || start < end);
    for (const range of filled.toSorted((a, b) => Number(a.start > b.start) - Number(a.start < b.start))) {
      const last = merged.at(-1);
      if (last?.end === null) break;
      if (last === undefined || last.end < range.start) merged.push(range);
      else if (range.end === null || range.end > last.end) merged[merged.length - 1] = { ...last, end: range.end };
    }
    this.#ranges = merged;
  }

  has(key: ByteKey): boolean {
    return this.#around(key) !== null;
  }

  /** Returns true if the set has all keys from `start` up to `end`; null: up to the last key. */
  hasRange(start: ByteKey, end: ByteKey | null): boolean {
    const range = this.#around(start);
    return range !== null && (range.end === null || (end !== null && end <= range.end));
  }

  #around(key: ByteKey): KeyRange | null {
    const next = bisect(0, this.#ranges.length, (at) => this.#ranges[at]!.start <= key);
    const range = this.#ranges[next - 1];
    return range !== undefined && (range.end === null || key < range.end) ? range : null;
  }
}
