/**
 * OverlappingReads notices a function that loses one of its own changes.
 *
 * An order has two lines of one item, and `Promise.all` takes each from the stock. Both branches
 * read 10, and both put 9. That always causes a warning. If the puts are numbers, the function also
 * runs again, and the reads of that key then take turns, so the second branch reads 9. Other values
 * only get the warning, because a program may mean to put the same object twice.
 */
import type { ClientEnvironment } from '../../base/environment.ts';
import { warn } from '../../base/warning.ts';
import type { Stopwatch } from './function-clock.ts';

/** Time for which a branch may work between its read and its put, without another read. */
const TURN_MS = 5;

let hasWarned = false;

/** Keys whose reads take turns in the next attempts of a call. */
export interface OrderedKeys {
  /** `all`: a second attempt has lost a change too, perhaps of a key that each attempt creates. */
  orderedKeys: ReadonlySet<string> | 'all' | null;
}

interface KeyUse {
  openReads: number;
  /** Puts since two reads have overlapped; null if none have. */
  puts: unknown[] | null;
  /** Resolves when the next read may begin. */
  turn: Promise<void> | undefined;
  endTurn: (() => void) | undefined;
}

export class OverlappingReads {
  /** The attempt has lost a change, and the next one will not. */
  needsRepetition = false;
  readonly #environment: ClientEnvironment;
  readonly #stopwatch: Stopwatch;
  readonly #call: OrderedKeys;
  readonly #ordered: OrderedKeys['orderedKeys'];
  readonly #uses = new Map<string, KeyUse>();

  constructor(environment: ClientEnvironment, stopwatch: Stopwatch, call: OrderedKeys) {
    this.#environment = environment;
    this.#stopwatch = stopwatch;
    this.#call = call;
    this.#ordered = call.orderedKeys;
  }

  async read(key: string, get: () => Promise<unknown>): Promise<unknown> {
    const use = this.#uses.get(key) ?? { openReads: 0, puts: null, turn: undefined, endTurn: undefined };
    this.#uses.set(key, use);
    if (this.#ordered === 'all' || this.#ordered?.has(key) === true) return await this.#readInTurn(use, get);
    if (use.openReads++ > 0) use.puts ??= [];
    try {
      return await get();
    } finally {
      use.openReads--;
    }
  }

  put(key: string, value: unknown): void {
    const use = this.#uses.get(key);
    use?.endTurn?.();
    if (use?.puts?.push(value) !== 2) return;
    if (use.puts.every((each) => typeof each === 'number')) {
      const keys = this.#call.orderedKeys;
      this.#call.orderedKeys = this.#ordered === null && keys !== 'all' ? new Set([...(keys ?? []), key]) : 'all';
      this.needsRepetition = true;
    }
    if (hasWarned) return;
    hasWarned = true;
    warn(
      `a transaction has put ${JSON.stringify(key)} twice after two overlapping reads of it, so one change may be ` +
        'lost. Use tx.add() for a number, or make the changes one after another',
    );
  }

  /** A turn ends with a put of the key, or when the function no longer waits for other reads. */
  async #readInTurn(use: KeyUse, get: () => Promise<unknown>): Promise<unknown> {
    const { promise, resolve } = Promise.withResolvers<void>();
    const before = use.turn;
    use.turn = promise;
    await before;
    const look = (): void => {
      if (this.#stopwatch.isWaiting && use.turn !== promise && use.endTurn === resolve)
        this.#environment.after(TURN_MS, look);
      else resolve();
    };
    try {
      return await get();
    } finally {
      use.endTurn = resolve;
      this.#environment.after(TURN_MS, look);
    }
  }
}
