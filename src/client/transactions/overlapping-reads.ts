/**
 * OverlappingReads refuses a function that may lose one of its own changes.
 *
 * An order has two lines of one item, and `Promise.all` takes each from the stock. Both branches
 * read 10, and both put 9. A transfer from an account to itself does the same without branches.
 * So a further put of a key is refused if it may rest on a read from before the previous put:
 *
 * - Two reads of the key were open at the same time, or
 * - the key was read more often than it was put, but not since the previous put.
 *
 * A correct function can look the same, for example if each branch takes the total of both lines,
 * but nothing tells the two apart.
 */
import { invalid } from '../../errors.ts';

interface KeyUse {
  openReads: number;
  /** Number of reads minus the number of puts, at least 0. */
  unusedReads: number;
  isReadSincePut: boolean;
  /** Number of puts since two reads have overlapped. Null if none have. */
  putsSinceOverlap: number | null;
}

export class OverlappingReads {
  readonly #uses = new Map<string, KeyUse>();

  async read<T>(key: string, reading: Promise<T>): Promise<T> {
    const use = this.#uses.get(key) ?? { openReads: 0, unusedReads: 0, isReadSincePut: true, putsSinceOverlap: null };
    this.#uses.set(key, use);
    if (use.openReads++ > 0) use.putsSinceOverlap ??= 0;
    use.unusedReads++;
    use.isReadSincePut = true;
    try {
      return await reading;
    } finally {
      use.openReads--;
    }
  }

  /** Throws ERR_INVALID_ARGUMENT. `given`: the key as the function has named it. */
  put(key: string, given: string): void {
    const use = this.#uses.get(key);
    if (use === undefined) return;
    const isAfterOverlap = use.putsSinceOverlap !== null && use.putsSinceOverlap++ > 0;
    if (isAfterOverlap || (use.unusedReads > 0 && !use.isReadSincePut)) {
      throw invalid(
        `the transaction reads ${JSON.stringify(given)} twice and then puts it twice, so one change may be lost. ` +
          'Use tx.add() for a number, or finish each change before the next read',
        { details: { key: given } },
      );
    }
    use.unusedReads = Math.max(0, use.unusedReads - 1);
    use.isReadSincePut = false;
  }
}
