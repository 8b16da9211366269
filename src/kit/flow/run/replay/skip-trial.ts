/**
 * SkipTrial chooses the added call that a replay skips, and notices if it has chosen the wrong one.
 *
 * Suppose that two branches stand still, and one or both at a call with `added: 'skip'`. The
 * journal does not know the branches, so the replay tries to skip one call. A call of the journal
 * proves that right. If only an unknown call follows, the run had not come so far. The replay then
 * starts again, and skips that call only as a last resort. Exact runs make no such trials.
 */

export class SkipTrial {
  readonly #wrong: readonly string[];
  /** Calls of one branch that were skipped since the function's last call of the journal. */
  #skipped: string[] = [];
  /** Skips since that call for which the journal had no evidence. */
  #tentative: string[] = [];
  #refuted: readonly string[] = [];
  /** Calls that were waiting at the last skip. They lie in other branches. */
  #beside: ReadonlySet<string> = new Set();
  #hadChoice = false;
  /** The function has not been quiet since the last skip. */
  #isReacting = false;

  /** `wrong`: the wrong choices of earlier replays. */
  constructor(wrong: readonly string[]) {
    this.#wrong = wrong;
  }

  /** Skips that must be taken back unless they are proved. Nothing may act on them until then. */
  get tentative(): readonly string[] {
    return this.#tentative;
  }

  /** Skips that an unknown call has followed at once, and no call of the journal since. */
  get refuted(): readonly string[] {
    return this.#refuted;
  }

  isWrong(name: string): boolean {
    return this.#wrong.includes(name);
  }

  /**
   * Returns the call to skip, out of `calls`. `waiting`: the names of all deferred calls.
   * `canGuess`: the replay could give a result out of order instead.
   */
  choose<Call extends { readonly name: string }>(
    calls: readonly Call[],
    waiting: Iterable<string>,
    { canGuess, hasEvidence }: { readonly canGuess: boolean; readonly hasEvidence: boolean },
  ): Call {
    let call = this.#skipped.length === 0 ? undefined : calls.find(({ name }) => !this.#beside.has(name));
    if (call === undefined) {
      call = calls.find(({ name }) => !this.isWrong(name)) ?? calls[0]!;
      this.#skipped = [];
      this.#hadChoice = calls.length > 1 || canGuess;
    }
    this.#skipped.push(call.name);
    if (canGuess && !hasEvidence) this.#tentative.push(call.name);
    this.#beside = new Set(waiting);
    this.#isReacting = true;
    return call;
  }

  /** The function has made a call of the journal, so the run is past the skipped calls. */
  proved(): void {
    this.#skipped = [];
    this.#tentative = [];
    this.#refuted = [];
  }

  /** The function is quiet. `newCalls`: its unknown calls without `added`. */
  quiet(newCalls: () => readonly string[]): void {
    const isOpen = this.#isReacting && this.#hadChoice;
    this.#isReacting = false;
    if (isOpen && newCalls().some((name) => !this.#beside.has(name)))
      this.#refuted = this.#skipped.filter((name) => !this.isWrong(name));
  }
}
