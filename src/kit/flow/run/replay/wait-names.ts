/**
 * WaitNames gives each wait and sleep of a function its name in the journal: `wait/MESSAGE/LAST` or
 * `sleep/LAST`. LAST is the option `name`, or else a number.
 *
 * A wait gets the lowest free number of its message. A sleep has nothing but its time, and parallel
 * branches may ask in another order than before. So a sleep gets the stored sleep with the same
 * duration or deadline, or else a number that the journal does not have.
 */
import { durationMs } from '../../../../client/duration.ts';
import type { Duration } from '../../../../client/index.ts';
import { joined } from '../../../keys.ts';
import type { JournalEntry } from '../../records.ts';

export interface WaitIdentity {
  /** Null for a sleep. */
  readonly message: string | null;
  readonly name: string | undefined;
  /** Duration of a sleep, as the code has given it; 0 if that is negative. */
  readonly duration: Duration | undefined;
  /** Amount of a negative duration, as in `sleep(due - Date.now())` after `due`. */
  readonly overdueMs?: number;
}

/** How far a replay has come. */
export interface ReplayProgress {
  /** Order of the last result that the function has got. */
  readonly reached: number;
  readonly isComplete: boolean;
  readonly now: number;
}

const SLEEP = 'sleep/';
/** Difference up to which `sleep(due - Date.now())` has the deadline of a stored sleep. */
const SAME_DEADLINE_MS = 1000;

/** Returns the beginning of the names of all waits for a message, or of all sleeps. */
export function kindOf(message: string | null): string {
  return message === null ? SLEEP : `wait/${joined(message)}/`;
}

/** Returns the name in the journal for a name as people write it, such as `wait/a b/1`. */
export function encodedWait(name: string): string {
  const [type = '', ...parts] = name.split('/');
  const last = parts.pop() ?? '';
  return parts.length === 0 ? joined(type, last) : joined(type, parts.join('/'), last);
}

/** Whether the name is that of a wait or sleep. The name of a step has no plain slash. */
export function isWaitName(name: string): boolean {
  return name.includes('/');
}

/** Whether the name is that of a sleep without the option `name`. */
export function isNumberedSleep(name: string): boolean {
  return /^sleep\/\d+$/u.test(name);
}

/**
 * `if (ms > 0) await run.sleep(ms)`: a replay after that time does not ask for the sleep. The same
 * holds for a wait with `timeout: ms` that has no message.
 */
export function isElapsed({ duration, message, order, due = Infinity }: JournalEntry, now: number): boolean {
  return typeof duration === 'number' && message === undefined && (order !== undefined || due <= now);
}

/** For a sleep whose duration is a number. A sleep that has ended keeps only its beginning. */
function deadlineOf({ due, at = Number.NaN, duration }: JournalEntry): number {
  return due ?? at + Number(duration);
}

function isPassed({ isOptional, order }: JournalEntry): boolean {
  return isOptional === true && order !== undefined;
}

export class WaitNames {
  /** Stored sleeps without a name that no call has got, in the order of their numbers. */
  readonly freeSleeps = new Map<string, JournalEntry>();
  readonly #entries: ReadonlyMap<string, JournalEntry>;
  readonly #isRemoved: (name: string) => boolean;
  readonly #taken = new Set<string>();
  /** Free sleeps that the function has passed in this replay. */
  readonly #passed = new Set<string>();
  /** Kind and calling step → number below which no name is free. */
  readonly #lowest = new Map<string, number>();
  /** An older version has stored a sleep. It has no duration, so only the order counts. */
  readonly #isNumbered: boolean;

