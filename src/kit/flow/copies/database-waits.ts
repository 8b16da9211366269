/**
 * DatabaseWaits has the runs that wait for a commit of the database. A wait has
 * no time limit, but must not hold up a handoff: the next owner copies the run before it acts.
 */
import type { KitContext } from '../../types.ts';
import { reportDoubt } from '../record/doubts.ts';
import type { RunName } from '../stored/records.ts';

/** Interval of the looks at all waits, which cost less than a timer for each commit. */
const LOOK_MS = 250;
/** Time after which a commit is late. */
export const WAIT_MS = 1000;
/** Time for which an owner that stops still waits, so that few steps are repeated. */
const STOP_MS = 3000;

interface Wait {
  readonly name: RunName;
  readonly since: number;
  readonly stop: AbortSignal;
  readonly end: (isStored: boolean) => void;
  readonly onLate: (() => void) | undefined;
  isReported: boolean;
}

export class DatabaseWaits {
  readonly #context: KitContext;
  readonly #waits = new Set<Wait>();
  #isLookDue = false;

  constructor(context: KitContext) {
    this.#context = context;
  }

  /**
   * Resolves like `storing`, which never rejects, or with false soon after `stop` has aborted.
   * `onLate` is called once if that takes longer than `WAIT_MS`.
   */
  until(name: RunName, storing: Promise<boolean>, stop: AbortSignal, onLate?: () => void): Promise<boolean> {
    return new Promise((resolve) => {
      const end = (isStored: boolean): void => {
        this.#waits.delete(wait);
        resolve(isStored);
      };
      const wait: Wait = { name, since: this.#context.environment.now(), stop, end, onLate, isReported: false };
      this.#waits.add(wait);
      void storing.then(end);
      this.#lookLater();
    });
  }

  #lookLater(): void {
    if (this.#isLookDue || this.#waits.size === 0) return;
    this.#isLookDue = true;
    this.#context.environment.after(LOOK_MS, () => this.#look(), true);
  }

  #look(): void {
    const now = this.#context.environment.now();
    for (const wait of this.#waits) {
      if (now - wait.since < WAIT_MS) break;
      if (!wait.isReported) {
        reportDoubt(this.#context, 'late_copy', wait.name);
        wait.onLate?.();
      }
      wait.isReported = true;
      if (wait.stop.aborted && now - wait.since >= STOP_MS) wait.end(false);
    }
    this.#isLookDue = false;
    this.#lookLater();
  }
}
