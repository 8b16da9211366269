/**
 * Binary search: returns the first integer in [low, high) for which `isBefore` is false, or `high`
 * if there is none. `isBefore` must be true up to some point, and false from there on.
 *
 * @example
 * bisect(0, sorted.length, (at) => sorted[at] < key); // where `key` is, or belongs
 */
export function bisect(low: number, high: number, isBefore: (at: number) => boolean): number {
  while (low < high) {
    // No shift, since log indexes can exceed 32 bits.
    const middle = low + Math.floor((high - low) / 2);
    if (isBefore(middle)) low = middle + 1;
    else high = middle;
  }
  return low;
}

/**
 * Returns the last position for which `holds`, by binary search, or 0 if there is none. `holds`
 * must be true for all positions before that one.
 */
export function lastUpTo(count: number, holds: (at: number) => boolean): number {
  const last = count - 1;
  return last < 0 || holds(last) ? last : bisect(1, last, holds) - 1;
}
