/**
 * Work that can be interrupted. A long command is a generator that yields after each step of about
 * a millisecond, so its driver can send heartbeats in between. The result never depends on where
 * the steps end.
 */

/** Computation that yields between its steps. The store must not change in between. */
export type Sliced<T> = Generator<void, T, void>;

/** The unit of work is the visit of one key in the index, about 60 ns. */
export const STEP_WORK = 16_384;
const WORK_OF_RECORD = 48;
const BYTES_OF_WORK = 32;

/** Items that are sorted in one step. */
const RUN_LENGTH = 512;
const WORK_OF_COMPARISON = 2;

/** Work of reading, writing or erasing one record. */
export function workOfRecord(bytes: number): number {
  return WORK_OF_RECORD + Math.floor(bytes / BYTES_OF_WORK);
}

/** Runs all steps at once. */
export function finish<T>(sliced: Sliced<T>): T {
  for (;;) {
    const step = sliced.next();
    if (step.done === true) return step.value;
  }
}

/** Calls `visit` for the parts of [low, high), of which each is one step if an item is one unit. */
export function* inParts(low: number, high: number, visit: (from: number, to: number) => void): Sliced<void> {
  for (let from = low; from < high; from += STEP_WORK) {
    if (from > low) yield;
    visit(from, Math.min(high, from + STEP_WORK));
  }
}

/** Returns a computation that has its result already. */
// oxlint-disable-next-line require-yield
export function* atOnce<T>(result: T): Sliced<T> {
  return result;
}

/** WorkMeter counts the work of a store, and tells where a step ends. It is no replicated state. */
export class WorkMeter {
  total = 0;
  readonly #stepWork: number;
  #stepEnd: number;

  constructor(stepWork = STEP_WORK) {
    this.#stepWork = stepWork;
    this.#stepEnd = stepWork;
  }

  beginStep(): void {
    this.#stepEnd = this.total + this.#stepWork;
  }

  /** Counts work. Returns true if the caller must yield; the next step has begun then. */
  endsStep(work = 0): boolean {
    this.total += work;
    if (this.total < this.#stepEnd) return false;
    this.beginStep();
    return true;
  }

  /** Calls `visit` for each item, until it returns false. Returns false in that case. */
  *each<T>(items: Iterable<T>, visit: (item: T) => boolean | void): Sliced<boolean> {
    for (const item of items) {
      if (visit(item) === false) return false;
      if (this.endsStep(1)) yield;
    }
    return true;
  }
}

/** Sorter is a stable merge sort in steps that keeps only the first `limit` items. */
export class Sorter<T> {
  readonly #meter: WorkMeter;
  readonly #compare: (a: T, b: T) => number;
  readonly #limit: number;
  /** Sorted runs, earlier items first. Two runs of one level are merged, as in a binary counter. */
  readonly #runs: { readonly items: T[]; readonly level: number }[] = [];

  constructor(meter: WorkMeter, compare: (a: T, b: T) => number, limit = Number.POSITIVE_INFINITY) {
    this.#meter = meter;
    this.#compare = compare;
    this.#limit = limit;
  }

  /** Adds items whose comparison is cheap, and returns the result. */
  *sort(items: Iterable<T>): Sliced<T[]> {
    let run: T[] = [];
    for (const item of items) {
      if (run.push(item) < RUN_LENGTH) continue;
      yield* this.add(run);
      run = [];
    }
    yield* this.add(run);
    return yield* this.result();
  }

  /** Adds a few items, which are sorted in one step. Takes over the array. */
  *add(run: T[]): Sliced<void> {
    if (this.#meter.endsStep(WORK_OF_COMPARISON * run.length * Math.ceil(Math.log2(run.length + 1)))) yield;
    let items = run.sort(this.#compare);
    if (items.length > this.#limit) items.length = this.#limit;
    let level = 0;
    for (; this.#runs.at(-1)?.level === level; level++) items = yield* this.#merge(this.#runs.pop()!.items, items);
    this.#runs.push({ items, level });
  }

  *result(): Sliced<T[]> {
    let items = this.#runs.pop()?.items ?? [];
    while (this.#runs.length > 0) items = yield* this.#merge(this.#runs.pop()!.items, items);
    return items;
  }

  *#merge(earlier: readonly T[], later: readonly T[]): Sliced<T[]> {
    const merged: T[] = [];
    const length = Math.min(earlier.length + later.length, this.#limit);
    for (let a = 0, b = 0; merged.length < length;) {
      const isLater = a === earlier.length || (b < later.length && this.#compare(later[b]!, earlier[a]!) < 0);
      merged.push(isLater ? later[b++]! : earlier[a++]!);
      if (this.#meter.endsStep(WORK_OF_COMPARISON)) yield;
    }
    return merged;
  }
}
