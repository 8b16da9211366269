/**
 * WaitRaces decides which open wait may take a message. A wait that has lost a `Promise.race` stays
 * open, and no promise shows that the function has abandoned it. So the order of calls and results
 * decides, which a replay repeats:
 *
 * 1. Of several waits for a message, the wait that the function has awaited last gets the message.
 * 2. A wait is outrun if another wait that was awaited together with it has ended. An outrun wait
 *    takes no message while a step runs: the function may ask for the message again after the step.
 * 3. If the function has asked again once, its outrun waits for that message also leave it alone
 *    while a wait that is not outrun is open.
 *
 * An outrun wait may belong to a `Promise.all`. So the rules only delay its message.
 */

interface OpenWait {
  /** Null for a sleep. */
  readonly message: string | null;
  /** Number of results that the function had got when it awaited the wait last. */
  round: number;
  isOutrun: boolean;
}

export class WaitRaces {
  /** By name, in the order in which they have begun. */
  readonly #waits = new Map<string, OpenWait>();
  /** Messages for which the function has asked again beside an outrun wait. */
  readonly #raced = new Set<string>();
  #round = 0;

  begin(name: string, message: string | null): void {
    if (message !== null && this.#waitsFor(message).some(([, { isOutrun }]) => isOutrun)) this.#raced.add(message);
    this.#waits.set(name, { message, round: this.#round, isOutrun: false });
  }

  /** The function awaits a wait, for the first time or again. Returns whether it was outrun. */
  awaited(name: string): boolean {
    const wait = this.#waits.get(name);
    if (wait === undefined) return false;
    const { isOutrun } = wait;
    wait.round = this.#round;
    wait.isOutrun = false;
    return isOutrun;
  }

  /**
   * The function gets the result of a step or wait. Called after the turn of the result has been
   * awaited: `Promise.race` reaches `awaited` only in a microtask.
   */
  ended(name: string): void {
    this.#round++;
    const ended = this.#waits.get(name);
    if (ended === undefined) return;
    this.#waits.delete(name);
    for (const wait of this.#waits.values()) {
      // Waits for the same message do not race each other: each of them wants one.
      if (wait.round === ended.round && (wait.message === null || wait.message !== ended.message)) wait.isOutrun = true;
    }
  }

  isOutrun(name: string): boolean {
    return this.#waits.get(name)?.isOutrun === true;
  }

  /** Returns the wait that may take this message now, or null. */
  receiver(message: string, hasOpenStep: boolean): string | null {
    const waits = this.#waitsFor(message).toSorted(([, a], [, b]) => b.round - a.round);
    const current = waits.find(([, { isOutrun }]) => !isOutrun);
    if (current !== undefined) return current[0];
    const mayAskAgain =
      hasOpenStep || (this.#raced.has(message) && [...this.#waits.values()].some(({ isOutrun }) => !isOutrun));
    return mayAskAgain ? null : (waits[0]?.[0] ?? null);
  }

  #waitsFor(message: string): [name: string, wait: OpenWait][] {
    return [...this.#waits].filter(([, wait]) => wait.message === message);
  }
}
