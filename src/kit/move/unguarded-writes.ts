/**
 * UnguardedWrites performs the writes of a move that no condition can guard: those of shard spaces,
 * counters, and keys in other cells than that of the record. It checks before and after each write
 * that the command still has the move. So a command that was paused and taken over makes at most
 * one late write, and its error names that write.
 */
import { KvorumError } from '../../errors.ts';
import type { KitEnvironment } from '../types.ts';
import { writeGuarded, type TargetCell } from './key-sync.ts';

/** A check that has taken longer may be outdated: the process may have been paused meanwhile. */
const FRESH_MS = 1000;
/** Checks before a write. On a slow network, no check is fresh. */
const MAX_CHECKS = 3;

export class UnguardedWrites {
  readonly #cell: TargetCell;
  readonly #environment: Pick<KitEnvironment, 'wallNow'>;

  /** The guard of `cell` holds while the command has the move. */
  constructor(cell: TargetCell, environment: Pick<KitEnvironment, 'wallNow'>) {
    this.#cell = cell;
    this.#environment = environment;
  }

  /** `effect` and `remedy` are for the error after a late write. */
  async run<T>(effect: string, write: () => Promise<T>, remedy = 'Repeat the other command'): Promise<T> {
    for (let checks = 0, isFresh = false; !isFresh && checks < MAX_CHECKS; checks++) {
      // The monotonic clock stands still while a machine sleeps.
      const begin = this.#environment.wallNow();
      await writeGuarded(this.#cell, []);
      isFresh = Math.abs(this.#environment.wallNow() - begin) < FRESH_MS;
    }
    const [result] = await Promise.allSettled([write()]);
    await writeGuarded(this.#cell, []).catch((error: unknown) => {
      if (!KvorumError.is(error, 'ERR_CAS_FAILED')) throw error;
      const message = `${error.message}. This command may have ${effect} after that. ${remedy}`;
      throw new KvorumError(error.code, message, { cause: error });
    });
    if (result.status === 'rejected') throw result.reason;
    return result.value;
  }
}
