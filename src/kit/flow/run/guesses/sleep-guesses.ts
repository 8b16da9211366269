/**
 * SleepGuesses gives the unnamed sleeps of a journal to calls with other durations. A duration may
 * be random, come from a setting, or be computed from the clock. These rules apply in their order:
 *
 * 1. A call with the same duration or deadline, as in StoredSleeps.
 * 2. If a result has led straight to as many calls as there are sleeps, the call in its position.
 * 3. A call with a similar duration, or else any call.
 *
 * No rule is exact for code that is not deterministic. So where a match is doubtful, the sleep also
 * lasts as long as the call asks for. That keeps most sleeps from ending early, but not all: the
 * manual's edge cases of flows name the exceptions.
 */
import { deadlineGap, isSame, type SleepTime } from '../replay/sleep-times.ts';
import { first, groupBy } from '../replay/stored-sleeps.ts';
import type { SleepCall, SleepMatch, StoredSleep, StoredSleeps } from '../replay/stored-sleeps.ts';
import { isElapsed } from '../replay/wait-names.ts';

/** Difference that jitter, or the clock of another machine, explains in a sleep of any length. */
const JITTER_MS = 600_000;
/** Largest ratio of two neighbouring durations in a group. An hour and 90 minutes stay apart. */
const GROUP_RATIO = 1.25;

export class SleepGuesses {
  readonly #sleeps: StoredSleeps;

  constructor(sleeps: StoredSleeps) {
    this.#sleeps = sleeps;
  }

  /** A sleep to which the replay has come may still get a call. */
  get isUndecided(): boolean {
    const { here, waiting, behind } = this.#sleeps;
    return here.size > 0 || (waiting.size > 0 && behind.size > 0);
  }

