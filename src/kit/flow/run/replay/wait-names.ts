/**
 * WaitNames gives each wait and sleep of a function its name in the journal: `wait/MESSAGE/LAST` or
 * `sleep/LAST`. LAST is the option `name`, or else a number.
 *
 * A wait gets the lowest free number of its message. A sleep gets a number that the journal does
 * not have, until StoredSleeps knows which sleep of the journal it is.
 */
import { joined } from '../../../keys.ts';
import type { JournalEntry } from '../../stored/journal-entry.ts';

export interface WaitIdentity {
  /** Null for a sleep. */
  readonly message: string | null;
  readonly name: string | undefined;
  /** Duration of a sleep, as the code has given it; 0 if that is negative. */
  readonly duration: number | string | undefined;
  /** Amount of a negative duration, as in `sleep(due - Date.now())` after `due`. */
  readonly overdueMs?: number;
}

const SLEEP = 'sleep/';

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

function isPassed({ isOptional, order }: JournalEntry): boolean {
  return isOptional === true && order !== undefined;
}

export class WaitNames {
  /** An older version has stored a sleep. It has no duration, so only the order counts. */
  readonly countsSleeps: boolean;
  readonly #entries: ReadonlyMap<string, JournalEntry>;
  readonly #isRemoved: (name: string) => boolean;
  readonly #taken = new Set<string>();
  /** Kind and calling step → number below which no name is free. */
  readonly #lowest = new Map<string, number>();

  constructor(entries: ReadonlyMap<string, JournalEntry>, isRemoved: (name: string) => boolean) {
    this.#entries = entries;
    this.#isRemoved = isRemoved;
    const sleeps = [...entries].filter(([name]) => isNumberedSleep(name) && !isRemoved(name));
    this.countsSleeps = sleeps.some(([, { duration }]) => duration === undefined);
  }

  /**
   * Returns the name for a call. `inStep`: the step whose function makes it. `reached`: order of
   * the last result that the function has got. `take` follows.
   */
  find({ message, name }: WaitIdentity, inStep: string | undefined, reached: number): string {
    const kind = kindOf(message);
    if (name !== undefined) return kind + joined(name);
    return this.#lowestFree(kind, inStep, message !== null || inStep !== undefined || this.countsSleeps, reached);
  }

  take(name: string): void {
    this.#taken.add(name);
  }

  /** A sleep gets a stored name, and gives its number back. */
  exchange(unused: string, stored: string): void {
    this.take(stored);
    this.#taken.delete(unused);
    const number = Number(unused.slice(SLEEP.length));
    this.#lowest.set(SLEEP, Math.min(number, this.#lowest.get(SLEEP) ?? number));
  }

  #lowestFree(kind: string, inStep: string | undefined, mayBeStored: boolean, reached: number): string {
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
