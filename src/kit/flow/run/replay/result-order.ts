/**
 * ResultOrder hands results to the function of a flow one at a time, and in a replay in the order
 * that the journal has stored.
 *
 * Suppose that a flow races the steps `a` and `b`, and `b` has won before a crash. In the replay
 * both results are available at once. If each were returned when asked for, `a` would win, and the
 * run would take another path than the one that has had effects.
 *
 * So the function gets one result, and reacts to it before it gets the next one. It has reacted
 * when it begins a step or a wait, or when the event loop has run all its microtasks ("quiet").
 * Stored results come before new ones. Only an optional result, or `isChanged`, breaks the order.
 */
import type { JournalEntry } from '../../records.ts';
import type { Journal } from '../journal.ts';

interface StoredResult {
  readonly name: string;
  readonly order: number;
  /** Number of steps and waits that the function had begun when it first got the result. */
  readonly begun: number;
  /** The function may ask for the result at another time, or not at all. */
  readonly isOptional: boolean;
  /** See `JournalEntry.givenAfter`. */
  readonly givenAfter?: number | undefined;
}

export class ResultOrder {
  /** Results of the journal that the function has not got yet, in their order. */
  readonly #stored: StoredResult[];
  /** Results that the function waits for, and that are available. */
  readonly #available = new Map<string, () => void>();
  #begun = 0;
  /** Highest order of the stored results that the function has got, without optional results. */
  #reached = 0;
  /** Highest order of the results that `giveOptional` has overtaken. */
  #overtaken = 0;
  /** `begun` when the function got its last result. */
  #begunBefore = -1;
  /** True if the event loop has run all microtasks since the last result. */
  #isQuiet = false;
  /**
   * The code may have changed, so the stored order may be impossible. A quiet function then gets an
   * available result even if it has not asked for an earlier one.
   */
  isChanged: boolean;
  /**
   * The function reads `run.now()`, which each result advances. So it gets a result only when no
   * microtask can still read the time of the last one.
   */
  isStrict = false;
  /** Order of the last position whose result the function may get so far. See StoredSleeps. */
  limit = Infinity;
  /** New result that has come ahead of stored results, as long as the function reacts to it. */
  #earlyResult: string | null = null;

  /** `entries`: in the order of their results. */
  constructor(entries: readonly (readonly [name: string, entry: JournalEntry])[]) {
    const results = entries.filter(([, { order }]) => order !== undefined);
    this.#stored = results.map(([name, { order = 0, begun = 0, isOptional = false, givenAfter }]) => ({
      name,
      order,
      begun,
      isOptional,
      givenAfter,
    }));
    // Older versions do not mark the results that a replay never asks for.
    this.isChanged = results.some(([, { isOptional }]) => isOptional === undefined);
  }

  /** The function has got all results of the journal that are not optional. */
  get isComplete(): boolean {
    return this.#stored.every(({ isOptional }) => isOptional);
  }

  /**
   * The function has got a result from `giveOptional`, but not yet those that it has overtaken.
   * The cause may be a slow branch instead of changed code, so the journal decides meanwhile: its
   * results keep their order, and its open waits stay open.
   */
  get isAhead(): boolean {
    return this.#reached < this.#overtaken;
  }

  /** A result waits for its turn. */
  get hasAvailable(): boolean {
    return this.#available.size > 0;
  }

  /** The result of `name` is new, and may come before the results of the journal. */
  insert(name: string): void {
    if (!this.isComplete) this.#stored.unshift({ name, order: 0, begun: 0, isOptional: true });
  }

  /** Number of steps and waits that the function has begun. */
  get begun(): number {
    return this.#begun;
  }

  /** Fields for the entry of an added call that the function needs to continue its replay. */
  get earlyFields(): Pick<JournalEntry, 'givenAfter'> {
    return this.isComplete ? {} : { givenAfter: this.#reached };
  }

  /** The function makes a call. If an early result has led to it, later replays need that too. */
  markEarlyResult(journal: Pick<Journal, 'entries' | 'set'>): void {
    if (this.#earlyResult === null) return;
    const entry = journal.entries.get(this.#earlyResult);
    if (entry?.order !== undefined && entry.givenAfter === undefined)
      journal.set(this.#earlyResult, { ...entry, ...this.earlyFields });
  }

  begin(): void {
    this.#begun++;
    this.#isQuiet = false;
  }

  /** Calls `give` when the function may get the result of `name`. */
  turn(name: string, give: () => void): void {
    this.#available.set(name, give);
    this.#advance();
  }

  /** The function has gone on without this result, so no other result waits for it. */
  pass(name: string): void {
    const index = this.#stored.findIndex((stored) => stored.name === name);
    if (index !== -1) this.#stored[index] = { ...this.#stored[index]!, isOptional: true };
  }

  /** The event loop has run all microtasks. Returns whether the function got a result. */
  quiet(): boolean {
    this.#isQuiet = true;
    this.#earlyResult = null;
    return this.#advance();
  }

  /**
   * Gives the function an optional result that waits behind a result beyond `limit`. Returns
   * whether there was such a result.
   *
   * Suppose that a deadline has lost its race, and has elapsed during a later sleep. Then a deploy
   * adds a step before that sleep. The step's result is stored after that of the deadline, which
   * waits until the function asks for the sleep. But the function needs the step's result first.
   *
   * A result overtakes only results that it also preceded when it was new, and only if the
   * function then went on at once. A function that waited may have seen the other results first.
   */
  giveOptional(): boolean {
    const available = this.#stored.filter(({ name }) => this.#available.has(name));
    const optional = available.find(({ isOptional }) => isOptional);
    const next = this.#stored.find(({ isOptional }) => !isOptional);
    if (optional?.givenAfter === undefined || next === undefined || optional.givenAfter >= next.order) return false;
    this.#overtaken = Math.max(this.#overtaken, available[available.indexOf(optional) - 1]?.order ?? 0);
    this.#stored.splice(this.#stored.indexOf(optional), 1);
    this.#give(optional.name);
    return true;
  }

  #advance(): boolean {
    const next = this.#next();
    if (next !== null) this.#give(next);
    return next !== null;
  }

  #give(name: string): void {
    this.#isQuiet = false;
    this.#begunBefore = this.#begun;
    const give = this.#available.get(name)!;
    this.#available.delete(name);
    give();
  }

  /** Returns the name of the result that the function may get now, or null. */
  #next(): string | null {
    const index = this.#stored.findIndex(({ name }) => this.#available.has(name));
    const stored = this.#stored[index];
    const hasReacted = this.#begun > this.#begunBefore;
    // Stored results come first. Each is due when the function has begun as many calls as it had
    // the first time, or else when the function is quiet.
    const first = this.#stored.findIndex(({ isOptional }) => !isOptional);
    const isNext = stored === undefined ? first === -1 : stored.isOptional || index === first;
    const isExpected = isNext && (stored === undefined || stored.begun <= this.#begun);
    if (!this.#isQuiet && (this.isStrict || !(hasReacted && isExpected))) return null;
    if (this.isAhead ? index > first : !isNext && !this.isChanged) return null;
    if (stored === undefined) return this.#available.keys().next().value ?? null;
    if (!stored.isOptional && stored.order > this.limit) return null;
    this.#stored.splice(index, 1);
    if (!stored.isOptional) this.#reached = Math.max(this.#reached, stored.order);
    this.#earlyResult = stored.order === 0 && !this.isComplete ? stored.name : null;
    return stored.name;
  }
}
