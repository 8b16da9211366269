/**
 * OverlappingReads notices a function that loses one of its own changes.
 *
 * An order has two lines of one item, and `Promise.all` takes each from the stock. Both branches
 * read 10, and both put 9. That always causes a warning. If the puts are numbers, the function also
 * runs again, and the reads of each key then take turns, so the second branch reads 9. Other values
 * only get the warning, because a program may mean to put the same object twice.
 */
import type { ClientEnvironment } from '../../base/environment.ts';
import { warn } from '../../base/warning.ts';
import type { Stopwatch } from './function-clock.ts';

let hasWarned = false;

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
  readonly #call: { ordersReads: boolean };
  readonly #takesTurns: boolean;
  readonly #uses = new Map<string, KeyUse>();

  constructor(environment: ClientEnvironment, stopwatch: Stopwatch, call: { ordersReads: boolean }) {
    this.#environment = environment;
    this.#stopwatch = stopwatch;
    this.#call = call;
    this.#takesTurns = call.ordersReads;
  }

  async read(key: string, get: () => Promise<unknown>): Promise<unknown> {
    const use = this.#uses.get(key) ?? { openReads: 0, puts: null, turn: undefined, endTurn: undefined };
    this.#uses.set(key, use);
    if (this.#takesTurns) return await this.#readInTurn(use, get);
    if (use.openReads++ > 0) use.puts ??= [];
    const putCount = use.puts?.length ?? 0;
    try {
      return await get();
    } finally {
      use.openReads--;
      // This read has seen a put, so the next put may rest on it.
      if (putCount > 0 && use.puts?.length === putCount) use.puts = use.openReads > 0 ? [] : null;
    }
  }

  put(key: string, value: unknown): void {
    const use = this.#uses.get(key);
    use?.endTurn?.();
    if (use?.puts?.push(value) !== 2) return;
    if (use.puts.every((each) => typeof each === 'number')) {
      this.#call.ordersReads = true;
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
        this.#environment.after(1, look);
      else resolve();
    };
    try {
      return await get();
    } finally {
      use.endTurn = resolve;
      this.#environment.after(1, look);
    }
  }
}
