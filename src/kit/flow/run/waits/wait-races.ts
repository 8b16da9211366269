/**
 * WaitRaces decides which open wait may take a message.
 *
 * JavaScript does not cancel the loser of a `Promise.race`. Suppose that a flow races
 * `run.waitFor('paid')` against a sleep, sends a reminder when the sleep wins, and waits for `paid`
 * again. The first wait is still open. If it took the message, nothing would see its result, and
 * the second wait would never end. So:
 *
 * 1. A wait that has lost a race is "abandoned", and takes no message until the function uses it
 *    again. call-promise.ts finds that out.
 * 2. Of several waits for a message, the wait that the function has used last gets the message.
 *
 * If a race has other promises than those of steps and waits, its end is not visible. So a new
 * wait is a mistake while a wait of an earlier round is open for its message, or has taken the
 * message without a reaction of the function: see `maySwallow`.
 *
 * A wait is "outrun" if another wait that was used together with it has ended. It may have lost a
 * race, or the flow may still want its result in a parallel branch. For the waits that an earlier
 * release has stored alongside an outrun wait, these rules only delay its message:
 *
 * 3. If both waits were wrapped in the same way, the outrun wait takes no message while a step
 *    runs. The function may ask for the message again after the step.
 * 4. If the function has asked again once, all its outrun waits for that message leave it alone
 *    while a step runs, or a wait that is not outrun is open.
 */
import type { CallPromise } from '../calls/call-promise.ts';

export type WaitPromise = Pick<CallPromise<unknown>, 'lastUse' | 'isAbandoned' | 'isInAll' | 'isGathered'>;

interface OpenWait {
  /** Null for a sleep. */
  readonly message: string | null;
  /** Null until the function uses the wait. */
  promise: WaitPromise | null;
  /** Number of results that the function had got when it used the wait last. */
  round: number;
  /** `alike`: rule 3. */
  outrunBy: 'alike' | 'other' | null;
}

export class WaitRaces {
  /** By name, in the order in which they have begun. */
  readonly #waits = new Map<string, OpenWait>();
  /** Messages for which the function has asked again beside an outrun wait. */
  readonly #raced = new Set<string>();
  #round = 0;
  /** Wait of an earlier round that has just taken a message, until the function reacts. */
  #lastTaken: { readonly name: string; readonly message: string } | null = null;
  /** Name of a wait → its message, to which the function has not reacted before its next result. */
  readonly #unseen = new Map<string, string>();

  /** Whether a wait that may have lost a race can take this message, or has taken it. */
  maySwallow(message: string): boolean {
    return (
      [...this.#unseen.values()].includes(message) || this.#waitsFor(message).some(([, wait]) => this.#isLeft(wait))
    );
  }

  /** Messages that a wait of an earlier round has taken, without a reaction of the function. */
  get unseenMessages(): ReadonlySet<string> {
    return new Set(this.#unseen.values());
  }

  /** The function has gone on since it used the wait, and does not gather its result. */
  #isLeft({ promise, round }: OpenWait): boolean {
    return promise !== null && round < this.#round && !promise.isGathered && !promise.isInAll;
  }

  /** The function makes a call, and so has reacted to its last result. */
  reacted(): void {
    this.#lastTaken = null;
  }

  begin(name: string, message: string | null): void {
    if (message !== null && this.#waitsFor(message).some(([, wait]) => !isCurrent(wait))) this.#raced.add(message);
    this.#waits.set(name, { message, promise: null, round: this.#round, outrunBy: null });
  }

  /** A sleep has turned out to be another sleep of the journal. */
  rename(name: string, stored: string): void {
    this.#waits.set(stored, this.#waits.get(name)!);
    this.#waits.delete(name);
  }

  /** The wait will never end. */
  drop(name: string): void {
    this.#waits.delete(name);
  }

  /** The function uses a wait, for the first time or again. */
  used(name: string, promise: WaitPromise): void {
    const wait = this.#waits.get(name);
    this.#unseen.delete(name);
    if (wait !== undefined) this.#waits.set(name, { ...wait, promise, round: this.#round, outrunBy: null });
  }

  /** The function gets the result of a step or wait. */
  ended(name: string, hasMessage = false): void {
    const ended = this.#waits.get(name);
    if (this.#lastTaken !== null) this.#unseen.set(this.#lastTaken.name, this.#lastTaken.message);
    this.#lastTaken =
      hasMessage && ended !== undefined && this.#isLeft(ended) ? { name, message: ended.message! } : null;
    this.#round++;
    if (ended === undefined) return;
    this.#waits.delete(name);
    const use = ended.promise?.lastUse;
    for (const wait of this.#waits.values()) {
      // Waits for the same message do not race each other: each of them wants one.
      if (wait.round !== ended.round || (wait.message !== null && wait.message === ended.message)) continue;
      if (wait.promise?.isInAll === true) continue;
      const isAlike = use !== undefined && use !== 'member' && use === wait.promise?.lastUse;
      wait.outrunBy = isAlike ? 'alike' : (wait.outrunBy ?? 'other');
    }
  }

  isUsed(name: string): boolean {
    return (this.#waits.get(name)?.promise ?? null) !== null;
  }

  isAbandoned(name: string): boolean {
    return this.#waits.get(name)?.promise?.isAbandoned === true;
  }

  /** Returns the wait that may take this message now, or null. */
  receiver(message: string, hasOpenStep: boolean): string | null {
    const waits = this.#waitsFor(message).toSorted(([, a], [, b]) => b.round - a.round);
    const [name, wait] = waits.find(([, each]) => isCurrent(each)) ?? waits[0] ?? [];
    if (name === undefined || wait === undefined) return null;
    if (isCurrent(wait)) return name;
    const mayAskAgain = this.#raced.has(message)
      ? hasOpenStep || [...this.#waits.values()].some(isCurrent)
      : hasOpenStep && wait.outrunBy === 'alike';
    return mayAskAgain ? null : name;
  }

  /** Without the abandoned waits. */
  #waitsFor(message: string): [name: string, wait: OpenWait][] {
    return [...this.#waits].filter(([name, wait]) => wait.message === message && !this.isAbandoned(name));
  }
}

function isCurrent({ outrunBy, promise }: OpenWait): boolean {
  return outrunBy === null && promise?.isAbandoned !== true;
}
