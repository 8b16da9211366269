/**
 * Remembers when entries were applied. Locks store the number of the entry by which a waiter came,
 * and no time. Times of the last five minutes have an error of a fifth of a second, and those of
 * the last day an error of a minute.
 */
import { TimeSamples } from '../../machine/time-samples.ts';

export class EntryTimes {
  readonly #samples = new TimeSamples();

  /** `number`: that of the last applied entry. */
  record(number: number, timeMs: number): void {
    const { last } = this.#samples;
    if (last === undefined || number > last.number) this.#samples.add(number, timeMs);
  }

  /** Null if the entry was applied before the first sample, or not yet. */
  timeOf(number: number): number | null {
    const [before, after] = this.#samples.around(number);
    return before === undefined ? null : (after?.timeMs ?? null);
  }
}
