/**
 * StoredSleeps decides which unnamed sleep of the journal a `run.sleep` call of a replay continues.
 *
 * Suppose that one branch sleeps an hour before a reminder, and another 14 days before a payout. If
 * a replay swaps the two, the payout comes after an hour. Counting the calls does not work, since
 * branches may ask in another order than before. Durations may be random, or computed from the
 * clock. With `if (ms > 0) await run.sleep(ms)`, a replay even leaves a sleep out.
 *
 * So a sleep is known by the newest result that the function had when the sleep began. The replay
 * stops after that result, and gives the sleep to the first waiting call with the same duration or
 * deadline. Without such a call, the run is held.
 */
import type { JournalEntry } from '../../stored/journal-entry.ts';
import type { NamedEntry } from './positions.ts';
import { isSame, SleepIndex, storedTime, type SleepTime } from './sleep-times.ts';
import { isElapsed, isNumberedSleep, isWaitName } from './wait-names.ts';

export interface SleepCall extends SleepTime {
  /** Order of the last result that the function had got when it asked. */
  readonly reached: number;
  /** The function has awaited no promise of its own since that result, or since its start. */
  readonly isPrompt: boolean;
}

export interface SleepMatch {
  readonly call: SleepCall;
  /** Name of the sleep in the journal, such as `sleep/2`. */
  readonly storedAs: string;
}

interface StoredSleep extends SleepTime {
  readonly name: string;
  readonly entry: JournalEntry;
  /** Order of the newest result when the sleep began: its point in the history of the run. */
  readonly beganAfter: number;
  /** Steps and waits that began when the sleep had ended. */
  readonly followers: readonly string[];
}

/** Largest time between two sleeps that began without an `await` between them. */
const MAX_GAP_MS = 2;

export class StoredSleeps {
  /** Sleeps that no call has got. Each is also in one of the next four sets, the oldest first. */
  readonly #free = new Map<string, StoredSleep>();
  /** The replay has not come to these sleeps yet. */
  readonly ahead = new Set<StoredSleep>();
  /** The replay has come to these sleeps, and stops for them. */
  readonly here = new Set<StoredSleep>();
  /** The replay has gone on without these sleeps. A slow branch may still ask for them. */
  readonly behind = new Set<StoredSleep>();
  /** The function need not ask for these: a replay has passed them, or a step may call them. */
  readonly optional = new Set<StoredSleep>();
  readonly #index = new SleepIndex<StoredSleep>();
  /** Deferred calls of `run.sleep` that have no stored sleep yet. */
  readonly waiting = new Set<SleepCall>();
  readonly #isUnasked: (name: string) => boolean;

  /** `isUnasked`: the name is that of a position for which the function has not asked. */
  constructor(entries: readonly NamedEntry[], isUnasked: (name: string) => boolean) {
    this.#isUnasked = isUnasked;
    const waits = Map.groupBy(
      entries.filter(([name]) => isWaitName(name) && !isNumberedSleep(name) && isUnasked(name)),
      ([, { after }]) => after ?? -1,
    );
    const sleeps = entries.flatMap(([name, entry]): StoredSleep[] => {
      if (!isNumberedSleep(name) || entry.inStep !== undefined) return [];
      const later = (entry.order === undefined ? undefined : waits.get(entry.order)) ?? [];
      const followers = [...(entry.next ?? []), ...later.map(([wait]) => wait)];
      return [{ ...storedTime(entry), name, entry, beganAfter: entry.after!, followers }];
    });
    const numberOf = ({ name }: StoredSleep): number => Number(name.slice(name.indexOf('/') + 1));
    for (const sleep of sleeps.toSorted((a, b) => a.beganAfter - b.beganAfter || numberOf(a) - numberOf(b))) {
      this.#free.set(sleep.name, sleep);
      this.#index.add(sleep);
      (isUnasked(sleep.name) ? this.ahead : this.optional).add(sleep);
    }
  }

  /** Order of the last result that the function may get before it asks for another sleep. */
  get limit(): number {
    return (first(this.here) ?? first(this.ahead))?.beganAfter ?? Infinity;
  }

  /**
   * The function has got all results before `nextOrder`, so the replay has come to the sleeps that
   * began until then.
   */
  arrive(nextOrder: number): void {
    for (const sleep of this.ahead) {
      if (sleep.beganAfter >= nextOrder) break;
      this.ahead.delete(sleep);
      this.here.add(sleep);
    }
  }

  /** Lets the replay move past the sleeps that the function has left out. */
  goOn(now: number): void {
    for (const sleep of this.here) {
      if (!this.isLeftOut(sleep, now)) continue;
      this.here.delete(sleep);
      this.behind.add(sleep);
    }
  }

