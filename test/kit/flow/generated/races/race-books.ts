/**
 * RaceBooks has what the functions of one run have seen and done, and finds the wrong effects among
 * that. It knows no journal.
 */
import type { CallNode } from './race-programs.ts';

/** A process that executes flows. */
export interface Worker {
  readonly hasReleasedKit: boolean;
  /** Time of its crash, or at which it began to close. */
  endedAt: number;
}

/** One call of the function of a flow has seen a branch win a race. */
export interface Decision {
  readonly winner: number;
  readonly at: number;
  readonly worker: Worker;
  /** The kit may have dropped the function during the promise that has ended the race. */
  readonly isTentative: boolean;
  /** The same call of the function has begun a step since. */
  hasEffect: boolean;
}

/** Time in which a process stores the results that its functions have got. */
const STORE_MS = 2000;

export class RaceBooks {
  readonly faults = new Set<string>();
  /** Added calls whose place the run has passed with code that lacks them. */
  readonly passed = new Set<string>();
  /** A released kit has skipped an added call that the run was not past: a known defect. */
  isSkippedByRelease = false;
  /** Calls whose result a function has got. */
  readonly #results = new Set<string>();
  /** No call of the first version has ended since a step that a later version removes. */
  endsWithRemovedStep = false;
  readonly #decisions = new Map<string, Decision[]>();
  /** Effect → idempotency key. */
  readonly #keys = new Map<string, string>();
  /** Sleep → time of its first call. */
  readonly #sleeps = new Map<string, number>();

  /** A provider has got a request. It ignores a repeated key. */
  book(effect: string, key: string): void {
    if ((this.#keys.get(effect) ?? key) !== key) this.faults.add(`${effect} is booked twice`);
    this.#keys.set(effect, key);
  }

  isBooked(effect: string): boolean {
    return this.#keys.has(effect);
  }

  noteResult({ id, since, until }: CallNode): void {
    if (!this.#results.has(id) && since === undefined) this.endsWithRemovedStep = until !== undefined;
    this.#results.add(id);
  }

  decide(race: string, decision: Decision): void {
    this.#decisions.set(race, [...(this.#decisions.get(race) ?? []), decision]);
  }

  pay(race: string, branch: number, key: string): void {
    const winner = this.#winnerOf(race) ?? branch;
    if (winner !== branch) this.faults.add(`branch ${branch} of ${race} is paid, but branch ${winner} has won`);
    this.book(`payment of ${race}`, key);
  }

  /** Returns the time at which any function first called the sleep. */
  beginSleep(sleep: string, now: number): number {
    if (!this.#sleeps.has(sleep)) this.#sleeps.set(sleep, now);
    return this.#sleeps.get(sleep)!;
  }

  /** A crash may take back a decision, but only if it comes at once, and before any effect. */
  #winnerOf(race: string): number | undefined {
    const isFinal = ({ at, worker, isTentative, hasEffect }: Decision): boolean =>
      hasEffect || (!isTentative && at + STORE_MS < worker.endedAt);
    return this.#decisions.get(race)?.find(isFinal)?.winner;
  }
}