  constructor(entries: ReadonlyMap<string, JournalEntry>, isRemoved: (name: string) => boolean) {
    this.#entries = entries;
    this.#isRemoved = isRemoved;
    const numberOf = (name: string): number => Number(name.slice(SLEEP.length));
    const sleeps = [...entries].filter(([name]) => isNumberedSleep(name) && !isRemoved(name));
    this.#isNumbered = sleeps.some(([, { duration }]) => duration === undefined);
    if (this.#isNumbered) return;
    for (const [name, entry] of sleeps.toSorted(([a], [b]) => numberOf(a) - numberOf(b))) {
      if (entry.inStep === undefined) this.freeSleeps.set(name, entry);
    }
  }

  /** Returns the name for a call. `inStep`: the step whose function makes it. `take` follows. */
  find(call: WaitIdentity, inStep: string | undefined, progress: ReplayProgress): string {
    const { message, name, duration, overdueMs = 0 } = call;
    const kind = kindOf(message);
    if (name !== undefined) return kind + joined(name);
    const mayBeStored = duration === undefined || inStep !== undefined || this.#isNumbered;
    const same = mayBeStored ? null : this.#sameSleep(duration, overdueMs, progress);
    return same ?? this.#lowestFree(kind, inStep, mayBeStored, progress);
  }

  take(name: string): void {
    this.#taken.add(name);
    this.freeSleeps.delete(name);
  }

  /** A sleep gets a stored name, and gives its number back. */
  exchange(unused: string, stored: string): void {
    const entry = this.#entries.get(unused);
    if (entry !== undefined) this.freeSleeps.set(unused, entry);
    this.take(stored);
    this.#taken.delete(unused);
    this.#lowest.clear();
  }

  /** The function has passed a sleep. A later sleep gets it only if no other sleep fits. */
  pass(name: string): void {
    const entry = this.freeSleeps.get(name);
    this.#passed.add(name);
    if (this.freeSleeps.delete(name)) this.freeSleeps.set(name, entry!);
    else this.#taken.add(name);
  }

  /**
   * Returns an ended sleep that a call of this duration has to be, because the steps that followed
   * it are still missing. Without such steps, only a passed sleep of the same duration fits.
   */
  needed(duration: Duration, isMissing: (step: string) => boolean): string | undefined {
    const ms = durationMs('duration', duration);
    for (const [name, entry] of this.freeSleeps) {
      if (typeof entry.duration !== 'number') continue;
      const isSame = entry.duration === ms && this.#passed.has(name);
      if (entry.next === undefined ? isSame : entry.next.some(isMissing) && (isSame || typeof duration === 'number'))
        return name;
    }
    return undefined;
  }

  #sameSleep(duration: Duration, overdueMs: number, { reached, isComplete, now }: ReplayProgress): string | null {
    const ms = durationMs('duration', duration);
    /** Order of the first free sleep whose end lies ahead of the function. */
    let ahead = Infinity;
    const elapsed: (readonly [name: string, entry: JournalEntry])[] = [];
    for (const [name, entry] of this.freeSleeps) {
      // A passed sleep must not end a later one that happens to be as long. The code from before a
      // deploy may still need it to reach its positions, and so may a slow branch: see `needed`.
      if (isPassed(entry) ? reached > entry.after! : (isComplete || ms > 0) && this.#passed.has(name)) continue;
      if (durationMs('duration', entry.duration!) === ms) return name;
      if (typeof duration !== 'number' || typeof entry.duration !== 'number') continue;
      // "Until the next full hour": each earlier round of a loop now has the deadline of the last.
      if (entry.after! >= ahead) continue;
      if ((entry.order ?? 0) > reached) ahead = Math.min(ahead, entry.order!);
      if (isElapsed(entry, now)) elapsed.push([name, entry]);
      else if (Math.abs(entry.due! - now - ms) <= SAME_DEADLINE_MS) return name;
    }
    if (ms > 0) return null;
    // Several branches may have sleeps whose time is over. Their deadlines tell them apart, unless
    // the code has raised its duration to 0, or has another clock. Then only their places do.
    const sameDue = elapsed.filter(
      ([, entry]) => overdueMs > 0 && Math.abs(now - overdueMs - deadlineOf(entry)) <= SAME_DEADLINE_MS,
    );
    const fitting = sameDue.length > 0 ? sameDue : elapsed;
    const byEnd = fitting.toSorted(([, a], [, b]) => (a.order ?? Infinity) - (b.order ?? Infinity) || 0);
    return (fitting.find(([, { after }]) => after === reached) ?? byEnd[0])?.[0] ?? null;
  }

  #lowestFree(kind: string, inStep: string | undefined, mayBeStored: boolean, { reached }: ReplayProgress): string {
    const key = kind + (inStep ?? '');
    for (let number = this.#lowest.get(key) ?? 1; ; number++) {
      const name = kind + number;
      const entry = this.#entries.get(name);
      const isOlder = entry !== undefined && entry.after === undefined;
      // Older versions give a number in `removed` to the next wait for the same message.
      if (this.#taken.has(name) || (this.#isRemoved(name) && !(isOlder && entry.type === 'message'))) continue;
      if (entry !== undefined && !(mayBeStored && (isOlder || entry.inStep === inStep))) continue;
      // A wait that an earlier replay has passed must not end a later wait for its message.
      if (entry?.type === 'message' && isPassed(entry) && entry.duration !== undefined && reached > entry.after!)
        continue;
      this.#lowest.set(key, number);
      return name;
    }
  }
}
