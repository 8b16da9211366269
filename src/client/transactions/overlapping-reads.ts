/**
 * OverlappingReads warns of a function that may lose one of its own changes.
 *
 * An order has two lines of one item, and `Promise.all` takes each from the stock. Both branches
 * read 10, and both put 9. A right function can look the same, for example if each branch takes the
 * total of both lines. So the transaction is committed as it is.
 */
import { warn } from '../../base/warning.ts';

let hasWarned = false;

export class OverlappingReads {
  readonly #openReads = new Map<string, number>();
  /** Key whose reads have overlapped → number of its puts since. */
  #puts: Map<string, number> | null = null;

  async read<T>(key: string, reading: Promise<T>): Promise<T> {
    const open = this.#openReads.get(key) ?? 0;
    this.#openReads.set(key, open + 1);
    if (open > 0 && this.#puts?.has(key) !== true) (this.#puts ??= new Map()).set(key, 0);
    try {
      return await reading;
    } finally {
      this.#openReads.set(key, this.#openReads.get(key)! - 1);
    }
  }

  put(key: string): void {
    const count = this.#puts?.get(key);
    if (count === undefined || hasWarned) return;
    this.#puts!.set(key, count + 1);
    if (count === 0) return;
    hasWarned = true;
    warn(
      `a transaction has put ${JSON.stringify(key)} twice after two overlapping reads of it, so one change may be ` +
        'lost. Use tx.add() for a number, or make the changes one after another',
    );
  }
}