  /**
   * Returns the sleep that a new call gets without waiting, or null. `beginsAtOnce`: the call does
   * not wait for the replay, and would otherwise be a new sleep.
   */
  find(call: SleepCall, now: number, beginsAtOnce: boolean): string | null {
    const next = this.waiting.size === 0 ? first(this.here) : undefined;
    if (next !== undefined && isSame(call, next)) return next.name;
    // `sleep(Math.max(0, due - Date.now()))` asks for 0 ms after `due`, and is still that sleep.
    const isOver = call.ms === 0 && call.isPrompt && this.here.size === 1;
    if (next?.beganAfter === call.reached && isOver && isElapsed(next.entry, now) && !this.isLeftOut(next, now))
      return next.name;
    if (!beginsAtOnce && this.optional.size === 0) return null;
    const fits = (sleep: StoredSleep): boolean => {
      if (!this.optional.has(sleep)) return beginsAtOnce && this.#isUnasked(sleep.name);
      return sleep.entry.order === undefined || (beginsAtOnce && call.reached <= sleep.beganAfter);
    };
    return this.#index.find(call, fits)?.name ?? null;
  }

  /** A call has got the sleep with this name, so no other call can get it. */
  take(name: string): void {
    const sleep = this.#free.get(name);
    if (sleep === undefined) return;
    this.#free.delete(name);
    this.#index.delete(sleep);
    for (const sleeps of [this.ahead, this.here, this.behind, this.optional]) sleeps.delete(sleep);
  }

  /** The function has passed the wait or sleep. */
  pass(name: string): void {
    const sleep = this.#free.get(name);
    if (sleep !== undefined && (this.ahead.delete(sleep) || this.here.delete(sleep))) this.behind.add(sleep);
  }

  /** Matches waiting calls with the sleeps to which the replay has come. `take` follows. */
  match(now: number): SleepMatch[] {
    const same = this.matchSame(now);
    // Among many random durations, a few are the same by chance.
    return same.length > 0 && this.pairsByPosition(now).length > same.length ? [] : same;
  }

  /**
   * If one result has led straight to as many calls as it had to sleeps, pairs them in their order.
   * A function that awaits no promise of its own repeats the order of its calls.
   */
  pairsByPosition(now: number): readonly (readonly [SleepCall, StoredSleep])[] {
    const sleeps = [...this.here];
    const calls = [...this.waiting].filter(({ isPrompt, reached }) => isPrompt && reached === sleeps[0]?.beganAfter);
    if (calls.length !== sleeps.length) return [];
    const fits = (sleep: StoredSleep, i: number): boolean => {
      const [call, before] = [calls[i]!, sleeps[i - 1] ?? sleep];
      if (sleep.beganAfter !== call.reached || Math.abs(sleep.from - before.from) > MAX_GAP_MS) return false;
      return (
        sleeps.length === 1 || ((call.deadline === null) === (sleep.deadline === null) && !this.isLeftOut(sleep, now))
      );
    };
    return sleeps.every(fits) ? sleeps.map((sleep, i) => [calls[i]!, sleep]) : [];
  }

  matchSame(now: number): SleepMatch[] {
    if (this.waiting.size === 0) return [];
    const arrived = new SleepIndex<StoredSleep>();
    for (const sleep of [...this.behind, ...this.here]) arrived.add(sleep);
    return [...this.waiting].flatMap((call) => {
      const sleep = arrived.find(call, (each) => !this.isPast(call, each, now));
      if (sleep === undefined) return [];
      arrived.delete(sleep);
      return { call, storedAs: sleep.name };
    });
  }

  /** The function has not asked for something that followed the sleep, and so waits for its end. */
  isNeeded({ followers }: StoredSleep): boolean {
    return followers.some(this.#isUnasked);
  }

  mayBeLeftOut(sleep: StoredSleep, now: number): boolean {
    return isElapsed(sleep.entry, now) && !this.isNeeded(sleep);
  }

  /** The sleep has elapsed, and the function has asked for all its followers without it. */
  isLeftOut(sleep: StoredSleep, now: number): boolean {
    return sleep.followers.length > 0 && this.mayBeLeftOut(sleep, now);
  }

  /**
   * Whether the call comes after a sleep that the function may have left out. It is then a later
   * sleep, which would end at once if it got the elapsed one.
   */
  isPast(call: SleepCall, sleep: StoredSleep, now: number): boolean {
    return call.reached > sleep.beganAfter && this.mayBeLeftOut(sleep, now);
  }
}

function first<T>(set: ReadonlySet<T>): T | undefined {
  return set.values().next().value;
}
