/**
 * SkipTrial chooses the added call that a replay skips, and notices if it has chosen the wrong one.
 *
 * Suppose that two branches stand still, and one or both at a call with `added: 'skip'`. The
 * journal does not know the branches, so the replay tries to skip one call. A call of the journal
 * proves that right. If only an unknown call follows, the run had not come so far. The replay then
 * starts again, and skips that call only as a last resort. If a skip stays without any proof, the
 * next replay guesses first, like earlier releases.
 */
import type { FailedTrials } from '../replay/replay.ts';

/** Time in which the proof of a tentative skip must come. A later call is that of a slow branch. */
const PROOF_MS = 1000;

interface SkipFacts {
  readonly now: number;
  /** Names of all deferred calls. */
  readonly waiting: readonly string[];
  /** Calls for which a stored result waits. Empty if no guess could give a result instead. */
  readonly blockers: readonly string[];
}

export class SkipTrial {
  readonly #earlier: FailedTrials;
  /** Calls of one branch that were skipped since the function's last call of the journal. */
  #skipped: string[] = [];
  /** A guess might have made one of the skips needless. */
  #isTentative = false;
  /** Skips that only an unknown call has followed. */
  #refuted: readonly string[] = [];
  /** Calls that were waiting at the last skip. They lie in other branches. */
  #beside: ReadonlySet<string> = new Set();
  #last: SkipFacts | null = null;
  /** A call of the journal has come too late to prove the tentative skips. */
  #isLate = false;
  #hadChoice = false;
  /** The function has not been quiet since the last skip. */
  #isReacting = false;

  constructor(earlier: FailedTrials) {
    this.#earlier = earlier;
  }

  /** Skips must be taken back unless they are proved. Nothing may act on them until then. */
  get isTentative(): boolean {
    return this.#isTentative;
  }

  /** Whether this call may be skipped before the replay has guessed. */
  mayTry(name: string): boolean {
    return this.#earlier.guessesFirst !== true && !this.#isWrong(name);
  }

  /** Returns null unless the trial has failed. `isOver`: no further call can be skipped. */
  failure(isOver: boolean): FailedTrials | null {
    if (this.#refuted.length > 0) return { wrongSkips: [...(this.#earlier.wrongSkips ?? []), ...this.#refuted] };
    return this.#isTentative && (isOver || this.#isLate) ? { guessesFirst: true } : null;
  }

  #isWrong(name: string): boolean {
    return this.#earlier.wrongSkips?.includes(name) === true;
  }

  /** Returns the call to skip. */
  choose<Call extends { readonly name: string }>(calls: readonly Call[], facts: SkipFacts): Call {
    const canGuess = facts.blockers.length > 0;
    let call = this.#skipped.length === 0 ? undefined : calls.find(({ name }) => !this.#beside.has(name));
    if (call === undefined) {
      call = calls.find(({ name }) => !this.#isWrong(name)) ?? calls[0]!;
      this.#skipped = [];
      this.#hadChoice = calls.length > 1 || canGuess;
    }
    this.#skipped.push(call.name);
    // A skipped call would win its race, and the calls behind that race follow any winner.
    if (canGuess) this.#isTentative = true;
    this.#last = facts;
    this.#beside = new Set(facts.waiting);
    this.#isReacting = true;
    return call;
  }

  /** The function has made a call of the journal. Only a missing call proves a tentative skip. */
  found(name: string, now: number): void {
    if (this.#last === null) return;
    this.#skipped = [];
    if (!this.#isTentative) this.#refuted = [];
    else if (now - this.#last.now > PROOF_MS) this.#isLate = true;
    else if (!this.#isLate && this.#last.blockers.includes(name)) [this.#isTentative, this.#refuted] = [false, []];
  }

  /** The function is quiet. `newCalls`: its unknown calls without `added`. */
  quiet(newCalls: () => readonly string[]): void {
    const isOpen = this.#isReacting && this.#hadChoice;
    this.#isReacting = false;
    if (isOpen && newCalls().some((name) => !this.#beside.has(name)))
      this.#refuted = this.#skipped.filter((name) => !this.#isWrong(name));
  }
}
