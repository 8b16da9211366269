/** Compares the time for which the code sleeps with the time of a sleep in the journal. */
import { parseDuration } from '../../../../base/duration.ts';
import type { JournalEntry } from '../../stored/journal-entry.ts';

export interface SleepTime {
  readonly ms: number;
  /** Time from which the duration counts. */
  readonly from: number;
  /** Null if the duration is a text, which the code has not computed from a deadline. */
  readonly deadline: number | null;
}

/** Difference up to which `sleep(due - Date.now())` has the deadline of a stored sleep. */
const SAME_DEADLINE_MS = 1000;

/** `overdueMs`: amount of a negative duration, as in `sleep(due - Date.now())` after `due`. */
export function askedTime(duration: number | string, from: number, overdueMs: number): SleepTime {
  const ms = parseDuration(duration)!;
  return { ms, from, deadline: typeof duration === 'number' ? from + ms - overdueMs : null };
}

/** A sleep that has ended keeps only its beginning. */
export function storedTime({ duration, at = 0, due }: JournalEntry): SleepTime {
  const ms = parseDuration(duration)!;
  return { ms, from: at, deadline: typeof duration === 'number' ? (due ?? at + ms) : null };
}

export function deadlineGap(a: SleepTime, b: SleepTime): number {
  return a.deadline === null || b.deadline === null ? Infinity : Math.abs(a.deadline - b.deadline);
}

export function isSame(a: SleepTime, b: SleepTime): boolean {
  return a.ms === b.ms || deadlineGap(a, b) <= SAME_DEADLINE_MS;
}

/** SleepIndex finds the sleeps with the same duration or deadline, without a look at the others. */
export class SleepIndex<T extends SleepTime> {
  readonly #sleeps = new Map<string, Set<T>>();

  add(sleep: T): void {
    for (const key of keysOf(sleep, [0])) this.#sleeps.getOrInsert(key, new Set()).add(sleep);
  }

  delete(sleep: T): void {
    for (const key of keysOf(sleep, [0])) this.#sleeps.get(key)?.delete(sleep);
  }

  /** The same duration goes before the same deadline. Then the order of `add` decides. */
  find(time: SleepTime, fits: (sleep: T) => boolean): T | undefined {
    for (const key of keysOf(time, [0, -1, 1])) {
      for (const sleep of this.#sleeps.get(key) ?? []) if (isSame(time, sleep) && fits(sleep)) return sleep;
    }
    return undefined;
  }
}

function keysOf({ ms, deadline }: SleepTime, offsets: readonly number[]): string[] {
  if (deadline === null) return [`for ${ms}`];
  return [`for ${ms}`, ...offsets.map((offset) => `until ${Math.floor(deadline / SAME_DEADLINE_MS) + offset}`)];
}
