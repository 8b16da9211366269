/**
 * Chooses the key of each operation. A few keys are in use at a time, some more often than others,
 * so that some of them live through several faults. A key is dropped after a number of operations,
 * or earlier if many have no answer. Each of these stays open for ever, and doubles the checker's
 * work.
 */
import type { Chance } from '../types.ts';

const MAX_UNKNOWN = 12;

interface KeyInUse {
  readonly name: string;
  operations: number;
  unknown: number;
}

export class KeyPool {
  readonly #prefix: string;
  readonly #operationsPerKey: number;
  readonly #inUse: KeyInUse[];
  #made = 0;

  constructor(prefix: string, operationsPerKey: number, keysAtOnce: number) {
    this.#prefix = prefix;
    this.#operationsPerKey = operationsPerKey;
    this.#inUse = Array.from({ length: keysAtOnce }, () => this.#make());
  }

  /** All keys that were ever in use. */
  names(): string[] {
    return Array.from({ length: this.#made }, (_, index) => `${this.#prefix}/${index + 1}`);
  }

  /** Returns a key, and counts the use. */
  take(chance: Chance): KeyInUse {
    // The square prefers the first keys: of five keys the first gets 45 % of all operations, and
    // the last 11 %.
    const place = Math.floor(chance.float() ** 2 * this.#inUse.length);
    const key = this.#inUse[place];
    if (key === undefined) throw new Error('unreachable: there is always a key');
    key.operations++;
    if (key.operations >= this.#operationsPerKey || key.unknown >= MAX_UNKNOWN) this.#inUse[place] = this.#make();
    return key;
  }

  #make(): KeyInUse {
    return { name: `${this.#prefix}/${++this.#made}`, operations: 0, unknown: 0 };
  }
}
