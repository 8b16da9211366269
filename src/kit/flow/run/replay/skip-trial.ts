/**
 * SkipTrial chooses the added call that a replay skips, and notices if it has chosen the wrong one.
 *
 * Suppose that two branches stand at a call with `added: 'skip'`, and the run is past only one of
 * them. The journal does not know the branches, so the replay tries one. If that branch goes on
 * with a call that is not in the journal, the run had not come so far. The replay then starts
 * again, and tries this branch last. An exact run is held instead.
 */

export class SkipTrial {
  readonly #triedLast: readonly string[];
  /** Calls of one branch that were skipped since the function's last call of the journal. */
  #skipped: string[] = [];
  /** Calls that were waiting at the last skip. They lie in other branches. */
  #beside: ReadonlySet<string> = new Set();
  #hadChoice = false;
  /** The function has not been quiet since the last skip. */
  #isReacting = false;

  /** `triedLast`: the wrong choices of earlier replays. */
  constructor(triedLast: readonly string[]) {
    this.#triedLast = triedLast;
  }

  /** Returns the call to skip, out of `calls`. `waiting`: the names of all deferred calls. */
  choose<Call extends { readonly name: string }>(calls: readonly Call[], waiting: Iterable<string>): Call {
    let call = this.#skipped.length === 0 ? undefined : calls.find(({ name }) => !this.#beside.has(name));
    if (call === undefined) {
      call = calls.find(({ name }) => !this.#triedLast.includes(name)) ?? calls[0]!;
      this.#skipped = [];
      this.#hadChoice = calls.length > 1;
    }
    this.#skipped.push(call.name);
    this.#beside = new Set(waiting);
    this.#isReacting = true;
    return call;
  }

  /** The function has made a call of the journal, so the run is past the skipped calls. */
  proved(): void {
    this.#skipped = [];
  }

  /** The function is quiet. Returns the wrong skips. `newCalls`: unknown calls without `added`. */
  judge(newCalls: () => readonly string[]): readonly string[] {
    const isOpen = this.#isReacting && this.#hadChoice;
    this.#isReacting = false;
    if (!isOpen || newCalls().every((name) => this.#beside.has(name))) return [];
    return this.#skipped.filter((name) => !this.#triedLast.includes(name));
  }
}
