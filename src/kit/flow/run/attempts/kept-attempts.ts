/**
 * KeptAttempts remembers the steps and undos during which the event loop was blocked. The instance
 * has probably lost its shards then, and cannot store their outcomes. If it gets the run again and
 * the journal has no outcome, it uses the kept one: a repetition would block the event loop again.
 */
import type { KitEnvironment } from '../../../types.ts';
import type { Evidence } from '../../stored/journal-entry.ts';
import type { StepOutcome } from './attempt-types.ts';

export interface KeptAttempt {
  /** Null if further attempts have to follow. */
  readonly outcome: StepOutcome | null;
  /** Number of failed attempts. */
  readonly failures: number;
  readonly evidence?: Evidence | undefined;
}

/** Other instances may get the run first, and pause for minutes: see lost-owners.ts. */
const KEEP_MS = 3_600_000;
/** Size of all entries, in characters. The oldest entries leave first. */
const MAX_SIZE = 32 * 1024 * 1024;
/** Size of an entry without its result. */
const ENTRY_SIZE = 2048;

export class KeptAttempts {
  readonly #environment: KitEnvironment;
  readonly #entries = new Map<string, { readonly kept: KeptAttempt; readonly remove: () => void }>();
  #size = 0;

  constructor(environment: KitEnvironment) {
    this.#environment = environment;
  }

  /** The entry stays: another step may block the event loop before the outcome is stored. */
  get(id: string): KeptAttempt | undefined {
    // Mostly empty, and a look-up would hash the long id of each step.
    return this.#entries.size === 0 ? undefined : this.#entries.get(id)?.kept;
  }

  set(id: string, kept: KeptAttempt): void {
    this.#entries.get(id)?.remove();
    const { outcome } = kept;
    const size = ENTRY_SIZE + (outcome !== null && 'value' in outcome ? JSON.stringify(outcome.value).length : 0);
    const remove = (): void => {
      cancel();
      this.#entries.delete(id);
      this.#size -= size;
    };
    const cancel = this.#environment.after(KEEP_MS, remove, true);
    this.#entries.set(id, { kept, remove });
    this.#size += size;
    for (const oldest of this.#entries.values()) {
      if (this.#size <= MAX_SIZE) break;
      oldest.remove();
    }
  }

  clear(): void {
    for (const { remove } of this.#entries.values()) remove();
  }
}