  /** `hasAllCalls`: no further call is expected that might fit better, so rule 3 applies too. */
  match(now: number, hasAllCalls: boolean): SleepMatch[] {
    const { here, waiting, behind } = this.#sleeps;
    if (waiting.size === 0 || here.size + behind.size === 0) return [];
    const same = this.#sleeps.matchSame(now);
    const pairs = this.#sleeps.pairsByPosition(now);
    const isSafe = pairs.length > 1 || pairs.every(([call, sleep]) => this.#mayGuess(call, sleep, now, false));
    if (pairs.length > same.length && isSafe)
      return pairs.map(([call, sleep]) => this.#matchOf(call, sleep, now, false));
    return same.length > 0 || !hasAllCalls ? same : this.#matchSimilar(now);
  }

  /** Last resort before the run is held: also matches the sleeps that seemed to be left out. */
  matchRest(now: number): SleepMatch[] {
    const sleeps = [...this.#sleeps.behind, ...this.#sleeps.optional];
    const fits = (call: SleepCall, sleep: StoredSleep): boolean => {
      if (this.#sleeps.isNeeded(sleep)) return true;
      if (isSame(call, sleep)) return sleep.followers.length === 0 || call.reached <= sleep.beganAfter;
      if (call.reached > sleep.beganAfter || this.#sleeps.isLeftOut(sleep, now) || this.#sleeps.hasSleepAhead(call))
        return false;
      return call.deadline !== null || sleep.deadline === null;
    };
    const calls = new Set(this.#sleeps.waiting);
    const ordered = sleeps.toSorted((a, b) => Number(this.#sleeps.isNeeded(b)) - Number(this.#sleeps.isNeeded(a)));
    return inOrder(ordered, calls, fits).map(([call, sleep]) => this.#matchOf(call, sleep, now, false));
  }

  /** Rule 3: pairs sleeps and calls within groups of similar durations, and then the rest. */
  #matchSimilar(now: number): SleepMatch[] {
    const nextBegin = first(this.#sleeps.ahead)?.beganAfter ?? Infinity;
    // If the function has left a sleep out, a call may belong to a later sleep of another branch.
    const isBesideLater = ({ entry }: StoredSleep): boolean => nextBegin < (entry.order ?? Infinity);
    const arrived = [...this.#sleeps.behind, ...this.#sleeps.here].filter(
      (sleep) => !this.#sleeps.isLeftOut(sleep, now),
    );
    const sleeps = new Set(arrived.filter((sleep) => !(this.#sleeps.mayBeLeftOut(sleep, now) && isBesideLater(sleep))));
    const calls = new Set(this.#sleeps.waiting);
    // Another call or sleep could be meant, which makes a match less certain.
    const isAmbiguous = calls.size > 1 || sleeps.size > 1 || arrived.some(isBesideLater);
    const matches: SleepMatch[] = [];
    const pair = (someSleeps: readonly StoredSleep[], someCalls: readonly SleepCall[]): void => {
      // If calls are too few, the function has left sleeps out.
      let surplus = someSleeps.length - someCalls.length;
      const wanted = someSleeps.filter((sleep) => !(this.#sleeps.mayBeLeftOut(sleep, now) && surplus-- > 0));
      const fits = (call: SleepCall, sleep: StoredSleep): boolean => this.#mayGuess(call, sleep, now, isAmbiguous);
      for (const [call, sleep] of inOrder(wanted, new Set(someCalls), fits)) {
        calls.delete(call);
        sleeps.delete(sleep);
        matches.push(this.#matchOf(call, sleep, now, isAmbiguous));
      }
    };
    const unclaimed = [...calls].filter((call) => !this.#sleeps.hasSleepAhead(call));
    const groups = groupsOf([...sleeps, ...unclaimed]);
    const callsByGroup = groupBy(unclaimed, (call) => groups.get(call));
    for (const [group, similar] of groupBy([...sleeps], (sleep) => groups.get(sleep)))
      pair(similar, callsByGroup.get(group) ?? []);
    pair(
      [...sleeps],
      unclaimed.filter((call) => calls.has(call)),
    );
    pair([...sleeps], [...calls]);
    return matches;
  }

  /** Whether a call may get a sleep that has another duration and another deadline. */
  #mayGuess(call: SleepCall, sleep: StoredSleep, now: number, isAmbiguous: boolean): boolean {
    // Safe even if wrong: a wrong call would not ask for the followers, so the run would be held.
    if (this.#sleeps.isNeeded(sleep)) return true;
    if (this.#sleeps.isPast(call, sleep, now) || this.#sleeps.isLeftOut(sleep, now) || this.#sleeps.hasSleepAhead(call))
      return false;
    if (call.deadline === null && isElapsed(sleep.entry, now)) return false;
    // The function is past the steps that followed the sleep, so a deploy may have removed it.
    if (sleep.entry.next !== undefined && call.reached > sleep.entry.order! && !this.#mayHaveWon(sleep)) return false;
    // A guess must last as long as the call asks for, but an ended sleep cannot be extended.
    const { guessedFrom } = this.#matchOf(call, sleep, now, isAmbiguous);
    return sleep.entry.order === undefined || guessedFrom === null || guessedFrom + call.ms <= now;
  }

  /** A parallel call has ended later. If it has lost a race, it leads to the same steps. */
  #mayHaveWon({ entry: sleep }: StoredSleep): boolean {
    // After a crash, a step counts from its repetition, and only `next` shows that it began before.
    const earlier = this.#sleeps.entries.filter(([, { order = Infinity }]) => order < sleep.order!);
    const begun = new Set(earlier.flatMap(([, { next = [] }]) => next));
    return this.#sleeps.entries.some(
      ([name, { order = 0, at = Infinity }]) => order > sleep.order! && (at < sleep.end! || begun.has(name)),
    );
  }

  /** Builds the match, and decides whether it is a guess: see `SleepMatch.guessedFrom`. */
  #matchOf(call: SleepCall, sleep: StoredSleep, now: number, isAmbiguous: boolean): SleepMatch {
    const match = { call, storedAs: sleep.name };
    const isOver = isElapsed(sleep.entry, now);
    const isFar = !isSimilar(call, sleep) && !(isOver && call.ms === 0);
    const isDoubtful = call.deadline === null || ((isFar || isAmbiguous) && !this.#sleeps.isNeeded(sleep));
    if (!isDoubtful || isSame(call, sleep)) return { ...match, guessedFrom: null };
    // The function may have left the stored sleep out, and the call may be the sleep after it.
    return { ...match, guessedFrom: (isFar && isOver) || sharesDeadline(call, sleep) ? call.from : sleep.from };
  }
}

/** Gives each sleep the first call that fits, and deletes that from `calls`. */
function inOrder(
  sleeps: readonly StoredSleep[],
  calls: Set<SleepCall>,
  fits: (call: SleepCall, sleep: StoredSleep) => boolean,
): (readonly [SleepCall, StoredSleep])[] {
  return sleeps.flatMap((sleep) => {
    for (const call of calls) if (fits(call, sleep) && calls.delete(call)) return [[call, sleep] as const];
    return [];
  });
}

/** Whether one sleep with jitter, or with a deadline on another clock, may have both times. */
function isSimilar(a: SleepTime, b: SleepTime): boolean {
  return Math.abs(a.ms - b.ms) <= Math.min(a.ms, b.ms) + JITTER_MS || deadlineGap(a, b) <= JITTER_MS;
}

/** Whether the deadlines are closer than the durations, as for `sleep(due - Date.now())`. */
function sharesDeadline(a: SleepTime, b: SleepTime): boolean {
  return deadlineGap(a, b) < Math.abs(a.ms - b.ms);
}

/** Splits times into groups of similar durations. Returns the number of each time's group. */
function groupsOf(times: readonly SleepTime[]): ReadonlyMap<SleepTime, number> {
  const groups = new Map<SleepTime, number>();
  let [group, lastMs] = [0, 0];
  for (const time of times.toSorted((a, b) => a.ms - b.ms)) {
    if (time.ms > GROUP_RATIO * lastMs) group++;
    groups.set(time, group);
    lastMs = time.ms;
  }
  return groups;
}
